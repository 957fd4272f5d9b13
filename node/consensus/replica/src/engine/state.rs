//! Takes and installs snapshots of a group.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field,
};
use prost::{DecodeError, Message};
use quartet_raft::{Index, Input, SnapshotMeta};

use super::group::Group;
use super::once::{Once, OnceWire};
use super::outbox::Outbox;
use super::packs::files_of;
use crate::blobs::Pack;
use crate::blobs::pack::PackFile;
use crate::store::Record;
use crate::{CorruptSnapshot, Pieces, StateMachine};

/// Maximum size of the entries kept before a snapshot for slightly slower followers. They are in memory.
const KEPT_BYTES_MAX: usize = 2 << 20;

/// What an entry of the log takes in memory besides its command.
const ENTRY_MEMORY_BYTES: u64 = 256;
/// A group with a small state takes a snapshot after this many entries, however small they are.
pub(super) const SNAPSHOT_AFTER_ENTRIES: u64 = 8192;

/// A skipped snapshot is tried again after this many ticks, or when the state has become smaller.
const SKIPPED_TICKS: u32 = 200;

/// The sizes of a snapshot.
#[derive(Clone, Copy)]
pub(super) struct Saved {
    pub(super) snapshot_bytes: u64,
    /// The [`crate::Size`] of its state.
    pub(super) state_bytes: u64,
}

pub(super) struct OwnSnapshot {
    meta: SnapshotMeta,
    saved: Saved,
    old_packs: Vec<Arc<PackFile>>,
    new_packs: Vec<Pack>,
}

/// A snapshot for which the volume had no room.
pub(super) struct Skipped {
    state_bytes: u64,
    ticks: u32,
}

/// The replicated state of a group.
pub(super) struct State<S> {
    pub(super) once: Once,
    pub(super) machine: S,
}

impl<S: StateMachine> State<S> {
    /// `empty`: a new state machine, which is restored from the snapshot.
    pub(super) fn decode(data: Pieces, mut empty: S) -> Result<Self, CorruptSnapshot> {
        let (once, machine) = split(data)?;
        let once = Once::decode(once)?;
        empty.restore(machine)?;
        Ok(Self { once, machine: empty })
    }

    pub(super) fn encode(&self) -> Pieces {
        join(&self.once.encode(), self.machine.snapshot())
    }

    pub(super) fn bytes(&self) -> u64 {
        self.machine.size().bytes() + self.once.key_bytes()
    }
}

impl<S: StateMachine> Group<S> {
    pub(super) fn encode_state(&self) -> Pieces {
        join(&self.once.encode(), self.machine.snapshot())
    }

    /// Writes a snapshot with the next batch if the log or the state calls for one. `wanted`: the caller has its own reason.
    pub(super) fn take_snapshot_if_due(&mut self, wanted: bool, out: &mut Outbox) {
        let after_bytes = self.settings.snapshot_after_bytes;
        let state_bytes = self.size().bytes();
        // A large state is written again only when the log has grown in proportion, or when that frees half of its space.
        let is_due = wanted
            || self.log_bytes > after_bytes.max(self.saved.snapshot_bytes * self.settings.log_percent / 100)
            || self.saved.state_bytes > 2 * state_bytes + after_bytes / 16
            || self.has_too_many_entries()
            || self.blobs_need_snapshot();
        let has_new_entries = self.snapshot_submitted < self.applied;
        if !is_due || !has_new_entries || self.snapshot_pending.is_some() || self.skipped.is_some() {
            return;
        }
        let Some(meta) = self.raft.meta_at(self.applied) else {
            return;
        };

        self.log_bytes = 0;
        self.snapshot_submitted = meta.last.index;
        let data = self.encode_state();
        let saved = Saved { snapshot_bytes: data.len() as u64, state_bytes };
        let old_packs = files_of(&self.machine);
        let (new_packs, packs) = self.new_packs();

        self.snapshot_pending = Some(OwnSnapshot { meta: meta.clone(), saved, old_packs, new_packs });
        out.records.push(Record::OwnSnapshot { group: self.id, meta, data, packs });
    }

