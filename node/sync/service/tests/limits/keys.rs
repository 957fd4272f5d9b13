//! Clients that send an idempotency key with every request.

use bytes::Bytes;
use quartet_queue::{NewMessage, Publish, command};
use quartet_replica::disk::MemoryDisk;
use quartet_replica::engine::EngineSettings;
use quartet_replica::store::Space;
use quartet_replica::wire::{Failure, Key};
use quartet_sync::partition;

use crate::member::Member;

const VOLUME_BYTES: u64 = 1 << 30;
const BATCH: u64 = 200;
/// A thousand requests a second, for the ten minutes that a key is remembered.
const KEYS_WANTED: u64 = 600_000;

/// Publishes the messages with these numbers. Their keys are as long as a UUID.
fn publish(member: &mut Member, first: u64) -> Vec<Result<Bytes, Failure>> {
    let command = |number: u64| {
        let messages = vec![NewMessage::default()];
        let publish = Publish { queue: "q".into(), messages, published_at_ms: 0, bytes_max: 256 << 20 };
        let key = Key { name: format!("{number:036}"), digest: [0; 16] };
        (key, partition::command::Kind::Queue(command::Kind::Publish(publish).into()))
    };
    member.execute_keyed((first..first + BATCH).map(command).collect())
}

#[test]
fn only_the_capacity_limits_the_keys_of_a_partition() {
    let mut member = Member::found(MemoryDisk::new(VOLUME_BYTES));
    let first_answers = publish(&mut member, 0);

    let count = (EngineSettings::default().keys_max as u64 + 1).next_multiple_of(BATCH);
    for first in (BATCH..count).step_by(BATCH.try_into().unwrap()) {
        let refusal = publish(&mut member, first).into_iter().find_map(Result::err);
        assert_eq!(refusal, None, "after {first} keys");
    }

    member.restart(1);
    assert_eq!(publish(&mut member, 0), first_answers);

    // Even if no message is consumed.
    let volume = Space { total_bytes: VOLUME_BYTES, usable_bytes: 0, reserve_bytes: 0 };
    let bytes_each = member.state_bytes() / count;
    assert!(
        bytes_each * KEYS_WANTED < volume.state_bytes_max(),
        "{bytes_each} bytes for a key and its message"
    );
}
