//! Requests of this member's clients. Each is sent to the leader of its group and repeated until it is answered.
//!
//! Repeating a command is safe (see [`super::once`]), so lost messages and changes of leader only cost time. A request
//! is given up at its deadline, if its group has no leader for a while, or after some refusals ([`Requests::refused`]).
//!
//! A *refusal* says that one attempt was not executed. It says nothing about the other attempts. A command is *in doubt*
//! if any attempt may be in a log. If it is given up then, it fails with `Unknown` instead of `Unavailable`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quartet_raft::{MemberId, Term};

use super::api::{Request, RequestId};
use super::envelope::{CommandId, Envelope};
use super::once::Outcome;
use crate::GroupId;
use crate::wire::{Failure, Forwarded, Key, PeerMessage};

const RESEND_FIRST: Duration = Duration::from_millis(500);
/// Also the interval at which the leader learns that the client is still waiting. Must be well below
/// `EngineSettings::session_timeout`.
const RESEND_MAX: Duration = Duration::from_secs(3);
/// Bits for the request number within a run. The higher bits contain the run number.
const SEQUENCE_BITS: u32 = 40;

/// Pending requests by sequence number, which is also used in forwards and command IDs.
pub(super) struct Requests {
    member: MemberId,
    boots: u64,
    next_sequence: u64,
    pending: BTreeMap<u64, Pending>,
    /// The request's sequence number for the ID of each unanswered forward. Both come from `next_sequence`, so they differ.
    forwards: BTreeMap<u64, u64>,
    by_id: BTreeMap<RequestId, u64>,
    by_group: BTreeSet<(GroupId, u64)>,
    /// When each request must be checked next.
    timers: BTreeSet<(Duration, u64)>,
    /// Each pending command has a slot. Slots are used again, because the groups store an answer per slot.
    free_slots: BTreeSet<u32>,
    /// The number of slots, free or not.
    slots: u32,
}

struct Pending {
    id: RequestId,
    group: GroupId,
    content: Content,
    deadline: Duration,
    /// When the request must be checked next.
    timer: Duration,
    resend_after: Duration,
    /// The member to which the request was last forwarded.
    sent_to: Option<MemberId>,
    /// Unanswered forwards. Each of them may have added the command to a log.
    forwards: Vec<u64>,
    /// The command is, or was, in this member's own log, or is held back for a later proposal.
    logged: bool,
    /// The term in which this member proposed the command as the leader. It is proposed again in the same term only after
    /// a refusal, or to show that its client is still waiting.
    proposed_in: Option<Term>,
}

enum Content {
    Execute { command_id: CommandId, entry: Bytes },
    Query { query: Bytes },
}

/// The next action for a request.
pub(super) enum Step {
    Propose { command_id: CommandId, entry: Bytes },
    Query { sequence: u64, query: Bytes },
    Forward { to: MemberId, message: PeerMessage },
    Wait,
}

/// The leader of a group as this member knows it.
#[derive(Clone, Copy)]
pub(super) enum Leader {
    Here(Term),
    There(MemberId),
    Unknown,
}

impl Requests {
    /// `run` is the number of this run: `boots`, unless the simulator disables that rule.
    pub(super) fn new(member: MemberId, boots: u64, run: u64) -> Self {
        Self {
            member,
            boots,
            // Answers to requests of an earlier run may still arrive when a new leader applies its log. They must not
            // match requests of this run.
            next_sequence: (run << SEQUENCE_BITS) + 1,
            pending: BTreeMap::new(),
            forwards: BTreeMap::new(),
            by_id: BTreeMap::new(),
            by_group: BTreeSet::new(),
            timers: BTreeSet::new(),
            free_slots: BTreeSet::new(),
            slots: 0,
        }
    }

    /// Returns the sequence number of the new request, or None if there are already `limit` requests.
    pub(super) fn begin(
        &mut self,
        now: Duration,
        id: RequestId,
        timeout: Duration,
        request: Request,
        limit: usize,
    ) -> Option<u64> {
        if self.pending.len() >= limit {
            return None;
        }

        let sequence = self.take_sequence();
        let (group, content) = match request {
            Request::Query { group, query } => (group, Content::Query { query }),
            Request::Execute { group, key, command } => (group, self.wrap_command(sequence, key, command)),
        };

        let deadline = now + timeout;
        let timer = deadline.min(now + RESEND_FIRST);
        let pending = Pending {
            id,
            group,
            content,
            deadline,
            timer,
            resend_after: RESEND_FIRST,
            sent_to: None,
            forwards: Vec::new(),
            logged: false,
            proposed_in: None,
        };

        self.timers.insert((timer, sequence));
        self.by_id.insert(id, sequence);
        self.by_group.insert((group, sequence));
        self.pending.insert(sequence, pending);
        Some(sequence)
    }

