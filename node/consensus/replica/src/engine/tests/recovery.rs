//! A recovery on the real store, with a power failure at each of its writes.

use quartet_client::recovery::successor;
use uuid::Uuid;

use super::*;
use crate::disk::MemoryDisk;
use crate::store::{Record, Store, StoreError, StoreSettings};

fn new_cluster() -> u128 {
    successor(Uuid::from_u128(CLUSTER), 1).as_u128()
}

fn recover(engine: &Engine<Journal>) -> Recover {
    let last_indexes = engine.report().groups.iter().map(|it| (it.group, it.last.index)).collect();
    Recover { cluster: new_cluster(), member: address(engine.identity().id), last_indexes, time_us: 1 }
}

fn open(disk: &MemoryDisk) -> Result<(Store<MemoryDisk>, Opened), StoreError> {
    let segment_bytes = StoreSettings::SEGMENT_BYTES_MIN;
    Store::open(disk.clone(), StoreSettings { segment_bytes, segments_kept: 2, reserve_bytes: 0 })
}

fn volume(data: &Opened) -> MemoryDisk {
    let records = data.groups.iter().flat_map(|(&group, OpenedGroup { recovered, .. })| {
        [
            Record::HardState { group, state: recovered.hard_state },
            Record::Entries { group, entries: recovered.entries.clone() },
        ]
    });
    let disk = MemoryDisk::new(1 << 24);
    let (mut store, _) = open(&disk).unwrap();
    store.write(&Batch { number: 0, identity: data.identity.clone(), records: records.collect() }).unwrap();
    store.sync().unwrap();
    disk
}

/// Does what the runtime and the operator do, until the member leads all groups.
fn run(disk: &MemoryDisk) -> Result<(Store<MemoryDisk>, Engine<Journal>), StoreError> {
    let ((mut store, opened), now) = (open(disk)?, Duration::ZERO);
    assert_eq!(opened.damage, None);
    let identity = opened.identity.clone().unwrap();
    let mut engine =
        Engine::new(EngineSettings::default(), identity, opened, |_| Journal::default(), now).unwrap();
    for _ in 0..2000 {
        engine.handle(now, Event::Tick);
        while let Output { batch: Some(batch), reads, .. } = engine.take_output(now) {
            // Reads overtake batches.
            for read in reads {
                store.read(&read.extents)?;
            }
            let written = store.write(&batch)?;
            store.sync()?;
            engine.handle(now, Event::Synced { batch: batch.number, written });
        }
        let report = engine.report();
        if engine.must_restart() {
            return run(disk);
        } else if report.groups.iter().all(|group| group.role == Role::Leader) {
            return Ok((store, engine));
        } else if report.cluster == Some(CLUSTER) {
            engine.handle(
                now,
                Event::Command { id: RequestId(0), command: MemberCommand::Recover(recover(&engine)) },
            );
        }
    }
    panic!("the member never leads");
}

#[test]
fn a_recovery_keeps_the_whole_log_wherever_the_power_fails() {
    let mut net = Net::founded(&[0, 1, 2]);
    for command in ["a", "blob:body", "b"] {
        net.execute(member(0), command).unwrap();
    }
    net.begin(member(0), "wait:1000000");
    net.agree();
    let lines = net.lines(member(2));
    for operations in 0.. {
        let mut was_interrupted = false;
        for seed in 0..4 {
            let disk = volume(&net.nodes[&member(2)].disk);
            disk.stop_after(operations);
            was_interrupted = run(&disk).is_err();
            disk.crash(operations * 4 + seed);
            let (store, engine) = run(&disk).unwrap();
            let (journal, identity) = (engine.machine(G0).unwrap(), engine.identity());
            assert_eq!((identity.cluster, &identity.recovery), (Some(new_cluster()), &None));
            assert_eq!((&journal.lines, journal.waiting.len()), (&lines, 0));
            let blob = journal.blobs.on_disk(journal.blobs.last_key().unwrap()).unwrap();
            assert!(store.read(&[blob]).unwrap()[0].ends_with(b"body"));
            assert!(engine.report().groups.iter().all(|group| (8192..8300).contains(&group.term.0)));
        }
        if !was_interrupted {
            assert!(operations > 30);
            break;
        }
    }
}

#[test]
fn a_command_for_another_member_position_or_cluster_changes_nothing() {
    let mut net = Net::founded(&[0, 1, 2]);
    let right = recover(&net.nodes[&member(2)].engine);
    let foreign = successor(Uuid::max(), 1).as_u128();
    for wrong in [
        Recover { member: address(member(1)), ..right.clone() },
        Recover { last_indexes: vec![(G0, Index(99))], ..right.clone() },
        Recover { last_indexes: Vec::new(), ..right.clone() },
        Recover { cluster: foreign, ..right },
    ] {
        net.command(member(2), MemberCommand::Recover(wrong)).unwrap_err();
    }
    net.command(member(2), MemberCommand::Supersede { cluster: foreign }).unwrap();
    net.execute(member(2), "a").unwrap();
}

#[test]
fn superseded_members_elect_no_leader_and_keep_their_data() {
    let mut net = Net::founded(&[0, 1, 2]);
    net.execute(member(0), "a").unwrap();
    net.command(member(0), MemberCommand::Supersede { cluster: new_cluster() }).unwrap();
    net.crash(member(1));
    net.restart(member(1));
    net.nodes.get_mut(&member(1)).unwrap().engine.supersede(new_cluster());
    let data = |net: &Net| [0, 1].map(|ordinal| net.nodes[&member(ordinal)].disk.groups.clone());
    let before = data(&net);
    for ordinal in 0..3 {
        net.execute(member(ordinal), "b").unwrap_err();
    }
    assert_eq!((net.leader(G0), data(&net)), (None, before));
}
