//! Generated values and damaged encodings, for the tests of everything that reads bytes.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use bytes::Bytes;
use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;
use proptest::sample;
use proptest::test_runner::{Config, RngSeed};
use quartet_raft::{Configuration, Entry, Index, LogTime, MemberId, Payload, Position, SnapshotMeta, Term};

/// A fixed seed, or many more cases with a random one in the long tier.
pub(crate) fn config(cases: u32) -> Config {
    let config = Config { cases, failure_persistence: None, ..Config::default() };
    quartet_test_support::sized(
        Config { rng_seed: RngSeed::Fixed(1), ..config.clone() },
        Config { cases: cases * 25, ..config },
    )
}

/// Runs `read`, and checks that it never holds more than `bytes_max` of memory.
pub(crate) fn within<T>(bytes_max: usize, read: impl FnOnce() -> T) -> T {
    let mut result = None;
    // The counter does not survive a panic.
    let used = allocation_counter::measure(|| result = Some(catch_unwind(AssertUnwindSafe(read)))).bytes_max;
    assert!(used <= bytes_max as u64, "{used} bytes were allocated, more than {bytes_max}");
    result.unwrap().unwrap_or_else(|panic| resume_unwind(panic))
}

/// Mostly small, so that numbers are equal or follow each other.
pub(crate) fn number() -> impl Strategy<Value = u64> {
    prop_oneof![8 => 0..6_u64, 1 => u64::MAX - 2..=u64::MAX, 1 => any::<u64>()]
}

pub(crate) fn bytes() -> impl Strategy<Value = Bytes> {
    vec(any::<u8>(), 0..64).prop_map(Bytes::from)
}

pub(crate) fn member() -> impl Strategy<Value = MemberId> {
    any::<(u16, u128)>().prop_map(|(ordinal, incarnation)| MemberId { ordinal, incarnation })
}

pub(crate) fn position() -> impl Strategy<Value = Position> {
    (number(), number()).prop_map(|(term, index)| Position { term: Term(term), index: Index(index) })
}

fn configuration() -> impl Strategy<Value = Configuration> {
    let members = || btree_set(member(), 0..3);
    (members(), members(), members(), btree_map(member(), ".{0,8}", 0..3)).prop_map(
        |(voters, outgoing, learners, addresses)| Configuration { voters, outgoing, learners, addresses },
    )
}

pub(crate) fn meta() -> impl Strategy<Value = SnapshotMeta> {
    (position(), number(), configuration(), number()).prop_map(|(last, time, configuration, index)| {
        SnapshotMeta { last, time: LogTime(time), configuration, configuration_index: Index(index) }
    })
}

/// Entries with consecutive indexes.
pub(crate) fn entries() -> impl Strategy<Value = Vec<Entry>> {
    let payload = prop_oneof![
        2 => Just(Payload::Empty),
        4 => bytes().prop_map(Payload::Command),
        1 => configuration().prop_map(Payload::Configuration),
    ];
    (position(), number(), vec(payload, 0..4)).prop_map(|(Position { term, index }, time, payloads)| {
        let entry = |(payload, later)| Entry {
            term,
            index: Index(index.0.wrapping_add(later)),
            time: LogTime(time),
            payload,
        };
        payloads.into_iter().zip(0..).map(entry).collect()
    })
}

/// Changes of an encoding. Each replaces some bytes by others.
#[derive(Clone, Debug)]
pub(crate) struct Damage(Vec<(sample::Index, usize, Vec<u8>)>);

pub(crate) fn damage() -> impl Strategy<Value = Damage> {
    let change = prop_oneof![
        any::<u8>().prop_map(|byte| (1, vec![byte])),
        // The largest lengths and counts, as fixed numbers and as varints.
        (1..10_usize).prop_map(|count| (count, vec![0xff; count])),
        (0..9_usize).prop_map(|count| (1, [vec![0xff; count], vec![0x7f]].concat())),
        (0..8_usize, vec(any::<u8>(), 0..32)),
        Just((usize::MAX, Vec::new())),
    ];
    let placed = (any::<sample::Index>(), change).prop_map(|(at, (removed, added))| (at, removed, added));
    vec(placed, 1..4).prop_map(Damage)
}

impl Damage {
    pub(crate) fn of(&self, bytes: &[u8]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        for (at, removed, added) in &self.0 {
            let at = at.index(bytes.len() + 1);
            bytes.splice(at..at.saturating_add(*removed).min(bytes.len()), added.iter().copied());
        }
        bytes
    }
}
