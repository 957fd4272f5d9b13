//! The OpenAPI document matches the routes and their fields.

use quartet_member::openapi::{self, Document};
use serde_json::{Value, json};

use super::{Bench, acquire, acquire_waiting};
use crate::service::OPENAPI;

#[tokio::test]
async fn the_openapi_document_describes_every_route_and_request() {
    let (bench, document) = (Bench::new(), Document::parse(OPENAPI));
    assert_eq!(document.operations(), openapi::operations(&bench.router));
    document.check_requests(async |method, path, body| bench.ask(method, path, body).await).await;
}

#[tokio::test]
async fn answers_match_the_openapi_document() {
    let bench = Bench::new();
    bench.work();
    let mut document = Document::parse(OPENAPI);
    let mut check = async |operation: &str, query: &str, body: Value| {
        let (method, path) = operation.split_once(' ').unwrap();
        let path = path.split("/{").next().unwrap();
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let (status, answer) = bench.ask(method, &format!("{path}{query}"), body).await;
        document.check_answer(operation, status, &answer);
        answer
    };
    let none = Value::Null;

    let granted = check("POST /lock/acquire", "", acquire("r", "a")).await;
    let _waiting = bench.wait("b").await;
    check("GET /lock", "?resource=r", none.clone()).await;
    check("GET /locks", "", none.clone()).await;
    let held = check("POST /lock/acquire", "", acquire("r", "c")).await;
    assert_eq!(held["error"]["code"], "held");
    let grant = json!({"resource": "r", "owner": "a", "fencing_token": granted["fencing_token"]});
    check("POST /lock/renew", "", grant.clone()).await;
    check("POST /lock/release", "", grant).await;
    for owner in ["a", "b"] {
        check("DELETE /lock/owner/{owner}", &format!("/{owner}"), none.clone()).await;
    }
    for owner in ["a", "b"] {
        check("POST /lock/acquire", "", json!({"resource": "r", "owner": owner, "mode": "shared"})).await;
    }
    let _upgrading = bench.wait("a").await;
    let deadlock = check("POST /lock/acquire", "", acquire_waiting("r", "b")).await;
    assert_eq!(deadlock["error"]["code"], "deadlock");

    check("POST /queue/publish", "", json!({"queue": "q", "body": "text", "group": "g"})).await;
    let batch = json!({"queue": "q", "messages": [{"body_base64": "/w=="}]});
    check("POST /queue/publish", "", batch).await;
    check("GET /queue/peek", "?queue=q", none.clone()).await;
    let consumed = check("POST /queue/consume", "", json!({"queue": "q", "max": 2})).await;
    let message = &consumed["messages"][0];
    let delivery = json!({"queue": "q", "msg_id": message["msg_id"], "receipt": message["receipt"]});
    for operation in ["POST /queue/extend", "POST /queue/nack", "POST /queue/ack"] {
        check(operation, "", delivery.clone()).await;
    }
    let rest = &consumed["messages"][1];
    let delivery = json!({"queue": "q", "msg_id": rest["msg_id"], "receipt": rest["receipt"]});
    check("POST /queue/ack", "", delivery).await;
    let traffic = check("GET /queues/traffic", "", none.clone()).await;
    assert_eq!(traffic["queues"], json!({"q": {"published": 2, "delivered": 2}}));
    for operation in ["GET /queue", "GET /queues", "DELETE /queue"] {
        let query = if operation == "GET /queues" { "" } else { "?queue=q" };
        check(operation, query, none.clone()).await;
    }

    for value in [json!({"key": "k", "value": "text"}), json!({"key": "k", "value_base64": "/w=="})] {
        check("POST /cache/put", "", value).await;
        check("GET /cache/get", "?key=k", none.clone()).await;
    }
    check("POST /cache/delete", "", json!({"key": "k"})).await;

    for path in ["/status", "/raft/status", "/metrics", "/healthz", "/readyz", "/openapi.json"] {
        check(&format!("GET {path}"), "", none.clone()).await;
    }
    // Only the leader of several members reports this field.
    assert_eq!(document.unseen(), ["RaftMember.matched_index"]);
}
