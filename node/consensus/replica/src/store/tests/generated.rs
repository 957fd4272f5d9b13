//! Whatever the files contain, reading them does not panic and takes memory in proportion to their size.

use bytes::BytesMut;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::*;
use crate::generated::{self, Damage, bytes, meta, number, position, within};
use crate::store::record::{Body, Place};
use crate::wire::codec::{decode, encode};

fn body() -> impl Strategy<Value = Body> {
    let group = || (0..2_u16).prop_map(GroupId);
    let state = (number(), option::of(generated::member()))
        .prop_map(|(term, vote)| HardState { term: Term(term), vote });
    prop_oneof![
        1 => (group(), state).prop_map(|(group, state)| Body::HardState { group, state }),
        3 => (group(), generated::entries()).prop_map(|(group, entries)| Body::Entries { group, entries }),
        1 => (group(), position()).prop_map(|(group, last)| Body::SnapshotTaken { group, last }),
    ]
}

fn sometimes_damaged(value: &[u8], damage: Option<&Damage>) -> Vec<u8> {
    damage.map_or_else(|| value.to_vec(), |damage| damage.of(value))
}

fn open_within_bounds(disk: &MemoryDisk) -> Opened {
    // The disk itself is in memory, and opening writes two segments.
    within(usize::try_from(32 * SEGMENT).unwrap(), || open(disk).1)
}

proptest! {
    #![proptest_config(generated::config(500))]

    #[test]
    fn a_record_is_read_back_unchanged_or_not_at_all(
        body in body(), sequence in number(), durable in number(), damage in generated::damage(),
    ) {
        let (place, mut framed) = (Place { segment: 1, offset: 0 }, BytesMut::new());
        record::frame(&mut framed, place, sequence, durable, &encode(&body));
        let read = record::read(&framed, place).unwrap();
        prop_assert_eq!((read.sequence, read.durable, decode(read.body.clone())), (sequence, durable, Ok(body)));
        let damaged = damage.of(&framed);
        let again = within(damaged.len(), || record::read(&damaged, place));
        prop_assert!(again.is_none_or(|again| again == read));
    }

    /// The checksums are right, as after a mistake of the writer.
    #[test]
    fn any_records_and_snapshots_open_as_a_log_without_gaps_or_as_damage(
        records in vec((body(), option::weighted(0.1, generated::damage())), 0..6),
        snapshot in option::of((meta(), bytes(), option::weighted(0.3, generated::damage()))),
    ) {
        let (disk, mut store) = new_store();
        for (body, damage) in &records {
            store.append(&sometimes_damaged(&encode(body), damage.as_ref())).unwrap();
        }
        store.sync().unwrap();
        if let Some((meta, data, damage)) = snapshot {
            let name = sealed::snapshot_name(GroupId(0), meta.last.index);
            let content = sometimes_damaged(&encode(&(GroupId(0), (meta, data))), damage.as_ref());
            sealed::SealedWriter::begin(&disk, &name, &content, 0).unwrap().finish(&disk).unwrap();
        }
        for OpenedGroup { recovered, .. } in open_within_bounds(&disk).groups.values() {
            let indexes = recovered.entries.iter().map(|entry| entry.index.0);
            prop_assert!(indexes.zip(recovered.snapshot.last.index.0 + 1..).all(|(index, next)| index == next));
        }
    }

    #[test]
    fn a_damaged_file_never_opens_with_other_data(file in any::<prop::sample::Index>(), damage in generated::damage()) {
        let (disk, mut store) = new_store();
        for record in [entries(0, 1..=40), snapshot(0, 1, 20), entries(0, 41..=80), entries(0, 81..=130)] {
            write(&mut store, batch(record));
        }
        let name = file.get(&disk.list().unwrap()).clone();
        let opened = open_within_bounds(&copy_with(&disk, &name, |bytes| Some(damage.of(&bytes))));
        if let Some(read) = opened.groups.get(&GroupId(0)) {
            let written = open(&disk).1.groups.remove(&GroupId(0)).unwrap();
            // Damage at the end of the log looks like an interrupted write.
            prop_assert!(written.recovered.entries.starts_with(&read.recovered.entries));
            prop_assert_eq!((&read.snapshot, &read.recovered.snapshot), (&written.snapshot, &written.recovered.snapshot));
        }
    }
}