    /// Puts a command into an envelope with a new ID.
    fn wrap_command(&mut self, sequence: u64, key: Option<Key>, command: Bytes) -> Content {
        let slot = self.free_slots.pop_first().unwrap_or_else(|| {
            self.slots += 1;
            self.slots - 1
        });
        let command_id = CommandId { member: self.member, boots: self.boots, slot, sequence };
        let entry = Envelope { command_id, key, command }.encode();
        Content::Execute { command_id, entry }
    }

    /// An ID for a command of this member itself, whose answer nobody waits for.
    pub(super) fn unawaited_command_id(&mut self) -> CommandId {
        let sequence = self.take_sequence();
        CommandId { member: self.member, boots: self.boots, slot: u32::MAX, sequence }
    }

    fn take_sequence(&mut self) -> u64 {
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        sequence
    }

    pub(super) fn count(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn group(&self, sequence: u64) -> Option<GroupId> {
        self.pending.get(&sequence).map(|pending| pending.group)
    }

    /// Whether the request may be in a log.
    pub(super) fn is_in_doubt(&self, sequence: u64) -> bool {
        self.pending.get(&sequence).is_some_and(Pending::is_in_doubt)
    }

    /// Returns the next action for a request, given the leader of its group.
    pub(super) fn route(&mut self, now: Duration, sequence: u64, leader: Leader) -> Step {
        let Some(pending) = self.pending.get_mut(&sequence) else {
            return Step::Wait;
        };

        match leader {
            Leader::Unknown => Step::Wait,
            Leader::Here(term) => match &pending.content {
                Content::Execute { .. } if pending.proposed_in == Some(term) => Step::Wait,
                Content::Execute { command_id, entry } => {
                    pending.proposed_in = Some(term);
                    Step::Propose { command_id: *command_id, entry: entry.clone() }
                }
                Content::Query { query } => Step::Query { sequence, query: query.clone() },
            },
            Leader::There(to) => {
                pending.sent_to = Some(to);
                pending.proposed_in = None;

                let remaining = pending.deadline.saturating_sub(now).as_millis();
                let timeout_ms = u32::try_from(remaining).unwrap_or(u32::MAX);
                let request = match &pending.content {
                    Content::Execute { entry, .. } => Forwarded::Execute { entry: entry.clone() },
                    Content::Query { query } => Forwarded::Query { query: query.clone() },
                };

                // Each forward has its own ID, so that a refusal shows which forward is in no log. This holds because a
                // forward is sent only once: a retry is a new forward.
                let id = self.next_sequence;
                self.next_sequence += 1;
                pending.forwards.push(id);
                self.forwards.insert(id, sequence);
                Step::Forward {
                    to,
                    message: PeerMessage::Forward { id, group: pending.group, request, timeout_ms },
                }
            }
        }
    }

    /// The command is now in this member's own log, or is held back for a later proposal.
    pub(super) fn proposed(&mut self, command_id: CommandId) {
        if let Some(pending) = self.pending.get_mut(&command_id.sequence) {
            pending.logged = true;
        }
    }

    /// Whether the command is from this run of this member. The clients of earlier runs are gone.
    pub(super) fn is_own(&self, command_id: CommandId) -> bool {
        command_id.member == self.member && command_id.boots == self.boots
    }

    /// Finishes a request with the outcome of any of its attempts.
    pub(super) fn finish(&mut self, sequence: u64, outcome: Outcome) -> Option<(RequestId, Outcome)> {
        self.end(sequence).map(|pending| (pending.id, outcome))
    }

    /// Handles a reply of another member. The outcome of a command carries the command's sequence number, everything
    /// else the ID of the forward.
    pub(super) fn receive_reply(
        &mut self,
        now: Duration,
        id: u64,
        result: Outcome,
    ) -> Option<(RequestId, Outcome)> {
        if self.pending.contains_key(&id) {
            return self.finish(id, result);
        }

        let sequence = self.forwards.remove(&id)?;
        if let Some(pending) = self.pending.get_mut(&sequence) {
            pending.forwards.retain(|forward| *forward != id);
        }
        match result {
            Ok(body) => self.finish(sequence, Ok(body)),
            Err(failure) => self.refused(now, sequence, failure),
        }
    }

    /// One attempt was refused and not executed. The request fails if this member was removed, or if there is no room
    /// and no other attempt can have been executed. Otherwise it is retried.
    pub(super) fn refused(
        &mut self,
        now: Duration,
        sequence: u64,
        failure: Failure,
    ) -> Option<(RequestId, Outcome)> {
        let pending = self.pending.get_mut(&sequence)?;
        pending.proposed_in = None;
        let failure = match failure {
            Failure::NotMember => pending.failure(),
            Failure::Full | Failure::NoSpace if !pending.is_in_doubt() => failure,
            _ => {
                self.retry_soon(now, sequence);
                return None;
            }
        };
        self.finish(sequence, Err(failure))
    }

    fn retry_soon(&mut self, now: Duration, sequence: u64) {
        if let Some(pending) = self.pending.get_mut(&sequence) {
            let soon = pending.deadline.min(now + RESEND_FIRST / 10).min(pending.timer);
            self.timers.remove(&(pending.timer, sequence));
            pending.timer = soon;
            self.timers.insert((soon, sequence));
        }
    }

    pub(super) fn cancel(&mut self, id: RequestId) {
        if let Some(sequence) = self.by_id.get(&id).copied() {
            self.end(sequence);
        }
    }

    fn end(&mut self, sequence: u64) -> Option<Pending> {
        let pending = self.pending.remove(&sequence)?;
        self.by_id.remove(&pending.id);
        self.by_group.remove(&(pending.group, sequence));
        self.timers.remove(&(pending.timer, sequence));
        for forward in &pending.forwards {
            self.forwards.remove(forward);
        }
        if let Content::Execute { command_id, .. } = &pending.content {
            self.free_slots.insert(command_id.slot);
        }
        Some(pending)
    }

    /// Returns the requests that have passed their deadline, with their failures, and those that must be routed again.
    pub(super) fn due(&mut self, now: Duration) -> (Vec<(RequestId, Outcome)>, Vec<u64>) {
        let mut failed = Vec::new();
        let mut retry = Vec::new();
        while let Some((at, sequence)) = self.timers.first().copied() {
            if at > now {
                break;
            }
            self.timers.pop_first();
            let Some(pending) = self.pending.get_mut(&sequence) else {
                continue;
            };

            if pending.deadline <= now {
                failed.extend(self.fail(sequence));
                continue;
            }

            if pending.resend_after == RESEND_MAX {
                // The command is probably waiting in the state machine. Proposing it again shows that its client is
                // still waiting.
                pending.proposed_in = None;
            }
            pending.timer = pending.deadline.min(now + pending.resend_after);
            pending.resend_after = (pending.resend_after * 2).min(RESEND_MAX);
            self.timers.insert((pending.timer, sequence));
            retry.push(sequence);
        }

        (failed, retry)
    }

    /// Fails the requests of a group that has had no leader for a while.
    pub(super) fn fail_group(&mut self, group: GroupId) -> Vec<(RequestId, Outcome)> {
        self.of_group(group).into_iter().filter_map(|sequence| self.fail(sequence)).collect()
    }

    fn fail(&mut self, sequence: u64) -> Option<(RequestId, Outcome)> {
        self.end(sequence).map(|pending| (pending.id, Err(pending.failure())))
    }

    pub(super) fn of_group(&self, group: GroupId) -> Vec<u64> {
        self.by_group.range((group, 0)..=(group, u64::MAX)).map(|(_, sequence)| *sequence).collect()
    }

    /// Retries soon all requests that were forwarded to a disconnected member, because they may be lost.
    pub(super) fn disconnected(&mut self, now: Duration, peer: MemberId) {
        let sent = self.pending.iter().filter(|(_, pending)| pending.sent_to == Some(peer));
        for sequence in sent.map(|(sequence, _)| *sequence).collect::<Vec<_>>() {
            self.retry_soon(now, sequence);
        }
    }
}

impl Pending {
    fn is_in_doubt(&self) -> bool {
        matches!(self.content, Content::Execute { .. }) && (self.logged || !self.forwards.is_empty())
    }

    /// The failure to report when the request is given up.
    fn failure(&self) -> Failure {
        if self.is_in_doubt() { Failure::Unknown } else { Failure::Unavailable }
    }
}

#[cfg(test)]
mod tests;
