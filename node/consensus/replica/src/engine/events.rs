//! Passes ticks and the messages of other members to the groups and the pending requests.

use std::time::Duration;

use quartet_raft::{Input, MemberId};

use super::group::Group;
use super::receiving::Chunk;
use super::{Engine, LEAD};
use crate::GroupId;
use crate::state_machine::StateMachine;
use crate::wire::{Forwarded, PeerMessage};

/// A group without a leader for this many election timeouts fails its requests.
const LEADERLESS_ELECTIONS: u32 = 4;

impl<S: StateMachine> Engine<S> {
    pub(super) fn tick(&mut self, now: Duration) {
        let is_writing = self.has_unsynced_batch();
        self.disk.tick(self.settings.tick, is_writing);
        self.suspicions.tick();

        let is_halted = self.is_halted();
        let is_full = std::mem::take(&mut self.refused_growth);
        let leaderless_max = self.settings.tick * self.settings.raft.election_ticks * LEADERLESS_ELECTIONS;
        for group in self.groups.values_mut() {
            if is_halted {
                group.step_down(now, &mut self.outbox);
            } else {
                group.tick(now, is_full, &mut self.outbox);
                group.tick_transfers(now, &mut self.outbox);
            }
            if group.leaderless_since.is_some_and(|since| now.saturating_sub(since) >= leaderless_max) {
                self.answers.extend(self.requests.fail_group(group.id));
            }
        }

        let (failed, retry) = self.requests.due(now);
        self.answers.extend(failed);
        for sequence in retry {
            self.route(now, sequence);
        }
    }

    pub(super) fn suspect_leader(&mut self, now: Duration, peer: MemberId) {
        self.suspicions.gone(peer);
        for group in self.groups.values_mut() {
            // Never refused.
            let _ = group.step(now, Input::Gone(peer), &mut self.outbox);
        }
    }

    pub(super) fn receive(&mut self, now: Duration, from: MemberId, message: PeerMessage) {
        self.suspicions.heard(from);

        match message {
            PeerMessage::Raft { group, message } => {
                if let Some(group) = self.groups.get_mut(&group) {
                    group.receive(now, from, message, &mut self.outbox);
                }
            }
            PeerMessage::Forward { id, group, request: Forwarded::Query { query }, .. } if query == LEAD => {
                self.outbox.send.push((from, PeerMessage::ForwardReply { id, result: Ok(LEAD) }));
                self.share(now, group, from);
            }
            PeerMessage::Forward { id, group, request, .. } => self.receive_forward(from, id, group, request),
            PeerMessage::ForwardReply { id, result } => {
                self.answers.extend(self.requests.receive_reply(now, id, result));
            }
            PeerMessage::SnapshotChunk { group, term, meta, total_bytes, offset, data } => {
                self.receive_chunk(from, group, Chunk { term, meta, total: total_bytes, offset, data });
            }
            PeerMessage::SnapshotAck { group, index, received_bytes, installed, .. } => {
                self.acknowledge_chunk(now, from, group, index, (!installed).then_some(received_bytes));
            }
            // Handled by the runtime.
            PeerMessage::RoleMessage { .. } => {}
        }
    }

    fn receive_chunk(&mut self, from: MemberId, id: GroupId, chunk: Chunk) {
        // The snapshots that other groups are receiving need space too.
        let others = self.groups.values().filter(|group| group.id != id).map(Group::incoming_bytes);
        let space = self.space.map(|space| space.without(others.sum()));

        if let Some(group) = self.groups.get_mut(&id) {
            let make = &self.make;
            group.receive_chunk(from, chunk, space, || make(id), &mut self.outbox);
        }
    }
}
