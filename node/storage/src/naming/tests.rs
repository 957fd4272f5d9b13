//! Tests each rule of the naming service at level 0. `tests/cluster/naming.rs` sends it random commands.

use std::sync::Arc;

use prost::Message;
use quartet_raft::{Index, LogTime};
use quartet_replica::{At, Settled, StateMachine};
use uuid::Uuid;

use super::answer::Kind as Reply;
use super::message::{
    Copy, Damaged, Failed, File, Join, List, Node, Progress, Register, RowStatus, Rows, Strays, Work, query,
};
use super::*;

struct Fixture {
    naming: Naming,
    view: Arc<View>,
    index: u64,
}

impl Fixture {
    /// Member 1 of a cluster with three members.
    fn new() -> Self {
        Self::limited(Limits::DEFAULT)
    }

    fn limited(limits: Limits) -> Self {
        let view = Arc::new(View::new(1));
        let mut fixture = Self { naming: Naming::new(limits, Arc::clone(&view)), view, index: 0 };
        for node in 0..3 {
            fixture.join(node, 1);
        }
        fixture
    }

    fn run(&mut self, kind: command::Kind) -> Reply {
        self.index += 1;
        let (at, mut settled) = (At { index: Index(self.index), time: LogTime(0) }, Settled::default());
        self.naming.apply(at, &Command { kind: Some(kind) }.encode_to_vec(), &mut settled);
        let (ticket, answer) = settled.0.pop().unwrap();
        assert_eq!((ticket, settled.0.len()), (Index(self.index), 0));
        Answer::decode(answer.body).unwrap().kind.unwrap()
    }

    fn ask(&self, kind: query::Kind) -> Reply {
        let answer = self.naming.query(LogTime(0), &Query { kind: Some(kind) }.encode_to_vec());
        Answer::decode(answer).unwrap().kind.unwrap()
    }

    fn join(&mut self, node: u16, id: u8) -> Reply {
        let node = Node { ordinal: node.into(), incarnation: incarnation(id), address: format!("n{node}:1") };
        self.run(command::Kind::Join(Join { node: Some(node), at_ms: 5 }))
    }

    fn register(&mut self, key: u128, name: &str, held: &[u16]) -> Reply {
        let held = held.iter().map(|node| copy(*node, 1)).collect();
        self.run(command::Kind::Register(Register { file: Some(file(key, name)), held, missing: vec![] }))
    }

    fn delete(&mut self, key: u128) -> Reply {
        self.run(command::Kind::Delete(bytes(key)))
    }

    fn progress(&mut self, node: u16, copied: &[u128], failed: &[u128], removed: &[u128]) -> Reply {
        let fail = |key: &u128| Failed { node: 0, key: bytes(*key), error: "no".into() };
        self.run(command::Kind::Progress(Progress {
            by: Some(copy(node, 1)),
            at_ms: 1000,
            copied: copied.iter().copied().map(bytes).collect(),
            failed: failed.iter().map(fail).collect(),
            removed: removed.iter().copied().map(bytes).collect(),
            ..Progress::default()
        }))
    }

    fn damaged(&mut self, node: u16, key: u128) -> Reply {
        let copy = Failed { node: node.into(), key: bytes(key), error: "damaged".into() };
        self.run(command::Kind::Damaged(Damaged { copy: Some(copy), at_ms: 7 }))
    }

    /// The members that have a copy, and those that have or will get one.
    fn copies(&self, key: u128) -> Option<(Vec<u16>, Vec<u16>)> {
        let set = |bits| NodeSet(bits).iter().collect();
        match self.ask(query::Kind::Get(bytes(key))) {
            Reply::File(file) => Some((set(file.held), set(file.owners))),
            Reply::NotFound(()) => None,
            other => panic!("{other:?}"),
        }
    }

    fn work(&self, node: u32, now_ms: u64) -> (usize, usize, u64) {
        let work = Work { node, now_ms, limit: 100, ..Work::default() };
        let Reply::Work(list) = self.ask(query::Kind::Work(work)) else { panic!("not work") };
        (list.copy.len(), list.remove.len(), list.next_due_ms)
    }

    fn list(&self, prefix: &str, after: &str, limit: u32) -> (Vec<String>, bool) {
        let list = List { prefix: prefix.into(), after: after.into(), limit };
        let Reply::Files(files) = self.ask(query::Kind::List(list)) else { panic!("not a list") };
        (files.files.into_iter().map(|file| file.name).collect(), files.more)
    }
}

