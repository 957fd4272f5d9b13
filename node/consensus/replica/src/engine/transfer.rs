//! Sends and receives snapshots in chunks. An interrupted transfer is resumed.

use std::cmp::Ordering;
use std::time::Duration;

use bytes::Bytes;
use quartet_raft::{Body, Index, Input, MemberId, Message, Position, SnapshotMeta, Term};

use super::group::Group;
use super::outbox::{Install, Outbox};
use super::state::State;
use crate::Pieces;
use crate::state_machine::StateMachine;
use crate::store::{Record, Space};
use crate::wire::PeerMessage;

/// Maximum number of unacknowledged chunks.
const WINDOW: u64 = 4;
/// Unacknowledged chunks are resent after this many ticks without progress.
const RESEND_TICKS: u32 = 20;
/// The transfer fails after this many resends without progress.
const RESENDS_MAX: u32 = 10;

#[derive(Default)]
pub(super) struct Outgoing {
    meta: SnapshotMeta,
    data: Pieces,
    sent: u64,
    acknowledged: u64,
    /// Ticks without progress.
    quiet_ticks: u32,
    resends: u32,
    /// Chunks after a gap were already resent since the last progress.
    rewound: bool,
    /// The last acknowledged size, if it is lower than an earlier one. Either the acknowledgment was delayed or the
    /// receiver has restarted the transfer. Resending starts here if nothing else arrives until the timeout.
    fell_back_to: Option<u64>,
}

pub(super) struct Incoming {
    from: MemberId,
    term: Term,
    meta: SnapshotMeta,
    total: u64,
    received: Pieces,
    /// The snapshot is complete and is being written to disk.
    writing: bool,
}

/// A received snapshot that cannot be restored, because it is damaged, from another version or too large. It is not
/// written to disk, where it would replace this member's own state.
pub(super) struct RefusedSnapshot {
    pub(super) last: Position,
    pub(super) why: String,
    /// Ticks until the snapshot is accepted again.
    ticks: u32,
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

    pub(super) fn begin_transfer(&mut self, to: MemberId, out: &mut Outbox) {
        // The current state is sent, because the last snapshot on disk is not kept in memory.
        let Some(meta) = self.raft.meta_at(self.applied) else {
            return;
        };
        self.outgoing.insert(to, Outgoing { meta, data: self.encode_state(), ..Outgoing::default() });
        self.send_chunks(to, out);
    }

    fn send_chunks(&mut self, to: MemberId, out: &mut Outbox) {
        let (group, term) = (self.id, self.raft.standing().term);
        let Some(outgoing) = self.outgoing.get_mut(&to) else {
            return;
        };
        let chunk_bytes = (self.settings.chunk_bytes as u64).min(CHUNK_BYTES_MAX);
        let total_bytes = outgoing.data.len() as u64;
        let window_end = (outgoing.acknowledged + WINDOW * chunk_bytes).min(total_bytes);
        while outgoing.sent < window_end {
            let end = (outgoing.sent + chunk_bytes).min(total_bytes);
            let (offset, bytes) = (outgoing.sent, end - outgoing.sent);
            let [offset, bytes] = [offset, bytes].map(|number| usize::try_from(number).unwrap_or(usize::MAX));
            let message = PeerMessage::SnapshotChunk {
                group,
                term,
                meta: outgoing.meta.clone(),
                total_bytes,
                offset: outgoing.sent,
                data: outgoing.data.part(offset, bytes),
            };
            out.send.push((to, message));
            outgoing.sent = end;
        }
    }

