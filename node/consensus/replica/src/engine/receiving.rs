//! Receives snapshots in chunks, and installs them. Their packs are written as they arrive.

use std::time::Duration;

use bytes::Bytes;
use quartet_raft::{Body, Input, MemberId, Message, Position, SnapshotMeta, Term};

use super::group::Group;
use super::outbox::{Install, Outbox};
use super::packs::files_of;
use super::state::State;
use super::stream::Sink;
use super::transfer::TransferProgress;
use crate::blobs::{Blobs, Pack, pack};
use crate::state_machine::{CorruptSnapshot, StateMachine};
use crate::store::{Record, Space};
use crate::wire::PeerMessage;

/// A refused snapshot is ignored for this long.
const REFUSED_TICKS: u32 = 1200;
/// A refused snapshot is ignored for this long if the cause may pass soon.
const PASSING_REFUSAL_TICKS: u32 = 100;
/// Maximum size of a received snapshot, without its packs.
const SNAPSHOT_BYTES_MAX: u64 = 4 << 30;

pub(super) struct Incoming {
    from: MemberId,
    term: Term,
    meta: SnapshotMeta,
    total: u64,
    data: Sink,
    /// The packs that have arrived.
    packs: Vec<Pack>,
    /// The snapshot is complete and is being written to disk.
    writing: bool,
    /// A chunk was acknowledged since the last tick.
    answered: bool,
}

/// A received snapshot that cannot be restored, because it is damaged, from another version or too large. It is not
/// written to disk, where it would replace this member's own state.
pub(super) struct RefusedSnapshot {
    pub(super) last: Position,
    pub(super) why: Refusal,
    /// Ticks until the snapshot is accepted again.
    ticks: u32,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("the volume has no room for its {0} bytes")]
    NoRoom(u64),
    #[error("{0}")]
    DamagedPack(String),
    #[error("it is too large")]
    TooLarge,
    #[error(transparent)]
    Corrupt(#[from] CorruptSnapshot),
}

/// A received chunk.
pub(super) struct Chunk {
    pub(super) term: Term,
    pub(super) meta: SnapshotMeta,
    pub(super) total: u64,
    pub(super) offset: u64,
    pub(super) data: Bytes,
}

impl<S: StateMachine> Group<S> {
    /// Passes a message to the Raft core. While a received snapshot is being written, entries are removed from Appends.
    /// The core does not know the snapshot yet and would append them before it, but on disk they would come after it.
    /// Entries that follow the snapshot would then leave a gap on disk.
    pub(super) fn receive(&mut self, now: Duration, from: MemberId, mut message: Message, out: &mut Outbox) {
        if let Body::Append { entries, .. } = &mut message.body
            && self.snapshot_submitted > self.raft.committed()
        {
            entries.clear();
        }
        // Never refused.
        let _ = self.step(now, Input::Receive { from, message }, out);
    }

    pub(super) fn tick_receiving(&mut self) {
        if let Some(refused) = &mut self.refused {
            refused.ticks -= 1;
            self.refused.take_if(|refused| refused.ticks == 0);
        }
        if let Some(incoming) = &mut self.incoming {
            incoming.answered = false;
        }
        // A snapshot is no longer needed if the log has caught up without it.
        let committed = self.raft.committed();
        self.incoming.take_if(|incoming| incoming.meta.last.index <= committed);
    }

    /// The space that the snapshot being received still needs.
    pub(super) fn incoming_bytes(&self) -> u64 {
        self.incoming.as_ref().and_then(Incoming::needed_bytes).unwrap_or(0)
    }

    pub(super) fn incoming_progress(&self) -> Option<TransferProgress> {
        let incoming = self.incoming.as_ref()?;
        Some(TransferProgress {
            group: self.id,
            peer: incoming.from,
            is_outgoing: false,
            done_bytes: if incoming.writing { incoming.total } else { incoming.data.received() },
            total_bytes: incoming.total,
        })
    }

