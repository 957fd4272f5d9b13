//! Tests of the queue routes, with one member in memory.

use axum::body::Body;
use axum::http::Request;
use serde_json::{Value, json};

use crate::service::tests::Bench;

fn bench() -> Bench {
    let bench = Bench::new();
    bench.work();
    bench
}

async fn consume(bench: &Bench, max: u32) -> Vec<Value> {
    let (status, body) = bench.post("/queue/consume", json!({"queue": "q", "max": max})).await;
    assert_eq!(status, 200, "{body}");
    body["messages"].as_array().unwrap().clone()
}

fn settle(message: &Value) -> Value {
    json!({"queue": "q", "msg_id": message["msg_id"], "receipt": message["receipt"]})
}

#[tokio::test]
async fn a_message_is_published_consumed_and_acknowledged() {
    let bench = bench();
    let published = bench.post("/queue/publish", json!({"queue": "q", "body": "hello"})).await;
    assert_eq!(published, (200, json!({"msg_id": "1"})));
    let messages = consume(&bench, 1).await;
    let mut first = messages[0].clone();
    assert!(first["published_at_ms"].as_u64() > Some(1_600_000_000_000));
    first["published_at_ms"].take();
    let expected =
        json!({"msg_id": "1", "receipt": "1", "body": "hello", "attempt": 1, "published_at_ms": null});
    assert_eq!(first, expected);
    let status = json!({"queue": "q", "ready": 0, "in_flight": 1, "delayed": 0, "dead_lettered": 0,
        "bytes": 133, "waiting": 0});
    assert_eq!(bench.ask("GET", "/queue?queue=q", "").await, (200, status));
    assert_eq!(bench.post("/queue/ack", settle(&messages[0])).await, (200, json!({"messages": 1})));
    let (status, body) = bench.post("/queue/ack", settle(&messages[0])).await;
    assert_eq!(
        (status, &body["error"]["code"], &body["stale"]),
        (409, &json!("stale_receipt"), &json!(["1"]))
    );
}

#[tokio::test]
async fn batches_are_published_extended_nacked_and_dead_lettered() {
    let bench = bench();
    let messages =
        json!([{"body": "a"}, {"body_base64": "/w==", "delay_ms": 50}, {"body": "c", "group": "g"}]);
    let (_, published) = bench.post("/queue/publish", json!({"queue": "q", "messages": messages})).await;
    assert_eq!(published, json!({"msg_ids": ["1", "2", "3"]}));
    bench.member.pass(50);
    let taken = consume(&bench, 9).await;
    assert_eq!((taken.len(), &taken[1]["body_base64"], &taken[2]["group"]), (3, &json!("/w=="), &json!("g")));
    let named: Vec<_> =
        taken.iter().map(|m| json!({"msg_id": m["msg_id"], "receipt": m["receipt"]})).collect();
    let extend = json!({"queue": "q", "messages": named, "visibility_timeout_ms": 60_000});
    assert_eq!(bench.post("/queue/extend", extend).await, (200, json!({"messages": 3})));
    bench.member.pass(30_000);
    assert!(consume(&bench, 9).await.is_empty());
    bench.post("/queue/nack", json!({"queue": "q", "messages": named})).await;
    let again = consume(&bench, 9).await;
    assert!(again.iter().all(|message| message["attempt"] == 2) && again.len() == 3);
    // The settings allow two deliveries.
    bench.member.pass(15_000);
    let (_, status) = bench.ask("GET", "/queue?queue=q", "").await;
    assert_eq!((&status["ready"], &status["dead_lettered"]), (&json!(0), &json!(3)));
    let (_, listed) = bench.ask("GET", "/queues", "").await;
    assert_eq!(listed["queues"][0]["queue"], "q.dlq");
    let (_, peeked) = bench.ask("GET", "/queue/peek?queue=q.dlq&max=1", "").await;
    assert_eq!(
        (&peeked["messages"][0]["body"], &peeked["messages"][0]["state"]),
        (&json!("a"), &json!("ready"))
    );
    let deleted = bench.ask("DELETE", "/queue?queue=q.dlq", "").await;
    assert_eq!(deleted, (200, json!({"messages": 3})));
}

#[tokio::test]
async fn a_waiting_consumer_gets_the_next_message_unless_it_disconnected() {
    let bench = bench();
    bench.post("/queue/publish", json!({"queue": "other", "body": "warms up"})).await;
    let poll = || bench.poll("/queue/consume", json!({"queue": "q", "wait_ms": 5000}));
    let gone = poll().await;
    gone.abort();
    bench.until(|bench| bench.member.waiting() == 0).await;
    let waiting = poll().await;
    bench.post("/queue/publish", json!({"queue": "q", "body": "late"})).await;
    let (status, body) = waiting.await.unwrap();
    assert_eq!(
        (status, &body["messages"][0]["body"], &body["messages"][0]["attempt"]),
        (200, &json!("late"), &json!(1))
    );
    let waiting = poll().await;
    bench.shell.drain();
    assert_eq!(waiting.await.unwrap(), (200, json!({"messages": []})));
}