    /// How many entries before `index` to keep for active followers. A follower that is receiving or has just installed
    /// a snapshot must be able to continue from the log. Otherwise, if the transfer takes longer than the interval
    /// between snapshots, it would always need another one.
    pub(super) fn kept_for_followers(&self, index: Index, bytes_max: usize) -> u64 {
        let sent = self.outgoing.values().map(|outgoing| outgoing.meta.last.index);
        let progress = self.raft.progress();
        let first = self.raft.first_index();
        let active = progress.values().filter(|peer| peer.active && peer.matched.next() >= first);
        let oldest = sent.chain(active.map(|peer| peer.matched)).min();
        let kept = oldest.map_or(0, |oldest| index.0.saturating_sub(oldest.0)).min(KEPT_FOR_FOLLOWERS_MAX);
        kept.min(self.raft.count_within(index, KEPT_FOR_FOLLOWERS_BYTES_MAX.min(bytes_max)))
    }

    pub(super) fn tick_transfers(&mut self, now: Duration, out: &mut Outbox) {
        if let Some(refused) = &mut self.refused {
            refused.ticks -= 1;
            self.refused.take_if(|refused| refused.ticks == 0);
        }
        // The log has caught up without it.
        let committed = self.raft.committed();
        self.incoming.take_if(|incoming| incoming.meta.last.index <= committed);
        let (mut resend, mut failed) = (Vec::new(), Vec::new());
        for (to, outgoing) in &mut self.outgoing {
            outgoing.quiet_ticks += 1;
            if outgoing.quiet_ticks > RESEND_TICKS {
                outgoing.quiet_ticks = 0;
                outgoing.resends += 1;
                outgoing.rewound = false;
                outgoing.acknowledged = outgoing.fell_back_to.take().unwrap_or(outgoing.acknowledged);
                outgoing.sent = outgoing.acknowledged;
                if outgoing.resends > RESENDS_MAX { failed.push(*to) } else { resend.push(*to) }
            }
        }
        for to in resend {
            self.send_chunks(to, out);
        }
        for to in failed {
            self.outgoing.remove(&to);
            // Refused if this member no longer leads. Then there is nothing to do.
            let _ = self.step(now, Input::SnapshotSent { to, index: None }, out);
        }
    }

    pub(super) fn acknowledge(
        &mut self,
        now: Duration,
        from: MemberId,
        index: Index,
        received: Option<u64>,
        out: &mut Outbox,
    ) {
        let Some(outgoing) = self.outgoing.get_mut(&from).filter(|sent| sent.meta.last.index == index) else {
            return;
        };
        if let Some(received) = received {
            match received.cmp(&outgoing.acknowledged) {
                Ordering::Greater => {
                    outgoing.quiet_ticks = 0;
                    outgoing.resends = 0;
                    outgoing.rewound = false;
                    outgoing.fell_back_to = None;
                    outgoing.acknowledged = received;
                    outgoing.sent = outgoing.sent.max(received);
                }
                // A chunk was lost. Every chunk after the gap causes the same acknowledgment, so only the first one
                // triggers a resend.
                Ordering::Equal if !outgoing.rewound => {
                    outgoing.sent = received;
                    outgoing.rewound = true;
                }
                Ordering::Equal => return,
                Ordering::Less => {
                    outgoing.fell_back_to = Some(received);
                    return;
                }
            }
            self.send_chunks(from, out);
        } else {
            self.outgoing.remove(&from);
            let _ = self.step(now, Input::SnapshotSent { to: from, index: Some(index) }, out);
        }
    }

