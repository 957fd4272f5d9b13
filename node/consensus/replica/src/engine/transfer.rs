//! Sends snapshots in chunks. An interrupted transfer is resumed.

use std::time::Duration;

use bytes::Bytes;
use quartet_raft::{Index, Input, MemberId, SnapshotMeta, Term};

use super::Engine;
use super::group::Group;
use super::outbox::Outbox;
use super::reads::Purpose;
use super::stream::{Next, Source};
use super::window::{Action, Window};
use crate::GroupId;
use crate::state_machine::StateMachine;
use crate::wire::PeerMessage;

/// Maximum number of unacknowledged chunks.
const WINDOW: u64 = 4;
/// A transfer fails after this many ticks without progress. The next one has a newer state, and starts from the beginning.
const STALLED_TICKS_MAX: u32 = 1200;

/// A snapshot that is being sent or received.
pub(crate) struct TransferProgress {
    pub(crate) group: GroupId,
    pub(crate) peer: MemberId,
    pub(crate) is_outgoing: bool,
    pub(crate) done_bytes: u64,
    pub(crate) total_bytes: u64,
}

#[derive(Default)]
pub(super) struct Outgoing {
    meta: SnapshotMeta,
    data: Source,
    window: Window,
    /// The highest acknowledgment. A receiver that keeps refusing the snapshot and starting again does not advance.
    furthest: u64,
    /// Ticks in which no transfer to this member has advanced. Those of all groups wait for the same connection.
    stalled_ticks: u32,
}

impl Outgoing {
    fn next_chunk(&mut self, group: GroupId, term: Term, data: Bytes) -> PeerMessage {
        let offset = self.window.push(data.len() as u64);
        let total_bytes = self.data.bytes();
        PeerMessage::SnapshotChunk { group, term, meta: self.meta.clone(), total_bytes, offset, data }
    }
}

impl<S: StateMachine> Engine<S> {
    pub(crate) fn transfers(&self) -> Vec<TransferProgress> {
        let mut all = Vec::new();
        for group in self.groups.values() {
            all.extend(group.incoming_progress());
            all.extend(group.outgoing.iter().map(|(to, outgoing)| TransferProgress {
                group: group.id,
                peer: *to,
                is_outgoing: true,
                done_bytes: outgoing.window.acknowledged,
                total_bytes: outgoing.data.bytes(),
            }));
        }
        all
    }

    /// `received`: None if the snapshot is installed.
    pub(super) fn acknowledge_chunk(
        &mut self,
        now: Duration,
        from: MemberId,
        group: GroupId,
        index: Index,
        received: Option<u64>,
    ) {
        let Some(group) = self.groups.get_mut(&group) else { return };
        let Some(outgoing) = group.outgoing.get_mut(&from).filter(|sent| sent.meta.last.index == index)
        else {
            return;
        };
        let Some(received) = received else {
            return group.end_transfer(now, from, Some(index), &mut self.outbox);
        };

        let has_advanced = received > outgoing.furthest;
        outgoing.furthest = outgoing.furthest.max(received);
        let action = outgoing.window.acknowledge(received);
        group.continue_transfer(from, action, &mut self.outbox);

        if has_advanced {
            for outgoing in self.groups.values_mut().filter_map(|group| group.outgoing.get_mut(&from)) {
                outgoing.stalled_ticks = 0;
            }
        }
    }
}

impl<S: StateMachine> Group<S> {
    pub(super) fn begin_transfer(&mut self, to: MemberId, out: &mut Outbox) {
        // The current state is sent, because the last snapshot on disk is not kept in memory.
        let Some(meta) = self.raft.meta_at(self.applied) else {
            return;
        };
        let data = Source::new(self.pack_contents(), self.encode_state());
        self.outgoing.insert(to, Outgoing { meta, data, ..Outgoing::default() });
        self.send_chunks(to, out);
    }

    /// The transfer waited for this pack.
    pub(super) fn send_pack(&mut self, to: MemberId, number: u64, pack: Bytes, out: &mut Outbox) {
        if let Some(outgoing) = self.outgoing.get_mut(&to) {
            outgoing.data.was_read(number, pack);
            self.send_chunks(to, out);
        }
    }

    fn send_chunks(&mut self, to: MemberId, out: &mut Outbox) {
        let group = self.id;
        let term = self.raft.standing().term;
        let Some(outgoing) = self.outgoing.get_mut(&to) else {
            return;
        };

        let chunk_bytes = self.settings.chunk_bytes.min(CHUNK_BYTES_MAX);
        let total_bytes = outgoing.data.bytes();
        let window_end = (outgoing.window.acknowledged + WINDOW * chunk_bytes as u64).min(total_bytes);
        while outgoing.window.sent < window_end {
            let data = match outgoing.data.next(outgoing.window.sent, chunk_bytes) {
                Next::Send(data) => data,
                Next::Read(extent) => return out.read(vec![extent], Purpose::Transfer(group, to)),
                Next::Wait => return,
            };
            out.send.push((to, outgoing.next_chunk(group, term, data)));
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
        self.tick_receiving();

        let receivers: Vec<MemberId> = self.outgoing.keys().copied().collect();
        for to in receivers {
            let Some(outgoing) = self.outgoing.get_mut(&to) else { continue };
            outgoing.stalled_ticks += 1;
            if outgoing.stalled_ticks > STALLED_TICKS_MAX {
                self.end_transfer(now, to, None, out);
            } else {
                let action = outgoing.window.tick();
                self.continue_transfer(to, action, out);
            }
        }
    }

    fn continue_transfer(&mut self, to: MemberId, action: Action, out: &mut Outbox) {
        let Some(outgoing) = self.outgoing.get_mut(&to) else { return };
        match action {
            Action::SendChunks => self.send_chunks(to, out),
            Action::Probe => {
                let probe = outgoing.next_chunk(self.id, self.raft.standing().term, Bytes::new());
                out.send.push((to, probe));
            }
            Action::Wait => {}
        }
    }

    /// `index`: None if the transfer has failed.
    fn end_transfer(&mut self, now: Duration, to: MemberId, index: Option<Index>, out: &mut Outbox) {
        self.outgoing.remove(&to);
        // Refused if this member no longer leads. Then there is nothing to do.
        let _ = self.step(now, Input::SnapshotSent { to, index }, out);
    }
}

/// Limits of the log kept for followers.
const KEPT_FOR_FOLLOWERS_MAX: u64 = 1 << 14;
const KEPT_FOR_FOLLOWERS_BYTES_MAX: usize = 64 << 20;
/// Maximum chunk size, whatever the settings, so that a chunk fits into a frame.
const CHUNK_BYTES_MAX: usize = 1 << 20;
