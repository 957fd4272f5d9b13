//! Tests of the log and snapshots across versions.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use quartet_redis::collection::Edit;
use quartet_redis::command::Step;
use quartet_redis::operation::Slot;

use super::*;

fn apply(partition: &mut Partition, index: u64, kind: command::Kind) -> (bool, answer::Kind) {
    let mut settled = Settled::default();
    let at = At { index: Index(index), time: LogTime(0) };
    partition.apply(at, &Command { kind: Some(kind) }.encode_to_vec(), &mut settled);
    let (_, answer) = settled.0.remove(0);
    let kind = Answer::decode(&*partition.complete(answer.body)).unwrap().kind;
    (answer.decided, kind.unwrap_or(answer::Kind::Unsupported(String::new())))
}

fn publish() -> command::Kind {
    let message = queue::NewMessage { body: "hello".into(), ..queue::NewMessage::default() };
    let publish =
        queue::Publish { queue: "q".into(), messages: vec![message], published_at_ms: 1, bytes_max: 1000 };
    command::Kind::Queue(queue::command::Kind::Publish(publish).into())
}

fn consume() -> command::Kind {
    let consume =
        queue::Consume { queue: "q".into(), visibility_timeout_ms: 1000, ..queue::Consume::default() };
    command::Kind::Queue(queue::command::Kind::Consume(consume).into())
}

fn bodies(answer: answer::Kind) -> Vec<Bytes> {
    match answer {
        answer::Kind::Queue(queue::Answer { kind: Some(queue::answer::Kind::Delivered(delivered)) }) => {
            delivered.messages.into_iter().map(|message| message.body).collect()
        }
        other => panic!("expected messages, got {other:?}"),
    }
}

#[test]
fn queue_commands_are_refused_until_all_members_support_them() {
    let mut partition = Partition::default();
    let refused = (false, answer::Kind::Unsupported(UNKNOWN_COMMAND.into()));
    assert_eq!(apply(&mut partition, 1, publish()), refused);
    // The format of version 1.
    assert!(partition.snapshot().joined().starts_with(&[8, 1]));
    apply(&mut partition, 2, command::Kind::Level(1));
    assert!(apply(&mut partition, 3, publish()).0);
    let declare = queue::declared::Declare { queue: "q".into(), ..queue::declared::Declare::default() };
    let declare = command::Kind::Declared(queue::declared::Kind::Declare(declare).into());
    assert_eq!(apply(&mut partition, 4, declare.clone()), refused);
    assert!(partition.snapshot().joined().starts_with(&[8, 2]));
    apply(&mut partition, 5, command::Kind::Level(2));
    assert!(apply(&mut partition, 6, declare).0);
    assert!(partition.snapshot().joined().starts_with(&[8, 3]));
}

#[test]
fn a_snapshot_has_the_bodies_until_all_members_keep_them_on_disk() {
    let (mut partition, mut restored) = (Partition::default(), Partition::default());
    apply(&mut partition, 1, command::Kind::Level(BLOBS_LEVEL - 1));
    apply(&mut partition, 2, publish());
    restored.restore(partition.snapshot()).unwrap();
    assert_eq!(restored.snapshot(), partition.snapshot());
    assert!(restored.blobs().is_none());
    apply(&mut restored, 3, command::Kind::Level(BLOBS_LEVEL));
    assert!(!restored.snapshot().joined().windows(5).any(|part| part == b"hello"));
    assert_eq!(bodies(apply(&mut restored, 4, consume()).1), ["hello"]);
}

#[test]
fn durable_keys_wait_for_their_level_and_are_in_a_snapshot() {
    let (mut partition, mut restored) = (Partition::at_level(DURABLE_LEVEL - 1), Partition::default());
    let (name, value) = ("k".to_owned(), Some(vec![1]));
    let put = durable::Put { name, value, ttl_ms: Some(9), bytes_max: 1000, ..durable::Put::default() };
    let put = command::Kind::Durable(durable::Command { open: None, put: Some(put) });
    assert!(!apply(&mut partition, 1, put.clone()).0);
    apply(&mut partition, 2, command::Kind::Level(DURABLE_LEVEL));
    apply(&mut partition, 3, put);
    restored.restore(partition.snapshot()).unwrap();
    assert_eq!(restored.durable.query(0, "k").value, [1][..]);
    assert_eq!(restored.deadline(), Some(LogTime(10)));
}

