//! Refused logins are counted and logged. All that clients send here and that must stay out of the log has the word `private`.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use jiff::Timestamp;
use quartet_client::signature::{ALGORITHM, signature};
use quartet_security::logins::{NO_CREDENTIALS, UNKNOWN_NAME, WRONG_SECRET};
use quartet_test_support::{Cluster, Founder, loopback};
use reqwest::Method;
use serde_json::json;

/// Each attempt is made so often, and logged once.
const REPEATS: usize = 3;

async fn start(role: &[&str]) -> Cluster {
    let mut cluster = Cluster::stopped(role, 1, Founder::Peers);
    let tokens = json!({"tokens": [{"name": "reader", "token": "private-right", "readOnly": true}]});
    std::fs::write(cluster.folder().join("tokens"), tokens.to_string()).unwrap();
    let key = json!({"accessKeyId": "reader", "secretAccessKey": "private-right", "readOnly": true});
    std::fs::write(cluster.s3_settings(), json!({"keys": [key]}).to_string()).unwrap();

    cluster.set_variable("QUARTET_TOKENS", cluster.folder().join("tokens"));
    cluster.start_all();
    cluster.all_ready().await;
    cluster
}

/// `expected`: for each line, whether it names the user, and its cause.
async fn assert_recorded(cluster: &Cluster, protocol: &str, expected: &[(bool, &str)]) {
    let http = quartet_client::http().build().unwrap();
    let metrics = http.get(format!("{}/metrics", cluster.url(0))).send().await.unwrap().text().await.unwrap();
    let label = format!("protocol=\"{protocol}\"");
    let count = format!("logins_refused_total{{{label}}} {}\n", REPEATS * expected.len());
    assert!(metrics.contains(&count), "{count}{metrics}");

    let log = cluster.members[0].output();
    assert!(!log.contains("private"));
    let lines: Vec<_> = log.lines().filter(|line| line.contains(&label)).collect();
    assert_eq!(lines.len(), expected.len());
    for (line, (names_user, cause)) in lines.iter().zip(expected) {
        assert!(line.contains("address=127.0.0.1") && line.contains(cause), "{line}");
        assert_eq!(line.contains("reader"), *names_user, "{line}");
    }
}

/// Sends a signed request without a body, and expects the status 403.
async fn forbidden(port: u16, service: &str, method: Method, [key, secret]: [&str; 2]) {
    const EMPTY: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    const TARGET: &str = "AmazonSQS.PurgeQueue";
    const SIGNED: &str = "host;x-amz-content-sha256;x-amz-date;x-amz-target";

    let host = loopback(port);
    let path = if service == "s3" { "/bucket/object" } else { "/" };
    let time = Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();
    let scope = format!("{}/us-east-1/{service}/aws4_request", &time[..8]);
    let headers =
        format!("host:{host}\nx-amz-content-sha256:{EMPTY}\nx-amz-date:{time}\nx-amz-target:{TARGET}\n");
    let text = format!("{method}\n{path}\n\n{headers}\n{SIGNED}\n{EMPTY}");
    let signed = signature(secret, &time, &scope, text.as_bytes());
    let authorization =
        format!("{ALGORITHM} Credential={key}/{scope}, SignedHeaders={SIGNED}, Signature={signed}");

    let request = quartet_client::http()
        .build()
        .unwrap()
        .request(method, format!("http://{host}{path}"))
        .header("authorization", authorization)
        .header("x-amz-content-sha256", EMPTY)
        .header("x-amz-date", time)
        .header("x-amz-target", TARGET);
    assert_eq!(request.send().await.unwrap().status(), 403);
}

/// The last one logs in, and lacks only the permission to write.
const LOGINS: [[&str; 2]; 3] =
    [["private-name", "private-right"], ["reader", "private-wrong"], ["reader", "private-right"]];

#[tokio::test]
async fn those_of_http_redis_and_sqs() {
    let cluster = start(&["sync", "--partitions", "1"]).await;
    let http = quartet_client::http().build().unwrap();
    let url = format!("{}/cache/put", cluster.url(0));

    for _ in 0..REPEATS {
        assert_eq!(http.post(&url).send().await.unwrap().status(), 401);
        assert_eq!(http.post(&url).bearer_auth("private-wrong").send().await.unwrap().status(), 401);
        assert_eq!(http.post(&url).bearer_auth("private-right").send().await.unwrap().status(), 403);

        let mut redis = TcpStream::connect(loopback(cluster.redis[0])).unwrap();
        write!(redis, "GET private\r\n").unwrap();
        for login in LOGINS {
            write!(redis, "AUTH {}\r\n", login.join(" ")).unwrap();
            forbidden(cluster.http[0], "sqs", Method::POST, login).await;
        }
        write!(redis, "DEL private\r\n").unwrap();
        assert!(BufReader::new(redis).lines().nth(4).unwrap().unwrap().starts_with("-NOPERM"));
    }

    assert_recorded(&cluster, "http", &[(false, NO_CREDENTIALS), (false, WRONG_SECRET)]).await;
    assert_recorded(
        &cluster,
        "redis",
        &[(false, NO_CREDENTIALS), (false, UNKNOWN_NAME), (true, WRONG_SECRET)],
    )
    .await;
    assert_recorded(&cluster, "sqs", &[(false, UNKNOWN_NAME), (true, WRONG_SECRET)]).await;
}

#[tokio::test]
async fn those_of_s3() {
    let cluster = start(&["storage"]).await;
    let http = quartet_client::http().build().unwrap();
    let url = format!("http://{}/private/object", loopback(cluster.s3[0]));

    for _ in 0..REPEATS {
        assert_eq!(http.head(&url).send().await.unwrap().status(), 403);
        for login in LOGINS {
            forbidden(cluster.s3[0], "s3", Method::DELETE, login).await;
        }
    }

    assert_recorded(&cluster, "s3", &[(false, "is missing"), (false, UNKNOWN_NAME), (true, "is wrong")])
        .await;
}
