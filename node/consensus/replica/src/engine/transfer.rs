//! Sends snapshots in chunks. An interrupted transfer is resumed.

use std::cmp::Ordering;
use std::time::Duration;

use bytes::Bytes;
use quartet_raft::{Index, Input, MemberId, SnapshotMeta};

use super::group::Group;
use super::outbox::Outbox;
use super::reads::Purpose;
use super::stream::{Next, Source};
use crate::state_machine::StateMachine;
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
    data: Source,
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
        let (group, term) = (self.id, self.raft.standing().term);
        let Some(outgoing) = self.outgoing.get_mut(&to) else {
            return;
        };
        let chunk_bytes = self.settings.chunk_bytes.min(CHUNK_BYTES_MAX);
        let total_bytes = outgoing.data.bytes();
        let window_end = (outgoing.acknowledged + WINDOW * chunk_bytes as u64).min(total_bytes);
        while outgoing.sent < window_end {
            let (meta, offset) = (outgoing.meta.clone(), outgoing.sent);
            let data = match outgoing.data.next(offset, chunk_bytes) {
                Next::Send(data) => data,
                Next::Read(extent) => return out.read(vec![extent], Purpose::Transfer(group, to)),
                Next::Wait => return,
            };
            outgoing.sent += data.len() as u64;
            out.send.push((to, PeerMessage::SnapshotChunk { group, term, meta, total_bytes, offset, data }));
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
}

/// Limits of the log kept for followers.
const KEPT_FOR_FOLLOWERS_MAX: u64 = 1 << 14;
const KEPT_FOR_FOLLOWERS_BYTES_MAX: usize = 64 << 20;
/// Maximum chunk size, whatever the settings, so that a chunk fits into a frame.
const CHUNK_BYTES_MAX: usize = 1 << 20;