#[test]
fn writes_of_several_keys_wait_for_their_level() {
    let mut partition = Partition::at_level(TRANSACTION_LEVEL - 1);
    let put =
        |name: &str| durable::Put { name: name.into(), value: Some(vec![1]), ..durable::Put::default() };
    let writes = durable::Writes { puts: vec![put("a"), put("b")], ..durable::Writes::default() };
    let writes = command::Kind::Writes(writes);

    let refused = (false, answer::Kind::Unsupported(UNKNOWN_COMMAND.into()));
    assert_eq!(apply(&mut partition, 1, writes.clone()), refused);
    assert_eq!(partition.durable.bytes(), 0);

    apply(&mut partition, 2, command::Kind::Level(TRANSACTION_LEVEL));
    apply(&mut partition, 3, writes);
    assert!(["a", "b"].iter().all(|name| partition.durable.keys().contains(name)));
}

#[test]
fn edits_of_collections_wait_for_their_level() {
    let mut slot = Slot { value_bytes_max: 1 << 20, ..Slot::default() };
    let members = (0..5000).map(|member: u32| Bytes::from(member.to_string()));
    slot.apply(&Step { arguments: ["sadd".into(), "k".into()].into_iter().chain(members).collect() });
    let whole = slot.value.unwrap();
    let put = durable::Put { name: "k".into(), value: Some(whole.to_vec()), ..durable::Put::default() };

    let mut edit = Edit::default();
    edit.remove(b"17");
    let edited = command::Kind::Writes(durable::Writes {
        puts: vec![durable::Put { value: None, revision: 1, ..put.clone() }],
        edits: [("k".into(), edit)].into(),
        ..durable::Writes::default()
    });

    let mut partition = Partition::at_level(STRUCTURE_LEVEL - 1);
    let put = Some(durable::Put { bytes_max: u64::MAX, ..put });
    apply(&mut partition, 1, command::Kind::Durable(durable::Command { open: None, put }));
    assert!(!apply(&mut partition, 2, edited.clone()).0);
    assert_eq!(partition.durable.query(0, "k").value, whole);

    // A member that starts from a snapshot before the level, or after it, has the same state as the others.
    let [mut before, mut after] = [(); 2].map(|()| Partition::default());
    before.restore(partition.snapshot()).unwrap();
    apply(&mut before, 3, command::Kind::Level(STRUCTURE_LEVEL));
    apply(&mut partition, 3, command::Kind::Level(STRUCTURE_LEVEL));
    after.restore(partition.snapshot()).unwrap();
    for member in [&mut partition, &mut before, &mut after] {
        apply(member, 4, edited.clone());
        assert_eq!(member.durable.keys().large("k", 2).unwrap().bytes(), whole.len() - 10);
    }
    assert!(before.snapshot() == partition.snapshot() && after.snapshot() == partition.snapshot());
}

#[test]
fn a_missing_part_of_a_snapshot_is_not_taken_as_empty() {
    let whole = || Snapshot::decode(Partition::at_level(LEVEL).snapshot()).unwrap();
    for part in [
        Snapshot { lock: None, ..whole() },
        Snapshot { queue: None, ..whole() },
        Snapshot { durable: None, ..whole() },
    ] {
        assert!(Partition::default().restore(Pieces::encoded(&part)).is_err());
    }
}

#[test]
fn a_message_is_no_repeat_after_its_time_even_if_the_log_stood_still() {
    let mut partition = Partition::at_level(LEVEL);
    let messages =
        vec![queue::NewMessage { deduplication_id: Some("a".into()), ..queue::NewMessage::default() }];
    let publish = queue::Publish { queue: "q".into(), messages, published_at_ms: 1, bytes_max: 1000 };
    let (_, first) =
        apply(&mut partition, 1, command::Kind::Queue(queue::command::Kind::Publish(publish.clone()).into()));
    let query = Query { kind: Some(query::Kind::Repeated(publish)) }.encode_to_vec();
    assert_eq!(partition.query(LogTime(queue::DEDUPLICATION_MS - 1), &query), encode(first.clone()));
    assert_ne!(partition.query(LogTime(queue::DEDUPLICATION_MS), &query), encode(first));
}