    /// Size of the snapshot that is being received.
    pub(super) fn incoming_bytes(&self) -> u64 {
        self.incoming.as_ref().map_or(0, |incoming| incoming.total)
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
        let (group, index) = (self.id, chunk.meta.last.index);
        let acknowledge = |received_bytes, installed| {
            let (term, index) = (chunk.term, chunk.meta.last.index);
            (from, PeerMessage::SnapshotAck { group, term, index, received_bytes, installed })
        };
        if index <= self.raft.committed() {
            out.send.push(acknowledge(chunk.total, true));
            return;
        }
        if chunk.term < self.raft.standing().term || chunk.total > SNAPSHOT_BYTES_MAX {
            return;
        }
        // Not acknowledged, so the sender treats the chunks as lost and retries now and then.
        if self.refused.as_ref().is_some_and(|refused| refused.last == chunk.meta.last) {
            return;
        }
        // Resumes the same snapshot from the same sender. Any other snapshot starts from the beginning.
        let same = self.incoming.as_ref().is_some_and(|incoming| {
            incoming.meta == chunk.meta && incoming.total == chunk.total && incoming.from == from
        });
        if !same {
            let newest = self.incoming.as_ref().map(|incoming| (incoming.term, incoming.meta.last.index));
            if newest.is_some_and(|newest| (chunk.term, index) <= newest) {
                // A delayed chunk of an older snapshot.
                return;
            }
            if space.is_some_and(|space| !space.fits(chunk.total, self.saved.snapshot_bytes)) {
                let why = format!("the volume has no room for its {} bytes", chunk.total);
                self.refused = Some(RefusedSnapshot { last: chunk.meta.last, why, ticks: NO_ROOM_TICKS });
                self.incoming = None;
                return;
            }
            let (term, meta, received) = (chunk.term, chunk.meta.clone(), Pieces::default());
            self.incoming = Some(Incoming { from, term, meta, total: chunk.total, received, writing: false });
        }
        let Some(incoming) = self.incoming.as_mut() else {
            return;
        };
        incoming.term = incoming.term.max(chunk.term);
        if incoming.writing {
            return;
        }
        if chunk.offset == incoming.received.len() as u64 {
            incoming.received.push(chunk.data);
        }
        let received = incoming.received.len() as u64;
        if received < incoming.total {
            out.send.push(acknowledge(received, false));
            return;
        }
        incoming.writing = true;
        if index <= self.snapshot_submitted {
            // A newer one is already being written.
            return;
        }
        let meta = chunk.meta;
        let state = match State::decode(std::mem::take(&mut incoming.received), make()) {
            Ok(state) => state,
            Err(why) => {
                self.incoming = None;
                let why = why.to_string();
                self.refused = Some(RefusedSnapshot { last: meta.last, why, ticks: REFUSED_TICKS });
                return;
            }
        };
        // Decoding has freed the chunks. The new encoding shares its large parts with the state.
        let data = state.encode();
        self.received.insert(index, state);
        self.snapshot_submitted = index;
        self.refused = None;
        let bytes = data.len() as u64;
        out.records.push(Record::Snapshot { group, meta: meta.clone(), data });
        out.installs.push(Install { group, from, term: chunk.term, meta, bytes });
    }

    /// A received snapshot is on disk.
    pub(super) fn restore(&mut self, now: Duration, install: Install, out: &mut Outbox) {
        self.incoming = None;
        let Install { group, from, term, meta, bytes } = install;
        let index = meta.last.index;
        let state = self.received.remove(&index);
        self.received.retain(|later, _| *later > index);
        let before = self.raft.committed();
        let restore = Input::Restore { from, term, meta: meta.clone() };
        if let Ok(effects) = self.raft.step(restore) {
            if before < index && self.raft.snapshot().last == meta.last {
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
        let received_bytes = 0;
        let ack = PeerMessage::SnapshotAck { group, term, index, received_bytes, installed: true };
        if self.raft.committed() >= index {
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

/// A refused snapshot is ignored for this long.
const REFUSED_TICKS: u32 = 1200;
/// The same if there was no room for it, which may change soon.
const NO_ROOM_TICKS: u32 = 100;
/// Limits of the log kept for followers.
const KEPT_FOR_FOLLOWERS_MAX: u64 = 1 << 14;
const KEPT_FOR_FOLLOWERS_BYTES_MAX: usize = 64 << 20;
/// Maximum chunk size, whatever the settings, so that a chunk fits into a frame.
const CHUNK_BYTES_MAX: u64 = 1 << 20;
/// Maximum size of a received snapshot.
const SNAPSHOT_BYTES_MAX: u64 = 4 << 30;
