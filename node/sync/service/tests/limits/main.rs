//! A member at the limits of its volume: the real engine, store and partitions on a simulated disk, with generated
//! backlogs.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test may panic")]

mod crashes;
mod keys;
mod member;

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use quartet_replica::disk::{Disk, MemoryDisk};
use quartet_replica::engine::EngineSettings;
use quartet_replica::store::StoreSettings;

use member::{Member, PARTITIONS};

const VOLUME_BYTES: u64 = 32 << 20;
/// The current and the next segment of the log, and snapshots that are too small to be worth writing again.
const EMPTY_BYTES_MAX: u64 = (2 << 20) + PARTITIONS as u64 * (520 << 10);

/// A member, and the messages that it has acknowledged, by partition and ID.
struct Backlog {
    member: Member,
    published: BTreeMap<(u16, u64), Bytes>,
}

/// Publishes batches to these partitions in turn.
#[derive(Clone, Debug)]
struct Fill {
    partitions: Vec<u16>,
    message_bytes: usize,
}

#[derive(Clone, Debug)]
enum Step {
    /// Writes until the member refuses.
    Fill(Fill),
    /// Consumes and acknowledges this many batches.
    Consume {
        partition: u16,
        batches: usize,
    },
    PowerLoss {
        seed: u64,
    },
}

fn fill() -> impl Strategy<Value = Fill> {
    let message_bytes = prop_oneof![500..2000_usize, 2000..100_000_usize, Just(1 << 20)];
    (vec(0..PARTITIONS, 1..6), message_bytes)
        .prop_map(|(partitions, message_bytes)| Fill { partitions, message_bytes })
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        fill().prop_map(Step::Fill),
        (0..PARTITIONS, 1..50_usize).prop_map(|(partition, batches)| Step::Consume { partition, batches }),
        any::<u64>().prop_map(|seed| Step::PowerLoss { seed }),
    ]
}

impl Backlog {
    fn on(volume_bytes: u64) -> Self {
        Self { member: Member::found(MemoryDisk::new(volume_bytes)), published: BTreeMap::new() }
    }

    /// False if the member has no room.
    fn publish(&mut self, partition: u16, message_bytes: usize) -> bool {
        let body = Bytes::from(vec![self.published.len().to_le_bytes()[0]; message_bytes]);
        let Some(ids) = self.member.publish(partition, &body, ((256 << 10) / message_bytes).clamp(1, 100))
        else {
            return false;
        };
        self.published.extend(ids.into_iter().map(|id| ((partition, id), body.clone())));
        true
    }

    fn fill(&mut self, fill: &Fill) {
        let mut partitions = fill.partitions.iter().cycle();
        while self.publish(*partitions.next().unwrap(), fill.message_bytes) {}
        for partition in 0..PARTITIONS {
            assert!(self.member.lock(partition), "a lock of partition {partition} was refused");
        }
    }

    /// False if the partition has no messages.
    fn consume(&mut self, partition: u16) -> bool {
        let messages = self.member.consume(partition);
        for message in &messages {
            assert_eq!(self.published.remove(&(partition, message.id)), Some(message.body.clone()));
        }
        !messages.is_empty()
    }

    /// Drains all partitions in turn, and checks that the volume is as good as new.
    fn drain(&mut self) {
        while (0..PARTITIONS).filter(|partition| self.consume(*partition)).count() > 0 {}
        assert_eq!(self.published.len(), 0, "messages are lost");
        self.member.rest();
        assert!(self.used_bytes() <= EMPTY_BYTES_MAX, "{} bytes are still used", self.used_bytes());
        assert!(self.publish(0, 1 << 20));
    }

    fn used_bytes(&self) -> u64 {
        self.member.disk.total_bytes().unwrap() - self.member.disk.free_bytes().unwrap()
    }
}

#[test]
fn the_memory_limits_the_number_of_messages_and_not_their_bodies() {
    const STATE_BYTES: u64 = 1 << 20;
    let store = StoreSettings::for_volume(VOLUME_BYTES);
    let engine = EngineSettings { state_bytes_max: STATE_BYTES, ..EngineSettings::default() };
    let member = Member::found_with(MemoryDisk::new(VOLUME_BYTES), (store, engine));
    let mut backlog = Backlog { member, published: BTreeMap::new() };
    backlog.fill(&Fill { partitions: vec![0], message_bytes: 500 });
    let messages = backlog.published.len() as u64;
    assert!((2 * STATE_BYTES / 500..STATE_BYTES / 160).contains(&messages), "{messages} were accepted");
    while backlog.consume(0) {}
    assert_eq!(backlog.published.len(), 0, "messages are lost");
}

/// A fixed seed, or many more cases with a random one in the long tier.
fn config(cases: u32) -> Config {
    let config = Config { cases, failure_persistence: None, max_shrink_iters: 50, ..Config::default() };
    quartet_test_support::sized(
        Config { rng_seed: RngSeed::Fixed(1), ..config.clone() },
        Config { cases: cases * 10, ..config },
    )
}

proptest! {
    #![proptest_config(config(6))]

    #[test]
    fn a_backlog_is_refused_in_time_and_nothing_is_lost(first in fill(), steps in vec(step(), 2..8)) {
        let mut backlog = Backlog::on(VOLUME_BYTES);
        backlog.fill(&first);
        let bytes: usize = backlog.published.values().map(Bytes::len).sum();
        prop_assert!(bytes as u64 > VOLUME_BYTES / 7, "only {bytes} bytes were accepted");
        for step in steps {
            match step {
                Step::Fill(fill) => backlog.fill(&fill),
                Step::Consume { partition, batches } => _ = (0..batches).all(|_| backlog.consume(partition)),
                Step::PowerLoss { seed } => backlog.member.restart(seed),
            }
        }
        backlog.drain();
    }

    /// As after a version that did not refuse in time.
    #[test]
    fn a_volume_without_room_for_a_snapshot_starts_and_can_be_drained(fill in fill(), seed: u64) {
        let mut backlog = Backlog::on(2 * VOLUME_BYTES);
        backlog.fill(&fill);
        backlog.member.restart(seed);
        // The reserve, below which locks are refused too, and a segment that the start may begin.
        backlog.member.disk.set_capacity(backlog.used_bytes() + (11 << 19));
        backlog.member.restart(seed);
        prop_assert!(!backlog.publish(0, 1 << 10));
        prop_assert!(backlog.member.lock(0));
        backlog.drain();
    }
}
