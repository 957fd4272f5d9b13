//! Leaders: send entries to followers and commit entries that a quorum has (§3.5, §10.2).

use std::collections::BTreeMap;

use crate::broken::BrokenRule;
use crate::core::{Raft, State};
use crate::effects::{Effects, Settings};
use crate::log::Log;
use crate::message::{AppendOutcome, Body, Message};
use crate::progress::{Peer, SendMode};
use crate::types::{Entry, Index, MemberId, Position, Term};

/// The parts of the leader that sending needs, apart from the peer.
struct Outbox<'a> {
    term: Term,
    term_durable: bool,
    commit: Index,
    read_round: u64,
    log: &'a Log,
    settings: &'a Settings,
    effects: &'a mut Effects,
}

impl Outbox<'_> {
    /// Sends as many Appends as the peer's mode allows.
    fn send_entries(&mut self, to: MemberId, peer: &mut Peer) {
        // Bounded: each pass ends a probe or adds an Append in flight.
        loop {
            match peer.mode {
                SendMode::Snapshot | SendMode::Probe { sent: true } => return,
                SendMode::Probe { sent: false } => {}
                SendMode::Replicate => {
                    let full = peer.in_flight.len() >= self.settings.appends_in_flight_max.max(1);
                    if full || peer.next > self.log.last().index {
                        return;
                    }
                }
            }
            let Some(previous) = self.previous_position(to, peer) else {
                return;
            };
            let entries = self.log.slice(peer.next, self.settings.append_bytes_max);
            let last = entries.last().map_or(previous.index, |entry| entry.index);
            self.send_append(to, previous, entries, self.commit.min(last));
            if peer.mode == SendMode::Replicate {
                peer.in_flight.push_back(last);
                peer.next = last.next();
            } else {
                peer.mode = SendMode::Probe { sent: true };
            }
        }
    }

    /// Prevents elections, detects lost Appends, and carries the round of reads.
    fn send_heartbeat(&mut self, to: MemberId, peer: &mut Peer) {
        let previous = match peer.mode {
            SendMode::Snapshot => None,
            SendMode::Probe { .. } | SendMode::Replicate => self.previous_position(to, peer),
        };
        // During a snapshot transfer: index 0, where all logs match.
        let previous = previous.unwrap_or_default();
        // Beyond `matched`, the follower may have different entries, which it must not commit.
        self.send_append(to, previous, Vec::new(), self.commit.min(peer.matched));
    }

    /// The position before `peer.next`. Requests a snapshot if the log no longer has it.
    fn previous_position(&mut self, to: MemberId, peer: &mut Peer) -> Option<Position> {
        let previous = self.log.position(Index(peer.next.0 - 1));
        if previous.is_none() && peer.is_active(self.settings.election_ticks) {
            peer.mode = SendMode::Snapshot;
            peer.in_flight.clear();
            self.effects.snapshots.push(to);
        }
        previous
    }

    fn send_append(&mut self, to: MemberId, previous: Position, entries: Vec<Entry>, commit: Index) {
        let body = Body::Append { previous, entries, commit, read_round: self.read_round };
        let message = (to, Message { term: self.term, body });
        if self.term_durable {
            self.effects.send.push(message);
        } else {
            self.effects.send_durable.push(message);
        }
    }
}

impl Raft {
    /// Sends new entries to all peers that can accept them.
    pub(crate) fn replicate(&mut self) {
        let Some((mut outbox, peers)) = self.outbox() else {
            return;
        };
        for (id, peer) in peers {
            outbox.send_entries(*id, peer);
        }
    }

    fn replicate_to(&mut self, to: MemberId) {
        let Some((mut outbox, peers)) = self.outbox() else {
            return;
        };
        if let Some(peer) = peers.get_mut(&to) {
            outbox.send_entries(to, peer);
        }
    }