fn bytes(key: u128) -> Vec<u8> {
    Uuid::from_u128(key).as_bytes().to_vec()
}

fn incarnation(id: u8) -> Vec<u8> {
    vec![id; 16]
}

fn copy(node: u16, id: u8) -> Copy {
    Copy { node: node.into(), incarnation: incarnation(id) }
}

fn file(key: u128, name: &str) -> File {
    File {
        key: bytes(key),
        name: name.into(),
        size_bytes: 10,
        sha256: vec![1; 32],
        digest: vec![2; 16],
        created_ms: 3,
        copies: 3,
        ..File::default()
    }
}

fn reason(reply: Reply) -> Reason {
    match reply {
        Reply::Refused(refused) => refused.reason(),
        other => panic!("not refused: {other:?}"),
    }
}

#[test]
fn registering_a_file_needs_a_majority_and_queues_the_other_copies() {
    let mut fixture = Fixture::new();
    assert_eq!(reason(fixture.register(1, "a", &[0])), Reason::TooFewCopies);
    assert_eq!(fixture.copies(1), None, "the file does not exist");
    assert!(matches!(fixture.register(1, "a", &[0, 2]), Reply::File(_)));
    assert_eq!(fixture.copies(1), Some((vec![0, 2], vec![0, 1, 2])));
    assert_eq!(fixture.work(1, 0), (1, 0, 0));
    assert!(matches!(fixture.register(1, "a", &[0, 2]), Reply::File(_)), "registering again changes nothing");
    assert_eq!(reason(fixture.register(1, "b", &[0, 2])), Reason::KeyTaken);
    assert!(matches!(fixture.progress(1, &[1], &[], &[]), Reply::Done(())));
    assert_eq!(fixture.copies(1), Some((vec![0, 1, 2], vec![0, 1, 2])));
    let rows = |status: Option<RowStatus>| {
        let rows = Rows { status: status.map(i32::from), limit: 10, started: vec![] };
        let Reply::Rows(rows) = fixture.ask(query::Kind::Rows(rows)) else { panic!("not rows") };
        rows.total
    };
    assert_eq!((rows(None), rows(Some(RowStatus::Pending)), rows(Some(RowStatus::Completed))), (1, 0, 1));
}

#[test]
fn copies_on_a_lost_volume_do_not_count() {
    let mut fixture = Fixture::new();
    fixture.join(2, 9);
    assert_eq!(reason(fixture.register(1, "a", &[0, 2])), Reason::TooFewCopies);
    fixture.register(1, "a", &[0, 1]);
    fixture.join(1, 9);
    assert_eq!(fixture.copies(1), Some((vec![0], vec![0, 1, 2])));
    assert_eq!(fixture.work(1, 0), (1, 0, 0), "it copies its files again");
    assert_eq!(
        reason(fixture.progress(1, &[1], &[], &[])),
        Reason::Replaced,
        "from the previous incarnation"
    );
}

#[test]
fn a_refill_counts_the_lost_copies_that_can_be_fetched() {
    let mut fixture = Fixture::new();
    for key in 1..=3 {
        fixture.register(key, "a", &[0, 1]);
    }
    let refill = |fixture: &Fixture, node, id| fixture.ask(query::Kind::Refill(copy(node, id)));
    assert_eq!([refill(&fixture, 1, 1), refill(&fixture, 1, 9)], [Reply::Count(0), Reply::NotFound(())]);

    fixture.join(1, 9);
    fixture.register(4, "left behind by an upload", &[0, 2]);
    let failed = vec![Failed { node: 1, key: bytes(1), error: "no".into() }];
    fixture.run(command::Kind::Progress(Progress { by: Some(copy(1, 9)), failed, ..Progress::default() }));
    assert_eq!(refill(&fixture, 1, 9), Reply::Count(3));

    fixture.progress(2, &[1], &[], &[]);
    fixture.join(0, 9);
    assert_eq!(refill(&fixture, 1, 9), Reply::Count(1), "files 2 and 3 have no copy");
}

