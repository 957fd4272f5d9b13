//! Tests of the cache routes, with one member that is the home of every key.

use axum::body::Body;
use axum::http::Request;
use quartet_client::cache::VALUE_BYTES_MAX;
use serde_json::{Value, json};

use crate::service::tests::Bench;

fn put(key: &str, value: &str) -> Value {
    json!({"key": key, "value": value})
}

#[tokio::test(start_paused = true)]
async fn values_are_put_read_and_deleted() {
    let bench = Bench::new();
    bench.work();
    let (status, first) = bench.post("/cache/put", put("käse", "gouda")).await;
    assert_eq!(status, 200, "{first}");
    let read = json!({"key": "käse", "value": "gouda", "version": first["version"], "state": "M"});
    assert_eq!(bench.ask("GET", "/cache/get?key=k%C3%A4se", "").await, (200, read));
    let (_, second) = bench.post("/cache/put", json!({"key": "käse", "value_base64": "/w=="})).await;
    assert!(second["version"].as_u64() > first["version"].as_u64());
    let (_, binary) = bench.ask("GET", "/cache/get?key=k%C3%A4se", "").await;
    assert_eq!((&binary["value_base64"], &binary["value"]), (&json!("/w=="), &Value::Null));
    let (_, deleted) = bench.post("/cache/delete", json!({"key": "käse"})).await;
    assert!(deleted["deleted"] == true && deleted["version"].as_u64() > second["version"].as_u64());
    let (_, nothing) = bench.post("/cache/delete", json!({"key": "käse"})).await;
    assert_eq!(nothing["deleted"], false);
    let (status, body) = bench.ask("GET", "/cache/get?key=k%C3%A4se", "").await;
    assert_eq!((status, &body["error"]["code"]), (404, &json!("not_found")));

    // A write that is repeated with its idempotency key gets the first answer and has no effect.
    let (_, once) = bench.keyed("once", "/cache/put", put("k", "first")).await;
    bench.post("/cache/put", put("k", "second")).await;
    assert_eq!(bench.keyed("once", "/cache/put", put("k", "first")).await, (200, once));
    assert_eq!(bench.ask("GET", "/cache/get?key=k", "").await.1["value"], "second");
    let (status, body) = bench.keyed("once", "/cache/put", put("k", "other")).await;
    assert_eq!((status, &body["error"]["code"]), (409, &json!("key_reused")));

    let largest = "\\\"".repeat(VALUE_BYTES_MAX / 2);
    assert_eq!(bench.post("/cache/put", put("large", &largest)).await.0, 200);
    let (_, metrics) = bench.ask("GET", "/metrics", "").await;
    let metrics = metrics.as_str().unwrap();
    let count = |name: &str| -> u64 {
        let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("{name} {metrics}")).parse().unwrap()
    };
    assert_eq!(["cache_put_total", "cache_items", "cache_inval_total"].map(count), [6, 2, 0]);
    // Hits: after each put. Misses: after the deletion, and after the repeated write, which drops the line.
    let reads = [r#"cache_get_total{hit="true"}"#, r#"cache_get_total{hit="false"}"#].map(count);
    assert_eq!(reads, [2, 2], "{metrics}");
    let found = [r#"cache_reads_total{found="true"}"#, r#"cache_reads_total{found="false"}"#].map(count);
    assert_eq!(found, [3, 1], "{metrics}");
}

#[tokio::test]
async fn errors_name_the_invalid_field() {
    let bench = Bench::new();
    let long = "k".repeat(513);
    let large = "x".repeat(VALUE_BYTES_MAX + 1);
    for (body, status, named) in [
        (json!({"value": "v"}), 400, "key"),
        (put("", "v"), 400, "key"),
        (put(&long, "v"), 400, "key"),
        (json!({"key": "k"}), 400, "value"),
        (json!({"key": "k", "value": 1}), 400, "value"),
        (json!({"key": "k", "value": "v", "value_base64": ""}), 400, "value"),
        (json!({"key": "k", "value_base64": "?"}), 400, "value_base64"),
        (json!({"key": "k", "value": "v", "ttl_ms": 0}), 400, "ttl_ms"),
        (json!({"key": "k", "value": "v", "ttl": 5}), 400, "ttl"),
        (put("k", &large), 413, "value"),
        (put("k", &large.repeat(7)), 413, "bytes"),
    ] {
        let (got, answer) = bench.post("/cache/put", body).await;
        let message = answer["error"]["message"].as_str().unwrap_or_default();
        assert!(got == status && message.contains(named), "{named}: {got} {answer}");
    }
    assert_eq!(bench.ask("GET", "/cache/get", "").await.0, 400);
    let request = Request::get("/cache/put").body(Body::empty()).unwrap();
    assert_eq!(bench.send(request).await.status().as_u16(), 405);
}
