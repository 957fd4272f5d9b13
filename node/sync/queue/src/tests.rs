//! Tests what `model` does not cover: limits, cancelled waits and queries.

use quartet_raft::{Index, LogTime};
use quartet_replica::At;

use super::answer::Kind as Reply;
use super::*;

/// A table with its own clock and log.
pub(crate) struct Bench {
    pub(crate) table: Table,
    index: u64,
    now: u64,
}

impl Bench {
    pub(crate) fn new() -> Self {
        Self { table: Table::default(), index: 0, now: 0 }
    }

    /// Advances the time. Returns the answers with their tickets.
    pub(crate) fn pass(&mut self, ms: u64) -> Vec<(u64, Reply)> {
        self.now += ms;
        let mut answers = Answers::new();
        self.table.advance(LogTime(self.now), &mut answers);
        with_raw_tickets(answers)
    }

    /// Returns the command's ticket and all answers that it caused.
    pub(crate) fn run(&mut self, command: impl Into<Command>) -> (u64, Vec<(u64, Reply)>) {
        self.step(|table, at, answers| table.apply(at, command.into(), answers))
    }

    pub(crate) fn step(
        &mut self,
        apply: impl FnOnce(&mut Table, At, &mut Answers),
    ) -> (u64, Vec<(u64, Reply)>) {
        self.index += 1;
        let at = At { index: Index(self.index), time: LogTime(self.now) };
        let mut answers = Answers::new();
        self.table.advance(at.time, &mut answers);
        apply(&mut self.table, at, &mut answers);
        (self.index, with_raw_tickets(answers))
    }

    fn ask(&mut self, command: impl Into<Command>) -> Reply {
        let (ticket, answers) = self.run(command);
        answers.into_iter().find(|(to, _)| *to == ticket).map(|(_, answer)| answer).expect("no answer")
    }

    fn publish(&mut self, messages: impl IntoIterator<Item = NewMessage>) -> Vec<u64> {
        match self.ask(publish("q", messages)) {
            Reply::Published(published) => published.ids,
            other => panic!("not published: {other:?}"),
        }
    }

    fn take(&mut self, queue: &str, max: u32) -> Vec<Lease> {
        match self.ask(consume(queue, max, 0)) {
            Reply::Leased(leased) => leased.leases,
            other => panic!("not consumed: {other:?}"),
        }
    }

    fn stale(&mut self, command: command::Kind) -> Vec<u64> {
        match self.ask(command) {
            Reply::Settled(settled) => settled.stale,
            other => panic!("not settled: {other:?}"),
        }
    }

    fn status(&self, queue: &str) -> Status {
        match self.table.query(&Query { kind: Some(query::Kind::Status(queue.into())) }) {
            Reply::Status(status) => status,
            other => panic!("not a status: {other:?}"),
        }
    }
}

const NONE: [u64; 0] = [];

fn with_raw_tickets(answers: Answers) -> Vec<(u64, Reply)> {
    answers.into_iter().map(|(ticket, answer)| (ticket.0, answer)).collect()
}

pub(crate) fn text(body: &str) -> NewMessage {
    NewMessage { body: body.to_owned().into(), ..NewMessage::default() }
}

fn grouped(group: &str) -> NewMessage {
    NewMessage { group: Some(group.into()), ..text("grouped") }
}

fn publish(queue: &str, messages: impl IntoIterator<Item = NewMessage>) -> command::Kind {
    command::Kind::Publish(Publish {
        queue: queue.into(),
        messages: messages.into_iter().collect(),
        published_at_ms: 7,
        bytes_max: 10_000,
    })
}

fn consume(queue: &str, max: u32, wait_ms: u64) -> command::Kind {
    command::Kind::Consume(Consume {
        queue: queue.into(),
        max,
        wait_ms,
        visibility_timeout_ms: 1000,
        deliveries_max: 3,
        request: format!("{queue}/{max}/{wait_ms}").into_bytes(),
    })
}

fn deliveries(leases: &[Lease]) -> Vec<Delivery> {
    leases.iter().map(|lease| Delivery { id: lease.id, receipt: lease.receipt }).collect()
}

fn ack(leases: &[Lease]) -> command::Kind {
    command::Kind::Ack(Ack { queue: "q".into(), deliveries: deliveries(leases) })
}

fn nack(leases: &[Lease], delay_ms: u64) -> command::Kind {
    command::Kind::Nack(Nack { queue: "q".into(), deliveries: deliveries(leases), delay_ms })
}

fn extend(leases: &[Lease], visibility_timeout_ms: u64) -> command::Kind {
    command::Kind::Extend(Extend { queue: "q".into(), deliveries: deliveries(leases), visibility_timeout_ms })
}

#[test]
fn the_status_counts_messages_by_state() {
    let mut bench = Bench::new();
    bench.publish([text("a"), text("b"), text("c"), NewMessage { delay_ms: 9000, ..text("d") }]);
    for _ in 0..3 {
        bench.take("q", 1);
        bench.pass(1000);
    }
    bench.take("q", 1);
    bench.run(consume("q.dlq", 2, 0));
    bench.run(consume("q.dlq", 1, 500));
    let status = bench.status("q");
    assert_eq!((status.ready, status.in_flight, status.delayed, status.dead_lettered), (1, 1, 1, 1));
    assert_eq!(status.bytes, 3 * (MESSAGE_OVERHEAD_BYTES + 1));
    assert_eq!(bench.status("q.dlq").waiting, 1);
}