#[test]
fn copies_that_have_failed_or_whose_member_is_down_are_not_under_way() {
    let mut fixture = Fixture::new();
    for (key, held) in [(1, [0, 1]), (2, [0, 1]), (3, [0, 2])] {
        fixture.register(key, "a", &held);
    }
    assert_eq!(fixture.view.copies_under_way(|_| false), 3);

    fixture.progress(2, &[], &[1, 2], &[]);
    assert_eq!(fixture.view.copies_under_way(|_| false), 1);
    assert_eq!(fixture.view.copies_under_way(|node| node == 1), 0);
}

#[test]
fn the_backoff_grows_with_each_failure() {
    let mut fixture = Fixture::new();
    fixture.register(1, "a", &[0, 2]);
    fixture.progress(1, &[], &[1], &[]);
    assert_eq!(fixture.work(1, 1000), (0, 0, 2000));
    assert_eq!(fixture.work(1, 2000), (1, 0, 0));
    assert_eq!(fixture.work(1, 10), (1, 0, 0), "a clock that was set back delays nothing");
    for _ in 0..40 {
        fixture.progress(1, &[], &[1], &[]);
    }
    assert_eq!(fixture.work(1, 1000), (0, 0, 61_000));
}

#[test]
fn a_deletion_is_remembered_until_every_owner_has_confirmed_it() {
    let mut fixture = Fixture::new();
    fixture.register(1, "a", &[0, 2]);
    assert!(matches!(fixture.delete(1), Reply::Done(())));
    assert!(matches!(fixture.delete(1), Reply::NotFound(())));
    assert_eq!([fixture.work(0, 0), fixture.work(1, 0), fixture.work(2, 0)], [(0, 1, 0); 3]);
    fixture.progress(0, &[], &[], &[1]);
    fixture.progress(1, &[1], &[], &[1]);
    assert_eq!(fixture.copies(1), None, "a late copy does not restore the file");
    assert_eq!(reason(fixture.register(1, "a", &[0, 1])), Reason::KeyTaken);
    assert_eq!(
        [fixture.work(0, 0), fixture.work(1, 0), fixture.work(2, 0)],
        [(0, 0, 0), (0, 0, 0), (0, 1, 0)]
    );
}

#[test]
fn overwrites_leave_no_records_for_a_member_that_is_away() {
    for (level, records) in [(message::RULES_LEVEL, 1001), (message::SPARSE_LEVEL, 129)] {
        let mut fixture = Fixture::new();
        fixture.run(command::Kind::Level(level));
        fixture.register(0, "before it went away", &[0, 1, 2]);

        for key in 1..=1000 {
            fixture.register(key, "a", &[0, 1]);
            fixture.delete(key);
            fixture.progress(0, &[], &[], &[key]);
            fixture.progress(1, &[], &[], &[key]);
        }
        fixture.delete(0);

        let state = message::Snapshot::decode(fixture.naming.snapshot()).unwrap();
        assert_eq!(state.deleted.iter().filter(|block| block.node == 2).count(), records, "level {level}");

        // A block that it had received without confirming it.
        let strays = query::Kind::Strays(Strays { node: 2, keys: vec![bytes(0), bytes(1000)] });
        let Reply::Keys(strays) = fixture.ask(strays) else { panic!("not keys") };
        assert_eq!(strays.keys == [bytes(1000)], level == message::SPARSE_LEVEL);
    }
}

#[test]
fn a_damaged_copy_is_replaced_unless_it_is_the_last() {
    let mut fixture = Fixture::new();
    fixture.register(1, "a", &[0, 1]);
    fixture.damaged(1, 1);
    assert_eq!(fixture.copies(1), Some((vec![0], vec![0, 1, 2])));
    assert_eq!(reason(fixture.damaged(0, 1)), Reason::LastCopy);
    assert_eq!(fixture.copies(1), Some((vec![0], vec![0, 1, 2])));
}

#[test]
fn a_new_member_gets_copies_of_files_that_have_too_few() {
    let view = Arc::new(View::new(2));
    let naming = Naming::new(Limits::DEFAULT, Arc::clone(&view));
    let mut fixture = Fixture { naming, view, index: 0 };
    fixture.join(0, 1);
    fixture.join(1, 1);
    fixture.register(1, "a", &[0, 1]);
    fixture.join(2, 1);
    assert_eq!(fixture.work(2, 0), (1, 0, 0));
    fixture.join(3, 1);
    assert_eq!(fixture.work(3, 0), (0, 0, 0));
}

