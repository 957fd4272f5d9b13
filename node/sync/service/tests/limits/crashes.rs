//! Faults of the disk while bodies are written to packs, read, moved and removed.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use fastrand::Rng;
use quartet_queue::{Ack, Consume, Delivery, Message, Nack, NewMessage, Publish, answer, command};
use quartet_replica::disk::{Disk, MemoryDisk};
use quartet_replica::engine::EngineSettings;
use quartet_replica::store::{Store, StoreSettings};

use super::member::Member;

const VISIBILITY_MS: u64 = 2000;
/// This size gives packs of 2 KiB.
const SNAPSHOT_AFTER_BYTES: u64 = 8 << 10;

struct Run {
    member: Member,
    random: Rng,
    /// Bodies with their attributes that must be in the queue.
    certain: BTreeSet<Bytes>,
    /// Those whose publish or acknowledgment has no answer.
    possible: BTreeSet<Bytes>,
    packs_seen: BTreeSet<String>,
}

impl Run {
    fn new(seed: u64) -> Self {
        let segment_bytes = StoreSettings::SEGMENT_BYTES_MIN;
        let store = StoreSettings { segment_bytes, segments_kept: 4, reserve_bytes: 0 };
        let engine =
            EngineSettings { snapshot_after_bytes: SNAPSHOT_AFTER_BYTES, ..EngineSettings::default() };
        let member = Member::found_with(MemoryDisk::new(1 << 30), (store, engine));
        let (certain, possible, packs_seen) = Default::default();
        Self { member, random: Rng::with_seed(seed), certain, possible, packs_seen }
    }

    /// None if the disk has failed.
    fn publish(&mut self) -> Option<()> {
        let message = |_| {
            let bytes = self.random.u32(8..600);
            let body = (0..bytes).map(|_| self.random.u8(..)).collect();
            NewMessage { body, attribute_bytes: bytes % 7, ..NewMessage::default() }
        };
        let messages: Vec<_> = (0..6).map(message).collect();
        self.possible = messages.iter().map(|message| message.body.clone()).collect();
        let publish = Publish { queue: "q".into(), messages, published_at_ms: 0, bytes_max: u64::MAX };
        self.member.queue(0, command::Kind::Publish(publish)).ok()?;
        self.certain.append(&mut self.possible);
        Some(())
    }

    /// Acknowledges most messages. The others stay in their packs for a while. Returns the number of messages.
    fn consume(&mut self, kept_one_in: u8) -> Option<usize> {
        let visibility_timeout_ms = VISIBILITY_MS;
        let consume = Consume { queue: "q".into(), max: 10, visibility_timeout_ms, ..Consume::default() };
        let answer::Kind::Delivered(delivered) =
            self.member.queue(0, command::Kind::Consume(consume)).ok()?
        else {
            panic!("no delivery");
        };
        let (mut done, mut kept) = (BTreeMap::new(), Vec::new());
        for Message { id, receipt, body, attributes, .. } in &delivered.messages {
            let (whole, delivery) =
                (Bytes::from([&body[..], attributes].concat()), Delivery { id: *id, receipt: *receipt });
            assert!(
                self.certain.contains(&whole) || self.possible.remove(&whole),
                "message {id} is changed or back"
            );
            assert_eq!(attributes.len(), whole.len() % 7);
            if kept_one_in > 0 && self.random.u8(..kept_one_in) == 0 {
                kept.push(delivery);
            } else {
                done.insert(whole, delivery);
            }
        }
        self.certain.retain(|body| !done.contains_key(body));
        self.possible.extend(done.keys().cloned());
        let ack = Ack { queue: "q".into(), deliveries: done.values().copied().collect() };
        self.member.queue(0, command::Kind::Ack(ack)).ok()?;
        self.possible.retain(|body| !done.contains_key(body));
        let nack = Nack { queue: "q".into(), deliveries: kept, delay_ms: VISIBILITY_MS };
        self.member.queue(0, command::Kind::Nack(nack)).ok()?;
        Some(delivered.messages.len())
    }

    fn work(&mut self) -> Option<()> {
        for step in 0..24 {
            let publishes = self.random.u8(..24) >= step;
            if publishes {
                self.publish()?;
            } else {
                self.consume(5)?;
            }
            self.packs_seen.extend(self.packs());
        }
        Some(())
    }

    fn packs(&self) -> Vec<String> {
        self.member.disk.list().unwrap().into_iter().filter(|name| name.starts_with("pack-")).collect()
    }
}

#[test]
fn no_message_is_lost_or_changed_whenever_the_power_fails() {
    let seeds = quartet_test_support::sized(1, 10);
    for seed in 0..seeds {
        for operations in 0.. {
            let mut run = Run::new(seed);
            run.member.may_fail = true;
            run.member.disk.stop_after(operations);
            let is_complete = run.work().is_some();
            if is_complete {
                let (seen, left) = (run.packs_seen.len(), run.packs().len());
                assert!(seen > left && seen > 3, "seed {seed}: {seen} packs were written, {left} are left");
            }
            run.member.restart(seed << 32 | operations);
            run.member.rest();
            while run.consume(0).unwrap() > 0 {}
            assert_eq!(run.certain.len(), 0, "seed {seed}: messages are lost after {operations} operations");
            if is_complete {
                break;
            }
        }
    }
}

#[test]
fn a_damaged_body_is_never_delivered() {
    for seed in 0..20 {
        let mut run = Run::new(seed);
        (0..10).try_for_each(|_| run.publish()).unwrap();
        run.member.rest();
        let (disk, pack) = (run.member.disk.clone(), run.packs().remove(0));
        // After the header of the file, which is read only at the start.
        let offset = run.random.u64(20..disk.file_bytes(&pack).unwrap().len() as u64);
        assert!(disk.flip(&pack, offset, run.random.u8(..)));
        run.member.may_fail = true;
        while let Some(messages) = run.consume(0) {
            assert!(messages > 0, "seed {seed}: the damage was not found");
        }
        let (_, opened) = Store::open(disk, StoreSettings::for_volume(1 << 30)).unwrap();
        assert!(opened.damage.is_some_and(|damage| damage.contains(&pack)));
    }
}
