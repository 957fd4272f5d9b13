//! Tests with one member in memory, which leads all partitions.

use prost::Message as _;
use quartet_queue::{NewMessage, Publish, command, declared};
use quartet_replica::wire::Failure;
use serde_json::json;

use super::*;
use crate::partition::{self, LEVEL};
use crate::service::replicated::TIMEOUT;
use crate::service::tests::Bench;

/// Runs a command in partition 0, whatever the name of its queue.
async fn execute(bench: &Bench, kind: partition::command::Kind) {
    let command = partition::Command { kind: Some(kind) }.encode_to_vec().into();
    bench.shell.execute(GroupId(0), command, None, TIMEOUT).await.unwrap();
}

async fn bench() -> Bench {
    let bench = Bench::new();
    execute(&bench, partition::command::Kind::Level(LEVEL)).await;
    bench
}

async fn publish(bench: &Bench, queue: String) {
    let messages = vec![NewMessage::default()];
    let publish = Publish { queue, messages, published_at_ms: now_ms(), bytes_max: u64::MAX };
    execute(bench, partition::command::Kind::Queue(command::Kind::Publish(publish).into())).await;
}

async fn scrape(bench: &Bench) -> Vec<String> {
    let response =
        bench.send(axum::http::Request::get("/metrics").body(axum::body::Body::empty()).unwrap()).await;
    let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
    let text = String::from_utf8(body.to_vec()).unwrap();
    text.lines().filter(|line| line.starts_with("queue")).map(str::to_owned).collect()
}

fn assert_has(lines: &[String], expected: &str) {
    assert!(lines.iter().any(|line| line == expected), "{expected} is not in {lines:#?}");
}

#[tokio::test]
async fn the_first_queues_have_series_and_all_are_in_the_totals() {
    let bench = bench().await;
    // Of each three queues, one has messages, one dead letters, and one both.
    for number in (0..1500).rev() {
        if number % 3 != 0 {
            publish(&bench, format!("{number:04}")).await;
        }
        if number % 3 != 1 {
            publish(&bench, format!("{number:04}.dlq")).await;
        }
    }

    let lines = scrape(&bench).await;
    let named = lines.iter().filter_map(|line| line.strip_prefix("queue_dead_letters{queue=\""));
    let mut named: Vec<usize> = named.map(|rest| rest[..4].parse().unwrap()).collect();
    named.sort_unstable();
    assert_eq!(named, (0..512).collect::<Vec<_>>());
    assert_has(&lines, "queue_series_omitted 988");
    assert_has(&lines, r#"queues_messages{state="ready"} 1000"#);
    assert_has(&lines, "queues_dead_letters 1000");
}

#[tokio::test]
async fn declared_and_emptied_queues_are_exported_with_zero() {
    let bench = bench().await;
    let declare =
        declared::Declare { queue: "declared".into(), replaces: 0, settings: declared::Settings::default() };
    execute(&bench, partition::command::Kind::Declared(declared::Kind::Declare(declare).into())).await;
    let mut names = (0..100).map(|number| format!("q{number}"));
    let queue = names.find(|name| quartet_client::partition_of(name, 4) == 0).unwrap();

    publish(&bench, queue.clone()).await;
    let ready = format!(r#"queue_messages{{queue="{queue}",state="ready"}}"#);
    assert_has(&scrape(&bench).await, &format!("{ready} 1"));

    let (_, consumed) = bench.post("/queue/consume", json!({"queue": queue})).await;
    let message = &consumed["messages"][0];
    let ack = json!({"queue": queue, "msg_id": message["msg_id"], "receipt": message["receipt"]});
    assert_eq!(bench.post("/queue/ack", ack).await.0, 200);

    let lines = scrape(&bench).await;
    assert_has(&lines, &format!("{ready} 0"));
    assert_has(&lines, r#"queue_messages{queue="declared",state="ready"} 0"#);
}

#[tokio::test]
async fn a_leader_that_cannot_answer_does_not_report_its_queues_as_empty() {
    let bench = bench().await;
    publish(&bench, "q".into()).await;
    scrape(&bench).await;

    bench.member.fail(Some(Failure::Unavailable));
    let lines = scrape(&bench).await;
    assert_has(&lines, r#"queue_messages{queue="q",state="ready"} 1"#);
    assert_has(&lines, r#"queues_messages{state="ready"} 1"#);
}