#[test]
fn files_are_listed_by_name_in_pages() {
    let mut fixture = Fixture::new();
    for (key, name) in [(1, "b/2"), (2, "a"), (3, "b/1"), (4, "b/1"), (5, "c")] {
        fixture.register(key, name, &[0, 1]);
    }
    let names = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!(fixture.list("", "", 10), (names(&["a", "b/1", "b/1", "b/2", "c"]), false));
    assert_eq!(fixture.list("b/", "", 1), (names(&["b/1"]), true));
    let next = cursor("b/1", Uuid::from_u128(3));
    assert_eq!(fixture.list("b/", &next, 2), (names(&["b/1", "b/2"]), false));
    assert_eq!(fixture.list("", &Uuid::from_u128(1).to_string(), 9), (names(&["c"]), false));
    assert_eq!(fixture.list("b/", "a", 1), (names(&["b/1"]), true));
    assert_eq!(fixture.list("", "b/1", 9), (names(&["b/2", "c"]), false));
    let gone = List { after: Uuid::from_u128(99).to_string(), limit: 1, ..List::default() };
    assert_eq!(reason(fixture.ask(query::Kind::List(gone))), Reason::Invalid);
}

#[test]
fn blocks_that_belong_to_no_file_are_strays() {
    let mut fixture = Fixture::new();
    fixture.register(1, "a", &[0, 1]);
    fixture.register(2, "a", &[0, 1]);
    fixture.delete(2);
    let keys = [1, 2, 3].map(bytes).to_vec();
    let Reply::Keys(strays) = fixture.ask(query::Kind::Strays(Strays { node: 0, keys })) else { panic!() };
    assert_eq!(strays.keys, [bytes(3)]);
}

#[test]
fn the_number_of_files_is_limited() {
    let mut fixture = Fixture::limited(Limits { files: 1, completed: 1 });
    fixture.register(1, "a", &[0, 1]);
    assert_eq!(reason(fixture.register(2, "a", &[0, 1])), Reason::TooManyFiles);
    fixture.delete(1);
    assert!(matches!(fixture.register(2, "a", &[0, 1]), Reply::File(_)));
}

#[test]
fn only_commands_that_grow_the_state_are_rejected_on_a_full_disk() {
    let fixture = Fixture::new();
    let grows = |kind| fixture.naming.may_grow(&Command { kind: Some(kind) }.encode_to_vec());
    assert!(grows(command::Kind::Register(Register::default())));
    assert!(!grows(command::Kind::Delete(Vec::new())));
    assert!(!grows(command::Kind::Progress(Progress::default())));
}

/// Version 0.1.0 reads and writes it so.
#[test]
fn a_large_snapshot_is_one_protobuf_message() {
    let mut fixture = Fixture::new();
    for key in 0..3000 {
        fixture.register(key, "name", &[0, 1]);
    }
    fixture.delete(0);
    let whole = message::Snapshot::decode(fixture.naming.snapshot()).unwrap();
    assert_eq!(
        (whole.nodes.len(), whole.files.len(), whole.queue.len(), whole.deleted.len()),
        (3, 2999, 2999, 3)
    );
    assert!(whole.encoded_len() as u64 <= fixture.view.counts.snapshot_bytes());
    let mut other = Naming::new(Limits::DEFAULT, Arc::clone(&fixture.view));
    other.restore(whole.encode_to_vec().into()).unwrap();
    assert!(other.snapshot().joined() == whole.encode_to_vec() && whole.version == 1);
}

/// The figures of the sizing table.
#[test]
fn the_memory_of_a_record_follows_its_name() {
    for (name_bytes, most_bytes) in [(50, 340), (1024, 4200)] {
        let (mut fixture, mut random) = (Fixture::new(), fastrand::Rng::with_seed(1));
        for _ in 0..2000 {
            let key = random.u128(..);
            let file = File {
                created_ms: 1 << 41,
                size_bytes: 1 << 20,
                ..file(key, &format!("{key:0>name_bytes$x}"))
            };
            let held = (0..3).map(|node| copy(node, 1)).collect();
            fixture.run(command::Kind::Register(Register { file: Some(file), held, missing: vec![] }));
        }
        let bytes = crate::memory::records_bytes(&fixture.view.counts) / 2000;
        assert!((most_bytes * 95 / 100..=most_bytes).contains(&bytes), "{bytes} for a name of {name_bytes}");
    }
}
