//! Removal of segments, and behavior on a full disk.

use super::*;

#[test]
fn a_snapshot_can_use_the_space_of_the_preallocated_segment() {
    let (disk, mut store) = new_store();
    write(&mut store, batch(entries(0, 1..=10)));
    let filler = disk.create("filler", disk.free_bytes().unwrap()).unwrap();
    drop(filler);
    assert_eq!(disk.free_bytes().unwrap(), 0);
    // Each snapshot frees the space of the previous entries.
    for last in [10, 200, 400, 600] {
        write(&mut store, batch(snapshot(0, 1, last)));
        assert!(write(&mut store, batch(entries(0, last + 1..=last + 60))).short_of_space);
        store = open(&disk).0;
    }
    let (_, opened) = open(&disk);
    assert_eq!(opened.damage, None);
    assert_eq!(indexes(&opened, 0), (601..=660).collect::<Vec<_>>());
}

/// Each start writes the identity with a new number of starts.
#[test]
fn a_member_starts_on_a_full_disk() {
    let (disk, store) = new_store();
    drop(store);
    drop(disk.create("filler", disk.free_bytes().unwrap()).unwrap());
    for boots in 2..5 {
        let (mut store, _) = open(&disk);
        let started = Identity { boots, ..identity() };
        write(&mut store, Batch { identity: Some(started), ..Batch::default() });
        assert_eq!(open(&disk).1.identity.unwrap().boots, boots);
    }
}

#[test]
fn segments_are_removed_after_snapshots_and_idle_groups_keep_none() {
    let (disk, mut store) = new_store();
    let vote = HardState { term: Term(9), vote: Some(me()) };
    write(&mut store, batch(Record::HardState { group: GroupId(2), state: vote }));
    write(&mut store, batch(entries(1, 1..=1)));
    let mut pinned = Written::default();
    for index in 1..=1000 {
        pinned = write(&mut store, batch(entries(0, index..=index)));
    }
    assert_eq!(pinned.pinning, [GroupId(0), GroupId(1)]);
    assert_eq!(write(&mut store, batch(snapshot(0, 1, 1000))).pinning, [GroupId(1)]);
    assert_eq!(write(&mut store, batch(snapshot(1, 1, 1))).pinning, []);
    let segments = disk.list().unwrap().iter().filter(|name| segment::number(name).is_some()).count();
    assert_eq!(segments, 2, "the current and the preallocated one");
    let (_, opened) = open(&disk);
    assert_eq!(opened.damage, None);
    assert_eq!(opened.groups[&GroupId(2)].recovered.hard_state, vote);
}

/// A shorter log of a new leader has replaced the entries of a partitioned leader.
#[test]
fn replaced_entries_keep_no_segments() {
    for restarts in [false, true] {
        let (disk, mut store) = new_store();
        write(&mut store, batch(entries(1, 1..=200)));
        for index in 1..=1000 {
            write(&mut store, batch(entries(0, index..=index)));
        }
        write(&mut store, batch(entries(1, 151..=152)));
        if restarts {
            store = open(&disk).0;
        }
        assert_eq!(write(&mut store, batch(snapshot(0, 1, 1000))).pinning, [GroupId(1)]);
        assert_eq!(write(&mut store, batch(snapshot(1, 1, 152))).pinning, []);
        let segments = disk.list().unwrap().iter().filter(|name| segment::number(name).is_some()).count();
        assert!(segments <= 3, "{segments}");
    }
}

#[test]
fn a_segment_is_removed_only_when_the_next_one_is_durable() {
    for seed in 0..50 {
        let (disk, mut store) = new_store();
        let vote = HardState { term: Term(9), vote: Some(me()) };
        write(&mut store, batch(Record::HardState { group: GroupId(0), state: vote }));
        let last = fill_segment(&mut store);
        store.write(&batch(snapshot(0, 1, last))).unwrap();
        assert_eq!(store.segments.front().unwrap().number, 2);
        disk.crash(seed);
        let (_, opened) = open(&disk);
        assert_eq!(opened.damage, None, "seed {seed}");
        assert_eq!(opened.groups[&GroupId(0)].recovered.hard_state, vote, "seed {seed}");
    }
}

#[test]
fn a_crash_while_starting_a_segment_loses_no_vote() {
    let vote = HardState { term: Term(9), vote: Some(me()) };
    for (cut, seed) in (0..8).flat_map(|cut| (0..50).map(move |seed| (cut, seed))) {
        let (disk, mut store) = new_store();
        // More than fit into one sector.
        for group in 0..40 {
            write(&mut store, batch(Record::HardState { group: GroupId(group), state: vote }));
        }
        let last = fill_segment(&mut store);
        disk.stop_after(cut);
        let _ = store.write(&batch(entries(0, last + 1..=last + 1)));
        disk.crash(seed);
        let (mut store, _) = open(&disk);
        write(&mut store, batch(snapshot(0, 1, last + 1)));
        let (_, opened) = open(&disk);
        assert_eq!(opened.damage, None, "cut at {cut}, seed {seed}");
        for group in 0..40 {
            let found = opened.groups.get(&GroupId(group)).map(|found| found.recovered.hard_state);
            assert_eq!(found, Some(vote), "group {group}, cut at {cut}, seed {seed}");
        }
    }
}

#[test]
fn a_low_disk_is_reported_before_writes_fail() {
    let disk = MemoryDisk::new(10 * SEGMENT);
    let (mut store, _) = open(&disk);
    write(&mut store, Batch { identity: Some(identity()), ..Batch::default() });
    let mut index = 0;
    let mut short = false;
    while !short {
        index += 1;
        short = write(&mut store, batch(entries(0, index..=index))).short_of_space;
        assert!(index < 10_000);
    }
    // The reserve allows more writes for a while.
    for more in index + 1..index + 50 {
        assert!(write(&mut store, batch(entries(0, more..=more))).short_of_space);
    }
    assert!(!write(&mut store, batch(snapshot(0, 1, index + 49))).short_of_space);
    disk.set_capacity(0);
    assert!(write(&mut store, batch(entries(0, index + 50..=index + 50))).short_of_space);
    disk.set_capacity(ROOM);
    assert!(!write(&mut store, batch(entries(0, index + 51..=index + 51))).short_of_space);
}

fn own_snapshot(index: u64, bytes: usize) -> Batch {
    let Record::Snapshot { group, meta, .. } = snapshot(0, 1, index) else { unreachable!() };
    batch(Record::OwnSnapshot { group, meta, data: vec![7; bytes].into(), packs: NewPacks::default() })
}

#[test]
fn an_unfinished_snapshot_gives_its_space_to_the_log() {
    let (disk, mut store) = new_store();
    disk.set_capacity(2 * PART_BYTES as u64 + 8 * SEGMENT);
    write(&mut store, batch(entries(0, 1..=1)));
    write(&mut store, own_snapshot(1, 2 * PART_BYTES));
    assert!(store.write_on().unwrap());
    for index in 2..=2000 {
        write(&mut store, batch(entries(0, index..=index)));
    }
    assert!(!store.write_on().unwrap());
    assert_eq!(store.written().unwrap().skipped, [(GroupId(0), Index(1))].into());
    assert_eq!(indexes(&open(&disk).1, 0), (1..=2000).collect::<Vec<_>>());
}
