//! Tests what `model` does not cover: limits, the content of answers, and abandoned waits.

use quartet_raft::{Index, LogTime};
use quartet_replica::At;

use super::answer::Kind as Reply;
use super::table::{CLAIMS_MAX, NAME_BYTES_MAX, WAITS_PER_RESOURCE_MAX};
use super::*;

/// A table with its own clock and log.
pub(in crate::lock) struct Bench {
    pub(in crate::lock) table: Table,
    index: u64,
    now: u64,
}

impl Bench {
    pub(in crate::lock) fn new() -> Self {
        Self { table: Table::default(), index: 0, now: 0 }
    }

    /// Advances the time. Returns the answers with their tickets.
    pub(in crate::lock) fn pass(&mut self, ms: u64) -> Vec<(u64, Reply)> {
        self.now += ms;
        let mut answers = Answers::new();
        self.table.advance(LogTime(self.now), &mut answers);
        with_raw_tickets(answers)
    }

    /// Returns the command's ticket and all answers that it caused.
    pub(in crate::lock) fn run(&mut self, command: impl Into<Command>) -> (u64, Vec<(u64, Reply)>) {
        self.index += 1;
        let at = At { index: Index(self.index), time: LogTime(self.now) };
        let mut answers = Answers::new();
        self.table.advance(at.time, &mut answers);
        self.table.apply(at, command.into(), &mut answers);
        (self.index, with_raw_tickets(answers))
    }

    /// Returns the answer to the command itself, or None if it waits.
    fn ask(&mut self, command: impl Into<Command>) -> Option<Reply> {
        let (ticket, answers) = self.run(command);
        answers.into_iter().find(|(to, _)| *to == ticket).map(|(_, answer)| answer)
    }

    fn granted(&mut self, command: impl Into<Command>) -> Granted {
        match self.ask(command) {
            Some(Reply::Granted(granted)) => granted,
            other => panic!("not granted: {other:?}"),
        }
    }

    /// The status that much later than the last command.
    fn status_after(&self, ms: u64, resource: &str) -> Status {
        let query = Query { resource: resource.into(), ..Query::default() };
        match self.table.query(LogTime(self.now + ms), &query) {
            Reply::Status(status) => status,
            other => panic!("not a status: {other:?}"),
        }
    }
}

fn with_raw_tickets(answers: Answers) -> Vec<(u64, Reply)> {
    answers.into_iter().map(|(ticket, answer)| (ticket.0, answer)).collect()
}

fn acquire(resource: &str, owner: &str, mode: Mode, wait_ms: u64) -> command::Kind {
    command::Kind::Acquire(Acquire {
        resource: resource.into(),
        owner: owner.into(),
        mode: mode.into(),
        ttl_ms: 1000,
        wait_ms,
        request: owner.into(),
    })
}

fn exclusive(owner: &str) -> command::Kind {
    acquire("r", owner, Mode::Exclusive, 0)
}

fn shared(owner: &str) -> command::Kind {
    acquire("r", owner, Mode::Shared, 0)
}

#[test]
fn a_grant_has_its_lease_and_a_refusal_has_the_holders() {
    let mut bench = Bench::new();
    let granted = Granted { mode: Mode::Exclusive.into(), token: 1, expires_in_ms: 1000 };
    assert_eq!(bench.granted(exclusive("a")), granted);
    bench.pass(300);
    let holder =
        |left| Claim { owner: "a".into(), mode: Mode::Exclusive.into(), token: 1, expires_in_ms: left };
    assert_eq!(bench.ask(shared("b")), Some(Reply::Held(Held { holders: vec![holder(700)] })));
    let (waits, _) = bench.run(acquire("r", "b", Mode::Exclusive, 500));
    assert_eq!(bench.pass(500), [(waits, Reply::Held(Held { holders: vec![holder(200)] }))]);
    // Time since the last log entry counts too.
    let left = |ms| bench.status_after(ms, "r").holders[0].expires_in_ms;
    assert_eq!([left(0), left(150), left(2000)], [200, 50, 0]);
}

#[test]
fn only_a_mode_that_the_owner_already_holds_is_a_renewal() {
    let mut bench = Bench::new();
    bench.granted(shared("a"));
    let renews = |asked: command::Kind| bench.table.renews(&asked.into());
    assert!(renews(shared("a")) && !renews(exclusive("a")) && !renews(shared("b")));
}

#[test]
fn requests_beyond_the_limits_are_refused_and_can_be_retried() {
    let mut bench = Bench::new();
    bench.granted(exclusive("a"));
    for waits in 0..WAITS_PER_RESOURCE_MAX {
        assert_eq!(bench.run(acquire("r", &waits.to_string(), Mode::Exclusive, 60_000)).1, []);
    }
    let full = bench.ask(acquire("r", "d", Mode::Exclusive, 60_000));
    assert!(matches!(full, Some(Reply::Full(_))), "the queue of one resource: {full:?}");
    for resource in WAITS_PER_RESOURCE_MAX + 1..CLAIMS_MAX {
        bench.granted(acquire(&resource.to_string(), "a", Mode::Shared, 0));
    }
    let full = bench.ask(acquire("t", "a", Mode::Exclusive, 0)).unwrap();
    assert!(matches!(full, Reply::Full(_)) && !full.is_decided(), "the partition: {full:?}");
    bench.granted(exclusive("a"));
    bench.granted(acquire("60000", "a", Mode::Exclusive, 0));
    assert_eq!(bench.status_after(0, "t"), Status::default(), "a refused request leaves no state");
    let long = bench.ask(exclusive(&"x".repeat(NAME_BYTES_MAX + 1)));
    assert!(matches!(long, Some(Reply::Invalid(_))), "{long:?}");
}

#[test]
fn an_unknown_command_is_refused_and_changes_nothing() {
    let mut bench = Bench::new();
    let before = bench.table.snapshot();
    assert!(matches!(bench.ask(Command { kind: None }), Some(Reply::Invalid(_))));
    let strange =
        Acquire { resource: "r".into(), owner: "a".into(), mode: 7, ttl_ms: 1, ..Acquire::default() };
    assert!(matches!(bench.ask(command::Kind::Acquire(strange)), Some(Reply::Invalid(_))));
    assert_eq!(bench.table.snapshot(), before);
}

#[test]
fn abandoned_waits_end_together_without_a_grant() {
    let mut bench = Bench::new();
    bench.granted(shared("a"));
    let [b, c] = ["b", "c"].map(|owner| bench.run(acquire("r", owner, Mode::Exclusive, 5000)).0);
    let (waits, _) = bench.run(acquire("r", "d", Mode::Shared, 5000));
    let mut answers = Answers::new();
    bench.table.abandon(&[Index(b), Index(c), Index(99)], &mut answers);
    let answers = with_raw_tickets(answers);
    let cancelled = Reply::Cancelled(Cancelled { by_owner: false });
    assert_eq!(answers[..2], [(b, cancelled.clone()), (c, cancelled)]);
    assert!(matches!(answers[2..], [(to, Reply::Granted(_))] if to == waits));
    let status = bench.status_after(0, "r");
    assert_eq!(status.holders.iter().map(|claim| &*claim.owner).collect::<Vec<_>>(), ["a", "d"]);
    assert_eq!(status.waiters, []);
}