#[test]
fn a_snapshot_of_version_1_can_be_restored() {
    // An empty lock table as commit 222746e wrote it.
    let locks = lock::Table::default();
    let version_1 = Bytes::from(
        Snapshot { version: 1, lock: Some(locks.snapshot()), ..Snapshot::default() }.encode_to_vec(),
    );
    let mut partition = Partition::default();
    partition.restore(version_1.clone().into()).unwrap();
    assert_eq!(partition.snapshot().joined(), version_1);

    let version = Snapshot::VERSION_MAX + 1;
    let newer = Snapshot { version, ..Snapshot::default() }.encode_to_vec();
    let error = partition.restore(newer.into()).unwrap_err().to_string();
    assert!(error.contains(&format!("version {version} is not supported")), "{error}");
}

/// The whole state as one message, encoded by prost.
fn plain_snapshot(partition: &Partition) -> Vec<u8> {
    let snapshot = Snapshot {
        version: Snapshot::version(partition.level),
        lock: Some(partition.locks.snapshot()),
        queue: Some(partition.queues.snapshot()),
        level: partition.level,
        durable: Some(partition.durable.snapshot()),
    };
    snapshot.encode_to_vec()
}

proptest! {
    #[test]
    fn a_snapshot_is_plain_protobuf_and_later_commands_do_not_change_it(
        level in DURABLE_LEVEL..=LEVEL,
        steps in vec(("[ab]{0,2}", option::of(vec(any::<u8>(), 0..200)), 0..12_usize, option::of(0..300_u64)), 0..30),
    ) {
        let mut partition = Partition::at_level(level);
        let mut snapshots = vec![(partition.snapshot(), plain_snapshot(&partition))];
        for (index, (name, value, repeats, ttl_ms)) in (1..).zip(steps) {
            partition.durable.advance(10 * index);
            let value = value.map(|value| [b"v".to_vec(), value].concat().repeat(repeats));
            let durable::Answer { epoch, revision, .. } = partition.durable.query(0, &name);
            let put = durable::Put {
                epoch, name: name.clone(), revision, value: value.clone(), ttl_ms, keeps_ttl: false, bytes_max: u64::MAX,
                is_durable_until_ttl: ttl_ms.is_none(),
            };
            for (open, put) in [(None, Some(put)), (Some(epoch), None)] {
                apply(&mut partition, index, command::Kind::Durable(durable::Command { open, put }));
            }
            prop_assert_eq!(partition.durable.query(0, &name).value, value.unwrap_or_default());
            snapshots.push((partition.snapshot(), plain_snapshot(&partition)));
        }

        for (snapshot, expected) in snapshots {
            let mut restored = Partition::default();
            restored.restore(snapshot.clone()).unwrap();
            prop_assert_eq!(&snapshot.joined(), &expected);
            prop_assert_eq!(&restored.snapshot().joined(), &expected);
        }
    }
}

#[test]
fn a_snapshot_shares_durable_values_and_a_restored_value_does_not_keep_the_snapshot() {
    let mut partition = Partition::at_level(LEVEL);
    let put = durable::Put {
        name: "k".into(),
        value: Some(vec![7; 500]),
        bytes_max: 1000,
        ..durable::Put::default()
    };
    apply(&mut partition, 1, command::Kind::Durable(durable::Command { open: None, put: Some(put) }));
    let snapshot = partition.snapshot();
    let is_in_snapshot = |partition: &Partition| {
        let value = partition.durable.query(0, "k").value;
        snapshot.iter().any(|piece| piece.as_ptr_range().contains(&value.as_ptr()))
    };

    let mut restored = Partition::default();
    restored.restore(snapshot.clone()).unwrap();
    assert!(is_in_snapshot(&partition));
    assert!(!is_in_snapshot(&restored));
}