    /// `space`: what the snapshots of other groups leave. `make` creates an empty state machine.
    pub(super) fn receive_chunk(
        &mut self,
        from: MemberId,
        chunk: Chunk,
        space: Option<Space>,
        make: impl FnOnce() -> S,
        out: &mut Outbox,
    ) {
        let group = self.id;
        let term = chunk.term;
        let index = chunk.meta.last.index;
        let acknowledge = |received_bytes, installed| {
            (from, PeerMessage::SnapshotAck { group, term, index, received_bytes, installed })
        };

        if index <= self.raft.committed() {
            out.send.push(acknowledge(chunk.total, true));
            return;
        }
        if !self.accepts(from, &chunk) {
            return;
        }
        let Some(incoming) = self.incoming.as_mut() else { return };
        // Version 0.3 takes each repeated acknowledgment for a gap. Its resends would be duplicates again, to the end.
        if std::mem::replace(&mut incoming.answered, true) && chunk.offset < incoming.data.received() {
            return;
        }

        let mut packs = Vec::new();
        if chunk.offset == incoming.data.received() {
            // Keys only increase. So an older blob that the snapshot needs is still in this member's state.
            packs = incoming.data.push(chunk.data, self.machine.blobs().and_then(Blobs::last_key));
        }

        let arrived: u64 = packs.iter().map(|pack| pack.len() as u64).sum();
        if let Some((space, needed)) = space.zip(incoming.needed_bytes())
            && !space.fits(needed + arrived, self.saved.snapshot_bytes)
        {
            return self.refuse(chunk.meta.last, Refusal::NoRoom(chunk.total));
        }
        if incoming.data.buffered() > SNAPSHOT_BYTES_MAX {
            return self.refuse(chunk.meta.last, Refusal::TooLarge);
        }

        for pack in packs {
            match pack::parse(&pack) {
                Ok(slots) => incoming.packs.push(self.packs.write(slots, pack.into(), out)),
                Err(why) => return self.refuse(chunk.meta.last, Refusal::DamagedPack(why)),
            }
        }

        let received = incoming.data.received();
        if received < incoming.total {
            // The sender must not be faster than the disk.
            let send = if incoming.packs.is_empty() { &mut out.send } else { &mut out.send_durable };
            send.push(acknowledge(received, false));
            return;
        }

        incoming.writing = true;
        // The snapshot is not written if a newer one is already being written.
        if index > self.snapshot_submitted
            && let Err(why) = self.submit_received(make(), space.map(|space| space.without(arrived)), out)
        {
            self.refuse(chunk.meta.last, why);
        }
    }

    /// Whether the chunk belongs to `incoming`, which it may replace. Other chunks are not acknowledged, so the sender
    /// asks again now and then.
    fn accepts(&mut self, from: MemberId, chunk: &Chunk) -> bool {
        let is_refused = self.refused.as_ref().is_some_and(|refused| refused.last == chunk.meta.last);
        if chunk.term < self.raft.standing().term || is_refused {
            return false;
        }
        if let Some(incoming) = &mut self.incoming {
            // Resumes the same snapshot from the same sender. Any other snapshot starts from the beginning.
            if incoming.meta == chunk.meta && incoming.total == chunk.total && incoming.from == from {
                incoming.term = incoming.term.max(chunk.term);
                return !incoming.writing;
            }

            let new = (chunk.term, chunk.meta.last.index);
            let old = (incoming.term, incoming.meta.last.index);
            // The sender has begun again with the same state in other packs. A probe follows if its first chunk is lost.
            let begins_again =
                new == old && (chunk.offset == 0 || chunk.data.is_empty()) && !incoming.writing;
            if new <= old && !begins_again {
                return false;
            }
        }

        self.incoming = Some(Incoming {
            from,
            term: chunk.term,
            meta: chunk.meta.clone(),
            total: chunk.total,
            data: Sink::default(),
            packs: Vec::new(),
            writing: false,
            answered: false,
        });
        true
    }

