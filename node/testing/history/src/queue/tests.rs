use super::*;
use crate::Outcome;

/// Times in milliseconds; visibility timeout 1 s.
fn operation(from: u64, to: u64, request: QueueRequest, answer: QueueAnswer) -> QueueOperation {
    let outcome = Outcome::Answered(answer);
    Operation { client: 0, start_us: from * 1000, end_us: Some(to * 1000), request, outcome }
}

fn publish(start_ms: u64, bodies: &[&str], group: Option<&str>) -> QueueOperation {
    let bodies: Vec<String> = bodies.iter().map(|body| (*body).to_owned()).collect();
    let ids = bodies.iter().map(|body| format!("id-{body}")).collect();
    let request = QueueRequest::Publish { queue: "q".into(), bodies, group: group.map(Into::into) };
    operation(start_ms, start_ms + 10, request, QueueAnswer::Published { ids })
}

fn delivery(body: &str, receipt: u64) -> Delivery {
    Delivery { id: format!("id-{body}"), receipt: receipt.to_string() }
}

fn consume(start_ms: u64, body: &str, receipt: u64) -> QueueOperation {
    let request =
        QueueRequest::Consume { queue: "q".into(), max: 1, wait_ms: 0, visibility_timeout_ms: 1000 };
    let messages = vec![Message { delivery: delivery(body, receipt), body: body.into() }];
    operation(start_ms, start_ms + 10, request, QueueAnswer::Delivered { messages })
}

fn settled(start_ms: u64, request: QueueRequest, stale: &[&str]) -> QueueOperation {
    let stale = stale.iter().map(|body| format!("id-{body}")).collect();
    operation(start_ms, start_ms + 10, request, QueueAnswer::Settled { stale })
}

fn ack(start_ms: u64, body: &str, receipt: u64, stale: &[&str]) -> QueueOperation {
    let deliveries = vec![delivery(body, receipt)];
    settled(start_ms, QueueRequest::Ack { queue: "q".into(), deliveries }, stale)
}

fn nack(start_ms: u64, body: &str, receipt: u64) -> QueueOperation {
    let deliveries = vec![delivery(body, receipt)];
    settled(start_ms, QueueRequest::Nack { queue: "q".into(), deliveries }, &[])
}

fn first(history: &[QueueOperation], remaining: &[&str]) -> Option<Breach> {
    let ids = remaining.iter().map(|body| format!("id-{body}")).collect();
    check(history, Some(&[("q".to_owned(), ids)].into()), Limits::default())
        .into_iter()
        .next()
        .map(|violation| violation.what)
}

#[test]
fn accepts_redelivered_acknowledged_and_remaining_messages() {
    let history = [
        publish(0, &["a", "b", "c"], None),
        consume(20, "a", 1),
        consume(1030, "a", 2),
        ack(1050, "a", 1, &["a"]),
        ack(1070, "a", 2, &[]),
        consume(1100, "b", 3),
        nack(1120, "b", 3),
        consume(1140, "b", 4),
    ];
    assert_eq!(first(&history, &["b", "c"]), None);
}

#[test]
fn detects_lost_messages() {
    let mut history = vec![publish(0, &["a"], None)];
    assert!(matches!(first(&history, &[]), Some(Breach::Lost { .. })));
    history.push(consume(20, "a", 1));
    assert!(matches!(first(&history, &[]), Some(Breach::Lost { .. })));
    let unknown = QueueOperation { end_us: None, outcome: Outcome::Unknown, ..ack(40, "a", 1, &[]) };
    history.push(unknown);
    assert_eq!(first(&history, &[]), None, "the acknowledgment may have been applied");
}

#[test]
fn detects_a_second_delivery_within_the_visibility_timeout() {
    let twice = [publish(0, &["a"], None), consume(20, "a", 1), consume(900, "a", 2)];
    assert!(matches!(first(&twice, &["a"]), Some(Breach::DeliveredTwice { .. })));
    let group = [publish(0, &["a", "b"], Some("g")), consume(20, "a", 1), consume(900, "b", 2)];
    assert!(matches!(first(&group, &["a", "b"]), Some(Breach::DeliveredTwice { .. })));
}

#[test]
fn detects_a_message_that_overtakes_another_of_its_group() {
    let history = |group| [publish(0, &["a", "b"], group), consume(20, "b", 1), consume(1100, "a", 2)];
    assert!(matches!(first(&history(Some("g")), &["a", "b"]), Some(Breach::OutOfOrder { .. })));
    assert_eq!(first(&history(None), &["a", "b"]), None);
}

#[test]
fn detects_a_delivery_after_the_acknowledgment() {
    let history = [publish(0, &["a"], None), consume(20, "a", 1), ack(40, "a", 1, &[]), consume(60, "a", 2)];
    assert!(matches!(first(&history, &["a"]), Some(Breach::DeliveredAfterAck { .. })));
}

#[test]
fn detects_an_accepted_stale_receipt() {
    let history =
        [publish(0, &["a"], None), consume(20, "a", 1), consume(1100, "a", 2), ack(1200, "a", 1, &[])];
    assert!(matches!(first(&history, &[]), Some(Breach::StaleAccepted { .. })));
}

#[test]
fn detects_a_valid_receipt_that_is_refused() {
    let history = [publish(0, &["a"], None), consume(20, "a", 1), ack(500, "a", 1, &["a"])];
    assert!(matches!(first(&history, &["a"]), Some(Breach::Forgotten { .. })));
}

#[test]
fn detects_messages_that_were_never_published_or_are_duplicated() {
    let failed = QueueOperation { outcome: Outcome::Failed, ..publish(0, &["a"], None) };
    assert!(matches!(first(&[failed, consume(20, "a", 1)], &["a"]), Some(Breach::Invented { .. })));
    let mut other = consume(40, "a", 2);
    if let Outcome::Answered(QueueAnswer::Delivered { messages }) = &mut other.outcome {
        messages[0].delivery.id = "another".into();
    }
    let history = [publish(0, &["a"], None), consume(20, "a", 1), other];
    assert!(matches!(first(&history, &["a"]), Some(Breach::Doubled { .. })));
}
