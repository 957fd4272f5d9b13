//! A bucket that is reached only by its host name, and whose policy demands an encryption header. It checks that as Amazon
//! S3 does, and passes the requests on to a StorageCluster, which checks their signatures.

use std::path::Path;
use std::sync::{Arc, Mutex};

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, header, request::Parts};
use axum::response::{IntoResponse, Response};
use axum::serve::ListenerExt;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequest;
use quartet_backup::{Bucket, Restore, Target};
use quartet_client::admin::MemberClient;
use quartet_client::backup::options::{self, ExtendedTarget, OptionsFile, RequestStyle, TargetOptions};
use quartet_test_support::until;
use serde_json::json;
use tokio::net::TcpListener;

use crate::bucket::{Server, back_up, checked, write};

const HEADERS: [(&str, &str); 2] = [
    ("x-amz-server-side-encryption", "aws:kms"),
    ("x-amz-server-side-encryption-aws-kms-key-id", "arn:aws:kms:us-east-1:1:alias/backups"),
];

#[derive(Clone)]
pub(crate) struct StrictBucket {
    pub(crate) s3: Bucket,
    host: String,
    upstream: String,
    http: reqwest::Client,
    /// Each request as `METHOD /PATH?QUERY`, and whether it was allowed.
    requests: Arc<Mutex<Vec<(String, bool)>>>,
}

impl StrictBucket {
    pub(crate) async fn before(server: &Server) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("localhost:{}", listener.local_addr().unwrap().port());
        let bucket = Self {
            s3: Bucket { endpoint: format!("http://{endpoint}"), ..server.s3.clone() },
            host: format!("{}.{endpoint}", server.s3.bucket),
            upstream: server.s3.endpoint.clone(),
            http: quartet_client::http().build().unwrap(),
            requests: Arc::default(),
        };
        let routes = axum::Router::new().fallback(answer).with_state(bucket.clone());
        tokio::spawn(axum::serve(listener.tap_io(|it| drop(it.set_nodelay(true))), routes).into_future());
        bucket
    }

    /// Keeps one backup by count, and all of the last hour.
    pub(crate) fn target(&self, kind: &str) -> ExtendedTarget {
        let [encryption, kms_key_id] = HEADERS.map(|(_, value)| Some(value.to_owned()));
        let (s3, kind) = (self.s3.clone(), kind.to_owned());
        ExtendedTarget {
            target: Target { revision: "1".into(), s3, kind, cluster: "old".into(), keep: 1 },
            options: TargetOptions {
                keep_for_seconds: Some(3600),
                zstd: false,
                requests: RequestStyle { virtual_host: true, encryption, kms_key_id },
            },
        }
    }

    /// Tells the members in `folder` how to read this bucket.
    pub(crate) fn prepare_restore(&self, folder: &Path, kind: &str, backup: &str) -> Restore {
        let restore = RequestStyle { virtual_host: true, ..RequestStyle::default() };
        write(&folder.join(options::FILE), &json!(OptionsFile { backup: None, restore }));

        let (s3, kind, backup) = (self.s3.clone(), kind.into(), backup.into());
        Restore { revision: "1".into(), s3, kind, backup, time: None, chosen: None }
    }

    /// `expected`: for each, some request has contained it.
    pub(crate) fn assert_all_allowed(&self, expected: &[&str]) {
        let requests = self.requests.lock().unwrap();
        let refused: Vec<_> = requests.iter().filter(|(_, is_allowed)| !is_allowed).collect();
        assert!(refused.is_empty(), "{refused:?}");
        for text in expected {
            assert!(requests.iter().any(|(line, _)| line.contains(text)), "no request has {text}");
        }
    }

    fn allows(&self, Parts { method, uri, headers, .. }: &Parts) -> bool {
        let query = uri.query().unwrap_or_default();
        let creates =
            (method == Method::PUT && !query.contains("partNumber=")) || query.starts_with("uploads");
        let signature = headers[header::AUTHORIZATION].to_str().unwrap();
        let fits = |(name, value): (&str, &str)| match headers.get(name) {
            Some(found) => creates && found == value && signature.split([';', ',']).any(|it| it == name),
            None => !creates,
        };
        headers[header::HOST] == self.host && HEADERS.into_iter().all(fits)
    }

    /// A StorageCluster refuses the header, so a request with it is signed again without it.
    fn forwarded(&self, mut head: Parts, body: &Bytes) -> Parts {
        if HEADERS.map(|(name, _)| head.headers.remove(name)).iter().all(Option::is_none) {
            return head;
        }
        head.uri = format!("http://{}{}", self.host, head.uri).parse().unwrap();
        let Bucket { access_key_id: key_id, secret_access_key: secret_key, region, .. } = self.s3.clone();
        let key = AwsCredential { key_id, secret_key, token: None };
        let mut request = HttpRequest::from_parts(head, body.clone().into());
        AwsAuthorizer::new(&key, "s3", &region).try_authorize(&mut request, None).unwrap();
        request.headers_mut().insert(header::HOST, self.host.parse().unwrap());
        request.into_parts().0
    }
}

/// `folder`: where the members read their settings.
pub(crate) fn set_options(folder: &Path, target: &ExtendedTarget) {
    write(
        &folder.join(options::FILE),
        &json!(OptionsFile { backup: Some(target.clone()), ..OptionsFile::default() }),
    );
}

/// Newest first. All are verified.
pub(crate) async fn listed(member: &MemberClient) -> Vec<String> {
    let report = checked(member).await;
    let names: Vec<_> = report.catalog.unwrap().backups.into_iter().map(|it| it.name).collect();
    assert!(report.checks.verified.keys().rev().eq(&names), "{:?}", report.checks);
    assert_eq!(report.checks.retention_error, None);
    names
}

/// Without `keepFor`, the next backup replaces all others.
pub(crate) async fn expire_all(member: &MemberClient, folder: &Path, mut extended: ExtendedTarget) {
    (extended.target.revision, extended.options.keep_for_seconds) = ("last".into(), None);
    set_options(folder, &extended);
    let name = back_up(member, &extended.target).await.unwrap();
    until("one backup is left", async || (listed(member).await == [name.as_str()]).then_some(())).await;
}

async fn answer(State(bucket): State<StrictBucket>, request: Request) -> Result<Response, StatusCode> {
    let (head, body) = request.into_parts();
    let body = to_bytes(body, usize::MAX).await.map_err(|_| StatusCode::BAD_REQUEST)?;
    let is_allowed = bucket.allows(&head);
    bucket.requests.lock().unwrap().push((format!("{} {}", head.method, head.uri), is_allowed));
    if !is_allowed {
        return Ok((StatusCode::FORBIDDEN, "<Error><Code>AccessDenied</Code></Error>").into_response());
    }

    let url = format!("{}{}", bucket.upstream, head.uri);
    let head = bucket.forwarded(head, &body);
    let sent = bucket.http.request(head.method, url).headers(head.headers).body(body).send().await;
    let answer = sent.map_err(|_| StatusCode::BAD_GATEWAY)?;
    let (status, mut headers) = (answer.status(), answer.headers().clone());
    headers.remove(header::TRANSFER_ENCODING);
    let body = answer.bytes().await.map_err(|_| StatusCode::BAD_GATEWAY)?;
    Ok((status, headers, Body::from(body)).into_response())
}
