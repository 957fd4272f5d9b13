//! An incomplete end of the log is removed. Any other invalid data is reported as damage.

use super::*;

#[test]
fn an_incomplete_end_is_removed_and_synced_entries_are_kept() {
    let (disk, mut store) = new_store();
    write(&mut store, batch(entries(0, 1..=3)));
    let whole = disk.file_bytes(&segment::name(1)).unwrap();
    let start = whole.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    store.write(&batch(entries(0, 4..=6))).unwrap();
    let end = disk.file_bytes(&segment::name(1)).unwrap().iter().rposition(|byte| *byte != 0).unwrap() + 1;
    assert!(end > start + 300);
    for cut in start..=end {
        for garbage in [0, 0xff] {
            let torn = copy_with(&disk, &segment::name(1), |mut bytes| {
                bytes[cut..end].fill(garbage);
                Some(bytes)
            });
            let (mut store, opened) = open(&torn);
            assert_eq!(opened.damage, None, "cut at {cut}");
            let expected: &[u64] = if cut == end { &[1, 2, 3, 4, 5, 6] } else { &[1, 2, 3] };
            assert_eq!(indexes(&opened, 0), expected, "cut at {cut}");
            write(&mut store, batch(entries(0, 4..=4)));
            assert_eq!(indexes(&open(&torn).1, 0), [1, 2, 3, 4]);
        }
    }
}

#[test]
fn a_flipped_bit_in_synced_data_is_reported_with_its_file_and_offset() {
    let (disk, mut store) = new_store();
    for index in 1..=3 {
        write(&mut store, batch(entries(0, index..=index)));
    }
    let name = segment::name(1);
    let last = disk.file_bytes(&name).unwrap().windows(4).rposition(|bytes| bytes == b"qREC").unwrap();
    let mut found = 0;
    for offset in 0..last {
        let flipped = copy_with(&disk, &name, |mut bytes| {
            bytes[offset] ^= 1 << (offset % 8);
            Some(bytes)
        });
        if let Some(why) = damage(&flipped) {
            assert!(why.contains(&name) && why.contains("offset"), "{why}");
            found += 1;
        } else {
            // Padding between records is not used.
            assert_eq!(indexes(&open(&flipped).1, 0), [1, 2, 3], "offset {offset}");
        }
    }
    assert!(found >= last - 3 * 8, "only {found} of {last} flips were found");
}

#[test]
fn a_flipped_bit_never_loses_a_vote_that_only_the_next_segment_repeats() {
    let (disk, mut store) = new_store();
    let vote = HardState { term: Term(9), vote: Some(me()) };
    write(&mut store, batch(Record::HardState { group: GroupId(0), state: vote }));
    let last = fill_segment(&mut store);
    write(&mut store, batch(snapshot(0, 1, last)));
    assert_eq!(store.segments.front().unwrap().number, 2);
    let name = segment::name(2);
    let end = disk.file_bytes(&name).unwrap().iter().rposition(|byte| *byte != 0).unwrap();
    let mut found = 0;
    for offset in 0..=end {
        let flipped = copy_with(&disk, &name, Some);
        assert!(flipped.flip(&name, offset as u64, 3));
        let (_, opened) = open(&flipped);
        found += usize::from(opened.damage.is_some());
        let kept = opened.groups.get(&GroupId(0)).map(|found| found.recovered.hard_state);
        assert!(opened.damage.is_some() || kept == Some(vote), "offset {offset}: {kept:?}");
    }
    assert!(found > segment::HEADER_BYTES, "{found} of {end}");
}

#[test]
fn flipped_bits_and_missing_files_are_damage() {
    let (disk, mut store) = new_store();
    for index in 1..=300 {
        write(&mut store, batch(entries(0, index..=index)));
    }
    write(&mut store, batch(snapshot(1, 1, 7)));
    let snapshot = sealed::snapshot_name(GroupId(1), Index(7));
    assert_eq!(damage(&disk), None);
    for name in [segment::name(1), segment::name(2), snapshot.clone(), sealed::IDENTITY.to_owned()] {
        let bytes = disk.file_bytes(&name).unwrap();
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap();
        for offset in [0, used / 2, used - 8] {
            let copy = copy_with(&disk, &name, Some);
            assert!(copy.flip(&name, offset as u64, 3));
            assert!(damage(&copy).is_some_and(|why| why.contains(&name)), "{name} at {offset}");
        }
        assert!(damage(&copy_with(&disk, &name, |_| None)).is_some(), "{name} missing");
    }
}

#[test]
fn a_missing_log_or_identity_is_damage() {
    let (disk, mut store) = new_store();
    write(&mut store, batch(entries(0, 1..=1)));
    assert!(
        damage(&copy_with(&disk, sealed::IDENTITY, |_| None)).is_some_and(|why| why.contains("identity"))
    );
    let no_log = copy_with(&disk, &segment::name(1), |_| None);
    assert!(damage(&no_log).is_some_and(|why| why.contains("log")));
}