#[tokio::test]
async fn a_repeated_request_with_the_same_key_gets_the_first_answer() {
    let bench = bench();
    let publish = json!({"queue": "q", "body": "once"});
    for _ in 0..2 {
        assert_eq!(bench.keyed("k1", "/queue/publish", publish.clone()).await, (200, json!({"msg_id": "1"})));
    }
    let take = || bench.keyed("k2", "/queue/consume", json!({"queue": "q", "max": 5}));
    let (first, second) = (take().await, take().await);
    assert_eq!((first.1["messages"].as_array().unwrap().len(), &first), (1, &second));
    let (status, body) = bench.keyed("k1", "/queue/publish", json!({"queue": "q", "body": "else"})).await;
    assert_eq!((status, &body["error"]["code"]), (409, &json!("key_reused")));
}

#[tokio::test]
async fn a_full_queue_refuses_new_messages_and_still_delivers() {
    let bench = bench();
    let large = json!({"queue": "q", "body": "x".repeat(6000)});
    assert_eq!(bench.post("/queue/publish", large.clone()).await.0, 200);
    let (status, body) = bench.post("/queue/publish", large).await;
    assert_eq!((status, &body["error"]["retryable"]), (429, &json!(true)));
    bench.member.fill_disk();
    let (_, refused) = bench.post("/queue/publish", json!({"queue": "q", "body": "x"})).await;
    assert_eq!(refused["error"]["code"], "no_space");
    let (_, polled) = bench.post("/queue/consume", json!({"queue": "q", "wait_ms": 100})).await;
    let acked = bench.keyed("k", "/queue/ack", settle(&polled["messages"][0])).await;
    assert_eq!(acked, (200, json!({"messages": 1})));
}

#[tokio::test]
async fn errors_name_the_invalid_field() {
    let bench = bench();
    let many = vec![json!({"body": "x"}); 101];
    for (path, body, status, named) in [
        ("publish", json!({"queue": "", "body": "x"}), 400, "queue: must have 1 to 500 bytes, not 0"),
        ("publish", json!({"queue": "q"}), 400, "body: is missing"),
        ("publish", json!({"queue": "q", "body": 1}), 400, "body: invalid type"),
        (
            "publish",
            json!({"queue": "q", "body": "x", "body_base64": ""}),
            400,
            "body_base64: cannot be combined",
        ),
        ("publish", json!({"queue": "q", "body_base64": "?"}), 400, "body_base64: is not base64"),
        ("publish", json!({"queue": "q", "body": "x", "messages": []}), 400, "messages: cannot be combined"),
        ("publish", json!({"queue": "q", "messages": []}), 400, "messages: must be 1 to 100, not 0"),
        ("publish", json!({"queue": "q", "messages": many}), 400, "messages: must be 1 to 100, not 101"),
        (
            "publish",
            json!({"queue": "q", "messages": [{"body": "a"}, {}]}),
            400,
            "messages[1].body: is missing",
        ),
        ("publish", json!({"queue": "q", "body": "x", "delay_ms": 604_800_001}), 400, "delay_ms: must be"),
        ("publish", json!({"queue": "q", "body": "x", "group": ""}), 400, "group: must have 1 to 500 bytes"),
        (
            "publish",
            json!({"queue": "q", "body": "x".repeat((1 << 20) + 1)}),
            413,
            "body: may have at most 1048576",
        ),
        ("consume", json!({"queue": "q", "max": 101}), 400, "max: must be from 1 to 100"),
        ("consume", json!({"queue": "q", "visibility_timeout_ms": 0}), 400, "visibility_timeout_ms: must be"),
        ("consume", json!({"queue": "q", "wait_ms": 600_001}), 400, "wait_ms: must be"),
        ("ack", json!({"queue": "q", "msg_id": "1"}), 400, "receipt: is missing"),
        ("ack", json!({"queue": "q", "msg_id": "x", "receipt": "1"}), 400, "msg_id: invalid value \"x\""),
        ("ack", json!({"queue": "q", "msg_id": "1", "receipt": "1", "delay_ms": 1}), 400, "delay_ms: is not"),
    ] {
        let (found, body) = bench.post(&format!("/queue/{path}"), body).await;
        let message = body["error"]["message"].as_str().unwrap();
        assert!(found == status && message.contains(named), "{found} {message}, not {named}");
    }
    let metrics = bench.send(Request::get("/metrics").body(Body::empty()).unwrap()).await;
    assert_eq!(metrics.status(), 200);
}