#[test]
fn a_cancelled_wait_gets_no_message() {
    let mut bench = Bench::new();
    let cancel = |wait_ms| {
        let request = format!("q/1/{wait_ms}").into_bytes();
        command::Kind::CancelWait(CancelWait { queue: "q".into(), request })
    };
    let (ticket, _) = bench.run(consume("q", 1, 500));
    let (_, answers) = bench.run(cancel(500));
    assert!(answers.contains(&(ticket, Reply::Cancelled(()))));
    let (ticket, _) = bench.run(consume("q", 1, 600));
    let mut answers = Answers::new();
    bench.table.abandon(&[Index(ticket)], &mut answers);
    assert_eq!(with_raw_tickets(answers), [(ticket, Reply::Cancelled(()))]);
    // The cancellation arrives before the wait.
    bench.run(cancel(700));
    assert_eq!(bench.ask(consume("q", 1, 700)), Reply::Cancelled(()));
    bench.publish([text("a")]);
    assert_eq!(bench.status("q").ready, 1);
}

#[test]
fn a_batch_that_does_not_fit_is_refused_and_settling_still_works() {
    let mut bench = Bench::new();
    let large = "x".repeat(4000);
    bench.publish([text(&large), text(&large)]);
    let answer = bench.ask(publish("other", [text("small"), text(&large)]));
    assert!(matches!(answer, Reply::Full(_)), "all queues of the partition count");
    assert_eq!(bench.status("other").ready, 0);
    let lease = bench.take("q", 1);
    assert_eq!(bench.stale(extend(&lease, 1000)), NONE);
    assert_eq!(bench.stale(ack(&lease)), NONE);
    assert!(matches!(bench.ask(publish("other", [text(&large)])), Reply::Published(_)));
}

#[test]
fn only_commands_that_add_state_may_be_refused_on_a_full_disk() {
    let mut bench = Bench::new();
    let grows = |bench: &Bench, kind: command::Kind| bench.table.may_grow(&kind.into());
    assert!(grows(&bench, publish("q", [text("a")])));
    assert!(grows(&bench, consume("q", 1, 100)), "the consumer would wait");
    assert!(!grows(&bench, consume("q", 1, 0)));
    bench.publish([text("a")]);
    assert!(!grows(&bench, consume("q", 1, 100)));
    let lease = bench.take("q", 1);
    assert!(
        !grows(&bench, ack(&lease)) && !grows(&bench, nack(&lease, 0)) && !grows(&bench, extend(&lease, 1))
    );
}

#[test]
fn a_deleted_queue_is_empty_and_its_receipts_are_stale() {
    let mut bench = Bench::new();
    let once = || NewMessage { deduplication_id: Some("once".into()), ..text("a") };
    bench.publish([text("a"), grouped("g"), once()]);
    let lease = bench.take("q", 1);
    let delete = command::Kind::Delete("q".into());
    assert_eq!(bench.ask(delete), Reply::Deleted(3));
    assert_eq!((bench.table.bytes(), bench.table.in_flight(), bench.table.deadline()), (0, 0, None));
    assert_eq!(bench.stale(ack(&lease)), [1]);
    assert_eq!(bench.publish([once()]), [4], "its deduplication IDs were deleted too");
}

#[test]
fn a_repeated_answer_omits_messages_that_are_no_longer_in_flight() {
    let mut bench = Bench::new();
    bench.publish([text("a"), text("b")]);
    let leases = bench.take("q", 2);
    let answer = Leased { queue: "q".into(), leases: leases.clone() };
    let bodies = |bench: &Bench| -> Vec<_> {
        bench.table.deliver(&answer).messages.into_iter().map(|message| message.body).collect()
    };
    assert_eq!(bodies(&bench), ["a", "b"]);
    bench.stale(ack(&leases[..1]));
    assert_eq!(bodies(&bench), ["b"]);
    bench.pass(1000);
    assert!(bodies(&bench).is_empty());
}

#[test]
fn queues_are_listed_by_name() {
    let mut bench = Bench::new();
    for queue in ["a1", "b1", "b2", "b3", "c"] {
        bench.run(publish(queue, [text("x")]));
    }
    let list = |prefix: &str, after: &str, max| {
        let list = List { prefix: prefix.into(), after: after.into(), max };
        match bench.table.query(&Query { kind: Some(query::Kind::List(list)) }) {
            Reply::Listed(listed) => listed.queues.into_iter().map(|queue| queue.queue).collect::<Vec<_>>(),
            other => panic!("not a list: {other:?}"),
        }
    };
    assert_eq!(list("", "", 9), ["a1", "b1", "b2", "b3", "c"]);
    assert_eq!(list("b", "", 2), ["b1", "b2"]);
    assert_eq!(list("b", "b2", 2), ["b3"]);
}