    pub(crate) fn heartbeat(&mut self) {
        if let State::Leader(lead) = &mut self.state {
            lead.heartbeat_ticks = 0;
        }
        let Some((mut outbox, peers)) = self.outbox() else {
            return;
        };
        for (id, peer) in peers {
            outbox.send_heartbeat(*id, peer);
        }
    }

    fn outbox(&mut self) -> Option<(Outbox<'_>, &mut BTreeMap<MemberId, Peer>)> {
        let State::Leader(lead) = &mut self.state else {
            return None;
        };
        let outbox = Outbox {
            term: self.hard.term,
            term_durable: lead.term_durable,
            commit: self.commit,
            read_round: lead.reads.round,
            log: &self.log,
            settings: &self.settings,
            effects: &mut self.effects,
        };
        Some((outbox, &mut lead.peers))
    }

    pub(crate) fn receive_append_reply(&mut self, from: MemberId, outcome: AppendOutcome, read_round: u64) {
        let State::Leader(lead) = &mut self.state else {
            return;
        };
        let Some(peer) = lead.peers.get_mut(&from) else {
            return;
        };
        peer.silent_ticks = 0;
        peer.read_round = peer.read_round.max(read_round.min(lead.reads.round));
        match outcome {
            AppendOutcome::Matched(index) if index <= self.log.last().index => {
                peer.record_match(index, Index(self.log.first_index().0 - 1));
                self.advance_commit();
                if self.transferring() == Some(from) {
                    self.advance_transfer();
                }
            }
            AppendOutcome::Matched(_) => return,
            AppendOutcome::Rejected { previous, hint } => {
                // Ignores replies to Appends from before the last probe, and for entries that are known to match.
                let current = match peer.mode {
                    SendMode::Probe { .. } => previous.next() == peer.next,
                    SendMode::Replicate => previous < peer.next,
                    SendMode::Snapshot => false,
                };
                if current && previous > peer.matched {
                    let index = self.log.last_possible_match(hint).min(Index(previous.0.saturating_sub(1)));
                    peer.probe(index.next(), false);
                }
            }
        }
        self.replicate_to(from);
        self.advance_reads();
    }

    pub(crate) fn snapshot_sent(&mut self, to: MemberId, index: Option<Index>) {
        let State::Leader(lead) = &mut self.state else {
            return;
        };
        let Some(peer) = lead.peers.get_mut(&to).filter(|peer| peer.mode == SendMode::Snapshot) else {
            return;
        };
        match index {
            Some(index) => {
                let next = peer.next.max(index.min(self.log.last().index).next());
                peer.probe(next, false);
            }
            // The next heartbeat requests the snapshot again.
            None => peer.probe(peer.next, true),
        }
        self.replicate_to(to);
    }

    /// Commits entries that a quorum has on disk, if they are of the current term: entries of earlier terms may still
    /// be overwritten (§3.6.2). The leader counts itself only for what is on its own disk.
    pub(crate) fn advance_commit(&mut self) {
        let State::Leader(lead) = &mut self.state else {
            return;
        };
        let matched = |id: MemberId| {
            if id == self.id {
                self.persisted
            } else {
                lead.peers.get(&id).map_or(Index(0), |peer| peer.matched)
            }
        };
        let configuration = self.log.configuration();
        let minority = self.settings.breaks(BrokenRule::CommitWithoutQuorum);
        let agreed = configuration
            .voters
            .iter()
            .chain(&configuration.outgoing)
            .map(|id| matched(*id))
            .filter(|index| minority || configuration.is_quorum(|id| matched(id) >= *index))
            .max();
        let Some(agreed) = agreed.filter(|agreed| *agreed > self.commit) else {
            return;
        };
        let own = self.log.position(agreed).is_some_and(|position| position.term == self.hard.term);
        if !own && !self.settings.breaks(BrokenRule::CommitEarlierTerm) {
            return;
        }
        let bytes: usize = self.log.between(self.commit, agreed).map(Entry::size_bytes).sum();
        lead.uncommitted_bytes = lead.uncommitted_bytes.saturating_sub(bytes);
        self.commit = agreed;
        self.advance_configuration();
    }
}
