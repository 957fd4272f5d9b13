//! The topology's copy of the records of slots.

use super::*;
use crate::level::SLOTS_LEVEL;
use crate::slots::{Entry, RECORDS_MAX, Record, key};

fn entry(key: &str, serial: u64, origin: &str) -> Entry {
    Entry { key: key.into(), record: Record { serial, origin: origin.into(), ..Record::default() } }
}

fn write(fixture: &mut Fixture, entry: Entry) -> bool {
    fixture.command(Kind::Slot(entry)) == Outcome::Done(true)
}

fn read(topology: &Topology, keys: &str) -> Option<Vec<Entry>> {
    let answer = topology.query(LogTime(0), format!("slots {keys}").as_bytes());
    Overview::decode(answer).unwrap().slots.map(|entries| entries.all)
}

#[test]
fn a_key_is_the_hash_that_released_routers_get_from_postgres() {
    assert_eq!(key(1, "app", "orders"), "be9afa92dd84a3eea9751b12c89b4d48");
}

#[test]
fn records_are_kept_from_their_level_on_and_only_a_newer_one_replaces_them() {
    let mut fixture = Fixture::default();
    fixture.command(Kind::Level(SLOTS_LEVEL - 1));
    assert!(!write(&mut fixture, entry("a", 2, "first")));
    assert_eq!(read(&fixture.topology, "a"), None);

    fixture.command(Kind::Level(SLOTS_LEVEL));
    for (serial, origin, is_accepted) in
        [(2, "first", true), (2, "first", true), (2, "rival", false), (1, "late", false), (3, "next", true)]
    {
        assert_eq!(write(&mut fixture, entry("a", serial, origin)), is_accepted, "{origin}");
    }
    assert!(write(&mut fixture, entry("b", 1, "other")));
    assert!(!write(&mut fixture, entry("c", 1, &"x".repeat(101))));

    let mut restored = Topology::default();
    restored.restore(fixture.topology.snapshot()).unwrap();
    assert_eq!(read(&restored, "a c"), Some(vec![entry("a", 3, "next")]));
}

#[test]
fn the_records_of_dropped_slots_are_forgotten_first() {
    let mut fixture = Fixture::default();
    fixture.command(Kind::Level(SLOTS_LEVEL));
    write(&mut fixture, entry("exists", 1, "first"));
    for number in 0..RECORDS_MAX {
        write(&mut fixture, entry(&number.to_string(), 2, ""));
    }

    let all = read(&fixture.topology, "").unwrap();
    assert_eq!(all.len(), RECORDS_MAX);
    assert_eq!(all[..2], [entry("exists", 1, "first"), entry("1", 2, "")]);
}
