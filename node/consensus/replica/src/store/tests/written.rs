//! Snapshots, large entries and interrupted foundings are read back correctly.

use super::*;

#[test]
fn logs_of_an_interrupted_founding_are_discarded() {
    let (disk, mut store) = new_store();
    let empty = Identity { cluster: None, ..identity() };
    write(&mut store, Batch { identity: Some(empty.clone()), ..Batch::default() });
    let voted = HardState { term: Term(9), vote: Some(me()) };
    write(&mut store, batch(Record::HardState { group: GroupId(0), state: voted }));
    // More than a segment.
    write(&mut store, batch(entries(0, 1..=300)));
    for _ in 0..2 {
        let (_, opened) = open(&disk);
        assert_eq!((opened.damage, opened.identity), (None, Some(empty.clone())));
        assert!(opened.groups.is_empty());
    }
    let (mut store, _) = open(&disk);
    write(&mut store, Batch { identity: Some(identity()), ..Batch::default() });
    write(&mut store, batch(entries(1, 1..=2)));
    let (_, opened) = open(&disk);
    assert_eq!(opened.damage, None);
    assert_eq!(opened.groups.keys().copied().collect::<Vec<_>>(), [GroupId(1)]);
    assert_eq!(opened.groups[&GroupId(1)].recovered.hard_state, HardState::default());
    assert_eq!(indexes(&opened, 1), [1, 2]);
}

/// A snapshot is received from the leader while this member writes an older one of its own.
#[test]
fn an_older_snapshot_does_not_replace_a_newer_one() {
    let (disk, mut store) = new_store();
    write(&mut store, batch(entries(0, 1..=60)));
    write(&mut store, batch(snapshot(0, 1, 100)));
    write(&mut store, batch(snapshot(0, 1, 60)));
    write(&mut store, batch(entries(0, 101..=102)));
    let (_, opened) = open(&disk);
    assert_eq!(opened.damage, None);
    assert_eq!(opened.groups[&GroupId(0)].snapshot, Bytes::from_static(b"state at 100"));
    assert_eq!(indexes(&opened, 0), [101, 102]);
}

/// The core continues with the old log until the received snapshot is synced.
#[test]
fn entries_written_before_a_snapshot_is_installed_are_not_a_gap() {
    let (disk, mut store) = new_store();
    write(&mut store, batch(entries(0, 1..=90)));
    store.write(&batch(snapshot(0, 1, 100))).unwrap();
    write(&mut store, batch(entries(0, 91..=95)));
    write(&mut store, batch(entries(0, 101..=102)));
    let (_, opened) = open(&disk);
    assert_eq!(opened.damage, None);
    assert_eq!(indexes(&opened, 0), [101, 102]);
}

#[test]
fn an_entry_larger_than_a_segment_gets_its_own_segment() {
    let (disk, mut store) = new_store();
    let large = entry(1, 2, 3 * usize::try_from(SEGMENT).unwrap());
    let records = vec![entry(1, 1, 10), large.clone(), entry(1, 3, 10)];
    write(&mut store, batch(Record::Entries { group: GroupId(0), entries: records }));
    write(&mut store, batch(entries(0, 4..=4)));
    let (_, opened) = open(&disk);
    assert_eq!(indexes(&opened, 0), [1, 2, 3, 4]);
    assert_eq!(opened.groups[&GroupId(0)].recovered.entries[1], large);
}

/// Large enough for several parts.
fn large_snapshot(index: u64) -> Record {
    let Record::Snapshot { group, meta, .. } = snapshot(0, 1, index) else { unreachable!() };
    let mut data = Pieces::default();
    for piece in 0..100_u8 {
        data.push(vec![piece; 100_000].into());
    }
    Record::OwnSnapshot { group, meta, data, packs: NewPacks::default() }
}

#[test]
fn an_own_snapshot_is_written_in_parts_and_exists_only_when_complete() {
    for parts in 0..=3 {
        let disk = MemoryDisk::new(64 << 20);
        let (mut store, _) = open(&disk);
        write(&mut store, Batch { identity: Some(identity()), ..Batch::default() });
        write(&mut store, batch(entries(0, 1..=9)));
        write(&mut store, batch(large_snapshot(5)));
        for part in 1..=parts {
            assert_eq!(store.write_on().unwrap(), part < 3);
            let written = write(&mut store, batch(entries(0, 9 + part..=9 + part)));
            assert_eq!(written.snapshots.get(&GroupId(0)), (part == 3).then_some(&Index(5)));
        }
        disk.crash(parts);
        let (_, opened) = open(&disk);
        assert_eq!(opened.damage, None);
        let (first, snapshot_bytes) = if parts == 3 { (6, 10_000_000) } else { (1, 0) };
        assert_eq!(indexes(&opened, 0), (first..=9 + parts).collect::<Vec<_>>());
        assert_eq!(opened.groups[&GroupId(0)].snapshot.len(), snapshot_bytes);
        assert!(disk.list().unwrap().iter().all(|name| !name.contains("tmp")));
    }
}

#[test]
fn a_received_snapshot_replaces_an_unfinished_own_one() {
    let disk = MemoryDisk::new(64 << 20);
    let (mut store, _) = open(&disk);
    write(&mut store, Batch { identity: Some(identity()), ..Batch::default() });
    write(&mut store, batch(entries(0, 1..=9)));
    write(&mut store, batch(large_snapshot(5)));
    assert!(store.write_on().unwrap());
    write(&mut store, batch(snapshot(0, 1, 9)));
    assert!(!store.write_on().unwrap());
    assert_eq!(store.snapshots()[&GroupId(0)], Index(9));
    let snapshots = disk.list().unwrap().into_iter().filter(|name| name.starts_with("snapshot-"));
    assert_eq!(snapshots.count(), 1);
}

/// Newer versions must read the files of older ones.
#[test]
fn the_format_of_files_does_not_change() {
    let (disk, mut store) = new_store();
    let addresses = [(me(), "demo-1:8110".to_owned())];
    let configuration = Configuration {
        voters: [me()].into(),
        addresses: addresses.clone().into(),
        ..Configuration::default()
    };
    let set = Entry { payload: Payload::Configuration(configuration), ..entry(1, 1, 0) };
    let records = vec![
        Record::HardState { group: GroupId(0), state: HardState { term: Term(3), vote: Some(me()) } },
        Record::HardState { group: GroupId(1), state: HardState { term: Term(2), vote: None } },
        Record::Entries { group: GroupId(0), entries: vec![set, entry(1, 2, 0), entry(2, 3, 100)] },
        snapshot(1, 1, 7),
    ];
    write(&mut store, Batch { records, ..Batch::default() });
    write_founding(&disk, &FoundingPlan { cluster: 5, members: addresses.into() }).unwrap();
    let expected = [
        ("founding", 0xc07a_28ed),
        ("identity", 0xb2e5_9a22),
        ("log-0000000000000001", 0x2e25_89e6),
        ("log-0000000000000002", 0x9464_0b85),
        ("snapshot-00001-00000000000000000007", 0x2896_cd45),
    ];
    assert_eq!(disk.list().unwrap(), expected.map(|(name, _)| name));
    for (name, checksum) in expected {
        assert_eq!(crc32c::crc32c(&disk.file_bytes(name).unwrap()), checksum, "{name}");
    }
}