    /// The log is also in memory, where small entries, such as renewals of leases, take ten times their size on disk.
    fn has_too_many_entries(&self) -> bool {
        let entries = self.applied.0.saturating_sub(self.snapshot_submitted.0);
        entries > SNAPSHOT_AFTER_ENTRIES
            && entries * ENTRY_MEMORY_BYTES > self.memory_size().bytes().max(self.saved.snapshot_bytes)
    }

    /// Whether a snapshot costs so little that it is worth taking to free a single segment of the log.
    pub(super) fn is_small(&self) -> bool {
        self.memory_size().bytes().max(self.saved.snapshot_bytes) <= self.settings.snapshot_after_bytes / 8
    }

    /// The volume had no room for this member's own snapshot at `last`. The log still has all its entries.
    pub(super) fn skip_snapshot(&mut self, last: Index) {
        if let Some(own) = self.snapshot_pending.take_if(|own| own.meta.last.index == last) {
            self.skipped = Some(Skipped { state_bytes: own.saved.state_bytes, ticks: SKIPPED_TICKS });
        }
    }

    pub(super) fn retry_skipped_snapshot(&mut self, out: &mut Outbox) {
        let state_bytes = self.size().bytes();
        let Some(skipped) = &mut self.skipped else { return };
        skipped.ticks -= 1;
        if skipped.ticks == 0 || state_bytes < skipped.state_bytes / 8 * 7 {
            self.skipped = None;
            self.take_snapshot_if_due(true, out);
        }
    }

    /// A snapshot that ends at `last` is on disk. If this member's own pending snapshot is not newer, removes the log
    /// up to it. `share_bytes`: this group's equal share of the member's capacity, which limits the entries it keeps.
    pub(super) fn compact(&mut self, now: Duration, last: Index, share_bytes: usize, out: &mut Outbox) {
        let own = self.snapshot_pending.take_if(|own| own.meta.last.index <= last);
        let Some(OwnSnapshot { meta, saved, mut old_packs, new_packs }) = own else { return };
        let index = meta.last.index;

        // If the indexes differ, a received snapshot has replaced this one, perhaps before its packs were written.
        if index == last {
            if let Some(blobs) = self.machine.blobs_mut() {
                blobs.written(&new_packs);
            }
            old_packs.extend(new_packs.into_iter().map(|pack| pack.file));
            self.packs.saved(old_packs);
        }

        if self.raft.snapshot().last.index >= index {
            return;
        }
        self.saved = saved;
        let keep = self.raft.count_within(index, KEPT_BYTES_MAX.min(share_bytes / 8));
        let keep = keep.min(self.settings.keep_entries).max(self.kept_for_followers(index, share_bytes / 2));
        // Refused only if a newer snapshot was received from the leader meanwhile.
        let _ = self.step(now, Input::Compact { meta, keep }, out);
    }

    /// Replaces the state with that of a received snapshot.
    pub(super) fn install(&mut self, meta: &SnapshotMeta, snapshot_bytes: u64, state: State<S>) {
        self.saved = Saved { snapshot_bytes, state_bytes: state.bytes() };
        self.once = state.once;
        self.machine = state.machine;
        self.applied = meta.last.index;
        self.applied_time = meta.time;
        self.log_bytes = 0;
    }
}

// A snapshot is a protobuf message with these two fields. It is encoded here because the second may be too large for
// one buffer.
const ONCE: u32 = 1;
const MACHINE: u32 = 2;

pub(super) fn join(once: &OnceWire, machine: Pieces) -> Pieces {
    let mut state = Pieces::default();
    let mut field = |tag, content: Pieces| {
        let mut head = BytesMut::new();
        encode_key(tag, WireType::LengthDelimited, &mut head);
        encode_varint(content.len() as u64, &mut head);
        state.push(head.freeze());
        state.extend(content);
    };
    field(ONCE, Pieces::encoded(once));
    // Protobuf omits empty fields.
    if !machine.is_empty() {
        field(MACHINE, machine);
    }
    state
}

