//! Checks responses against `/openapi.json`.

use quartet_member::openapi::Document;
use reqwest::Method;
use serde_json::{Value, json};

use crate::common::Cluster;

async fn ask(url: &str, method: &str, path: &str, body: String) -> (u16, Value) {
    let http = quartet_client::http().build().unwrap();
    let method: Method = method.parse().unwrap();
    let answer = http.request(method, format!("{url}{path}")).body(body).send().await.unwrap();
    let status = answer.status().as_u16();
    let text = answer.text().await.unwrap();
    (status, serde_json::from_str(&text).unwrap_or(Value::String(text)))
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_match_the_openapi_document() {
    let mut cluster = Cluster::stopped(3);
    cluster.change = Box::new(|_, settings| settings.zone = Some("a".into()));
    let mut cluster = cluster.started().await;
    cluster.settled(3).await;
    let url = cluster.url(0);
    let (_, served) = ask(&url, "GET", "/openapi.json", String::new()).await;
    let mut document = Document::parse(&served.to_string());
    document.check_requests(async |method, path, body| ask(&url, method, path, body).await).await;

    // From here on a copy is missing, so that the queue is not empty.
    cluster.stop_node(2).await;
    let mut check = async |operation: &str, path: &str, body: String| {
        let (status, answer) = ask(&url, operation.split(' ').next().unwrap(), path, body).await;
        document.check_answer(operation, status, &answer);
        answer
    };
    let stored = check("POST /files", "/files?filename=a", "hello".into()).await;
    let (key, sha256) = (stored["file_key"].as_str().unwrap(), &stored["checksum_sha256"]);
    check("POST /files", "/files?filename=b", "hello".into()).await;
    check("GET /files", "/files?limit=1", String::new()).await;
    check("GET /files/{key}", &format!("/files/{key}"), String::new()).await;
    let other = "/blocks/0c6b0000-0000-4000-8000-000000000001";
    let block = check("PUT /blocks/{key}", other, "hello".into()).await;
    ask(&cluster.url(1), "PUT", other, "hello".into()).await;
    let register = json!({"file_key": block["file_key"], "original_filename": "c", "size_bytes": 5,
        "checksum_sha256": sha256, "locations": ["node-1", "node-2"]});
    check("POST /files/register", "/files/register", register.to_string()).await;
    for operation in [
        "GET /replication-queue",
        "GET /lost-files",
        "GET /nodes",
        "POST /nodes/check",
        "GET /health",
        "GET /status",
        "GET /raft/status",
        "GET /metrics",
        "GET /healthz",
        "GET /readyz",
        "GET /openapi.json",
    ] {
        check(operation, operation.split(' ').nth(1).unwrap(), String::new()).await;
    }
    check("POST /nodes/{id}/recover", "/nodes/node-1/recover", String::new()).await;
    check("DELETE /files/{key}", &format!("/files/{key}"), String::new()).await;
    check("GET /files/{key}", &format!("/files/{key}"), String::new()).await;
    // Only the leader knows the position of the others, and a stopped member makes no attempts.
    let excused = ["RaftMember.matched_index", "QueueItem.last_attempt", "QueueItem.source_node"];
    let unseen: Vec<_> =
        document.unseen().into_iter().filter(|field| !excused.contains(&field.as_str())).collect();
    assert!(unseen.is_empty(), "{unseen:?}");
}