    fn refuse(&mut self, last: Position, why: Refusal) {
        let ticks = match why {
            Refusal::NoRoom(_) | Refusal::DamagedPack(_) => PASSING_REFUSAL_TICKS,
            Refusal::TooLarge | Refusal::Corrupt(_) => REFUSED_TICKS,
        };
        self.incoming = None;
        self.refused = Some(RefusedSnapshot { last, why, ticks });
    }

    /// Decodes the complete snapshot, and writes it with all its blobs.
    fn submit_received(&mut self, empty: S, space: Option<Space>, out: &mut Outbox) -> Result<(), Refusal> {
        let Some(incoming) = &mut self.incoming else { return Ok(()) };
        let snapshot_bytes = incoming.data.buffered();
        let mut state = State::decode(incoming.data.take_snapshot(), empty)?;

        if let Some(blobs) = state.machine.blobs_mut() {
            blobs.find(&std::mem::take(&mut incoming.packs), self.machine.blobs())?;
            // Blobs that this member had only in memory were not sent, but need space too.
            let needed = snapshot_bytes + blobs.memory_bytes();
            if space.is_some_and(|space| !space.fits(needed, self.saved.snapshot_bytes)) {
                return Err(Refusal::NoRoom(needed));
            }
            let unwritten = blobs.unwritten(self.settings.pack_bytes());
            let written: Vec<Pack> =
                unwritten.map(|(slots, data)| self.packs.write(slots, data, out)).collect();
            blobs.written(&written);
        }

        // Decoding has freed the chunks. The new encoding shares its large parts with the state.
        let data = state.encode();
        let packs = files_of(&state.machine);
        let group = self.id;
        let meta = incoming.meta.clone();
        let bytes = data.len() as u64;

        self.received.insert(meta.last.index, state);
        self.snapshot_submitted = meta.last.index;
        self.refused = None;
        out.records.push(Record::Snapshot { group, meta: meta.clone(), data });
        out.installs.push(Install { group, from: incoming.from, term: incoming.term, meta, bytes, packs });
        Ok(())
    }

    /// A received snapshot is on disk.
    pub(super) fn restore(&mut self, now: Duration, install: Install, out: &mut Outbox) {
        self.incoming = None;
        let Install { group, from, term, meta, bytes, packs } = install;
        self.packs.saved(packs);
        let index = meta.last.index;
        let state = self.received.remove(&index);
        self.received.retain(|later, _| *later > index);

        let committed_before = self.raft.committed();
        let restore = Input::Restore { from, term, meta: meta.clone() };
        if let Ok(effects) = self.raft.step(restore) {
            if committed_before < index && self.raft.snapshot().last == meta.last {
                // The state was decoded before the snapshot was written. Without it, this member cannot continue.
                let Some(state) = state else {
                    out.fatal =
                        Some(format!("group {}: the state of a received snapshot is missing", group.0));
                    return;
                };
                self.install(&meta, bytes, state);
            }
            self.apply_effects(now, effects, out);
        }

        if self.raft.committed() >= index {
            let ack = PeerMessage::SnapshotAck { group, term, index, received_bytes: 0, installed: true };
            out.send.push((from, ack));
        }
    }

    /// The reason why this member cannot follow the leader.
    pub(super) fn trouble(&self) -> Option<String> {
        let RefusedSnapshot { last, why, .. } = self.refused.as_ref()?;
        Some(format!(
            "group {}: cannot restore the leader's snapshot at index {}: {why}",
            self.id.0, last.index.0
        ))
    }
}

impl Incoming {
    /// The space that its remaining bytes need on disk. None until the list of packs is complete.
    fn needed_bytes(&self) -> Option<u64> {
        self.data.passed().map(|passed| self.total.saturating_sub(passed))
    }
}