fn split(mut state: Pieces) -> Result<(OnceWire, Pieces), CorruptSnapshot> {
    let corrupt = |error: DecodeError| CorruptSnapshot(format!("group: {error}"));
    let mut once = OnceWire::default();
    let mut machine = Pieces::default();

    while state.has_remaining() {
        let (tag, wire_type) = decode_key(&mut state).map_err(corrupt)?;
        if wire_type != WireType::LengthDelimited || ![ONCE, MACHINE].contains(&tag) {
            skip_field(wire_type, tag, &mut state, DecodeContext::default()).map_err(corrupt)?;
            continue;
        }

        let len = usize::try_from(decode_varint(&mut state).map_err(corrupt)?).unwrap_or(usize::MAX);
        if len > state.len() {
            return Err(CorruptSnapshot("group: the snapshot is incomplete".into()));
        }
        let content = state.split_to(len);
        if tag == ONCE { once.merge(content).map_err(corrupt)? } else { machine = content }
    }
    Ok((once, machine))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use quartet_raft::LogTime;

    use super::*;
    use crate::engine::envelope::{CommandId, Envelope};
    use crate::generated::{self, bytes, damage, member, number, within};
    use crate::wire::Key;
    use crate::{Answer, At};

    /// Sessions and keys, some of them with answers.
    fn once() -> impl Strategy<Value = Once> {
        let request = (0..4_u32, number(), proptest::option::of(".{1,8}"), proptest::option::of(bytes()));
        (member(), vec(request, 0..6)).prop_map(|(member, requests)| {
            let mut once = Once::default();
            once.keep_members(&[member].into());
            for (index, (slot, sequence, name, answer)) in (1..).zip(requests) {
                let (at, key) = (
                    At { index: Index(index), time: LogTime(index) },
                    name.map(|name| Key { name, digest: [1; 16] }),
                );
                let command_id = CommandId { member, boots: 1, slot, sequence };
                once.begin(at, &Envelope { command_id, key, command: Bytes::new() }, 10);
                if let Some(body) = answer {
                    once.settle(at, at.index, &Answer { body, decided: true }, 1000);
                }
            }
            once
        })
    }

    fn read(snapshot: &[u8], cut: usize) -> Result<(Once, Pieces), CorruptSnapshot> {
        let mut pieces = Pieces::default();
        snapshot.chunks(cut).for_each(|piece| pieces.push(Bytes::copy_from_slice(piece)));
        split(pieces).and_then(|(once, machine)| Ok((Once::decode(once)?, machine)))
    }

    proptest! {
        #![proptest_config(generated::config(1000))]

        #[test]
        fn a_snapshot_is_read_back_and_a_damaged_one_takes_little_memory(
            once in once(), machine in bytes(), cut in 8..100_usize, damage in damage(),
        ) {
            let snapshot = join(&once.encode(), machine.clone().into()).joined();
            let (restored, rest) = read(&snapshot, cut).unwrap();
            prop_assert_eq!((restored.encode(), restored.key_bytes()), (once.encode(), once.key_bytes()));
            prop_assert_eq!(rest.joined(), machine);
            let damaged = damage.of(&snapshot);
            within(8192 + 64 * damaged.len(), || drop(read(&damaged, cut)));
        }
    }

    /// The same message, encoded by prost.
    #[derive(Clone, PartialEq, Message)]
    struct Whole {
        #[prost(message, optional, tag = "1")]
        once: Option<OnceWire>,
        #[prost(bytes = "bytes", tag = "2")]
        machine: Bytes,
    }

    #[test]
    fn a_snapshot_in_pieces_has_the_same_bytes_as_a_protobuf_message() {
        for machine_bytes in [0, 1, 5_000_000] {
            let machine = Bytes::from(vec![7; machine_bytes]);
            let once = Once::default().encode();
            let whole = Whole { once: Some(once.clone()), machine: machine.clone() }.encode_to_vec();
            assert_eq!(join(&once, machine.clone().into()).joined(), whole);
            let (read, rest) = split(whole.clone().into()).unwrap();
            assert_eq!((read, rest.joined()), (once, machine));
            assert!(split(whole[..whole.len() - 1].to_vec().into()).is_err());
        }
    }
}
