//! Cloud roles and the proxy, with servers on loopback.

use std::sync::{Arc, Mutex};

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use jiff::{SignedDuration, Timestamp};
use quartet_client::backup::options::RequestStyle;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpListener;

use crate::environment::Environment;
use crate::{Bucket, Error, Folder};

/// The query and the header `Authorization` of each request for credentials.
type Asked = Arc<Mutex<Vec<String>>>;

/// The first request for credentials fails, and the second gets expired ones. The bucket accepts only the third.
async fn cloud(State(asked): State<Asked>, request: Request) -> Response {
    let header = |name: &str| request.headers().get(name).map_or("none", |it| it.to_str().unwrap());
    if request.uri().path().starts_with("/backups/") {
        let signs =
            ["Credential=key3/", "/eu-north-1/s3/"].iter().all(|it| header("authorization").contains(it));
        if signs && header("x-amz-security-token") == "session" {
            return [("etag", "\"1\"")].into_response();
        }
        return (StatusCode::BAD_REQUEST, "<Error><Code>ExpiredToken</Code></Error>").into_response();
    }
    let mut asked = asked.lock().unwrap();
    asked.push(format!("{} {}", request.uri().query().unwrap_or_default(), header("authorization")));
    let (key, end) = (
        format!("key{}", asked.len()),
        Timestamp::now() + SignedDuration::from_hours((asked.len() > 2).into()),
    );
    if asked.len() == 1 {
        StatusCode::SERVICE_UNAVAILABLE.into_response()
    } else if request.uri().path() == "/container" {
        axum::Json(json!({"AccessKeyId": key, "SecretAccessKey": "s", "Token": "session", "Expiration": end}))
            .into_response()
    } else {
        format!(
            "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
             <AccessKeyId>{key}</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>session</SessionToken>\
             <Expiration>{end}</Expiration></Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"
        )
        .into_response()
    }
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// `variables`: `NAME=VALUE`, separated by spaces.
fn environment(endpoint: &str, variables: &str) -> Arc<Environment> {
    let all = format!("AWS_ENDPOINT_URL={endpoint} AWS_REGION=eu-north-1 {variables}");
    Environment::new(
        all.split(' ').filter_map(|it| it.split_once('=')).map(|(name, value)| (name.into(), value.into())),
    )
}

fn open(environment: &Arc<Environment>, key: &str) -> Result<Folder, Error> {
    let mut s3 = Bucket { bucket: "backups".into(), access_key_id: key.into(), ..Bucket::default() };
    environment.complete(&mut s3);
    assert!(s3.endpoint.contains("://127.0.0.1:"));
    Folder::connect(&s3, RequestStyle::default(), None, Arc::clone(environment))
}

#[tokio::test]
async fn the_credentials_of_a_role_are_renewed_and_shared() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let (path, container) =
        (file.path().display(), "AWS_CONTAINER_CREDENTIALS_FULL_URI=http://HOST/container");
    for (variables, token, sent) in [
        (format!("AWS_ROLE_ARN=role AWS_WEB_IDENTITY_TOKEN_FILE={path}"), "jwt", "WebIdentityToken=jwt none"),
        (format!("{container} AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE={path}"), "jwt\r\n", " jwt"),
        (format!("{container} AWS_CONTAINER_AUTHORIZATION_TOKEN=word"), "", " word"),
        (container.to_owned(), "", " none"),
    ] {
        let ((listener, address), asked) = (listen().await, Asked::default());
        let routes = axum::Router::new().fallback(cloud).with_state(Arc::clone(&asked));
        tokio::spawn(axum::serve(listener, routes).into_future());
        let environment = environment(
            &format!("http://{address}"),
            &variables.replacen("HOST/", &format!("{address}/"), 1),
        );
        let folders = [(); 2].map(|()| open(&environment, "").unwrap());
        std::fs::write(&file, token).unwrap();
        for folder in folders {
            folder.put("object", "content").await.unwrap();
        }
        let asked = asked.lock().unwrap();
        assert!(asked.len() == 3 && asked.iter().all(|it| it.ends_with(sent)), "{asked:?}");
    }
}

#[tokio::test]
async fn an_agent_that_does_not_answer_gets_advice() {
    let (listener, address) = listen().await;
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    let url = format!("http://{address}");
    let environment = environment(&url, &format!("AWS_CONTAINER_CREDENTIALS_FULL_URI={url}/container"));

    let role = environment.role(&Bucket { bucket: "backups".into(), ..Bucket::default() }).unwrap();
    let error = crate::connection::root_cause(&role.get_credential().await.unwrap_err());
    assert!(error.contains(&url) && error.contains("CiliumNetworkPolicy"), "{error}");
}

/// Opening a folder makes no request.
#[tokio::test]
async fn without_a_whole_role_there_is_no_other_source_of_credentials() {
    let (_listener, address) = listen().await;
    for variables in
        ["", "AWS_ROLE_ARN=role", "AWS_WEB_IDENTITY_TOKEN_FILE=a", "AWS_CONTAINER_CREDENTIALS_FULL_URI=/a"]
    {
        let environment = environment(&format!("http://{address}"), variables);
        let error = open(&environment, "").err().unwrap().to_string();
        assert!(error.contains("AWS_CONTAINER_CREDENTIALS_FULL_URI"), "{error}");
        assert!(open(&environment, "key").is_ok());
    }
}

#[tokio::test]
async fn https_goes_through_the_proxy_unless_the_host_is_excepted() {
    for (scheme, variables, is_proxied) in [
        ("https", "HTTPS_PROXY=http://HOST", true),
        ("https", "https_proxy=HOST no_proxy=example.test", true),
        ("https", "HTTPS_PROXY=HOST NO_PROXY=example.test,127.0.0.0/8", false),
        ("https", "HTTPS_PROXY=HOST NO_PROXY=*", false),
        ("http", "HTTPS_PROXY=HOST", false),
    ] {
        let ((bucket, address), (proxy, host)) = (listen().await, listen().await);
        let environment = environment(&format!("{scheme}://{address}"), &variables.replace("HOST", &host));
        let folder = open(&environment, "key").unwrap();
        let tunnel =
            async { BufReader::new(proxy.accept().await.unwrap().0).lines().next_line().await.unwrap() };
        let asked = tokio::select! {
            ended = folder.get("object") => panic!("{ended:?}"),
            _ = bucket.accept() => None,
            line = tunnel => line,
        };
        assert_eq!(asked, is_proxied.then(|| format!("CONNECT {address} HTTP/1.1")), "{variables}");
    }
}
