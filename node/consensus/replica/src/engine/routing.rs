//! Takes requests to the leader of their group, and results back to the requester.

use std::time::Duration;

use quartet_raft::MemberId;

use super::Engine;
use super::api::{Request, RequestId};
use super::envelope::Envelope;
use super::group::Requester;
use super::requests::{Leader, Step};
use crate::wire::{Failure, Forwarded, PeerMessage};
use crate::{GroupId, StateMachine};

impl<S: StateMachine> Engine<S> {
    /// Accepts a request of one of this member's clients, unless too many are pending.
    pub(super) fn request(&mut self, now: Duration, id: RequestId, timeout: Duration, request: Request) {
        let growing_max = self.growing_requests_max();
        let limit = match &request {
            // The count is checked first, because `may_grow` decodes the whole command.
            Request::Execute { group, command, .. }
                if self.requests.count() >= growing_max && self.may_grow(*group, command) =>
            {
                growing_max
            }
            _ => self.settings.requests_max,
        };

        match self.requests.begin(now, id, timeout, request, limit) {
            None => self.answers.push((id, Err(Failure::Full))),
            Some(sequence) => self.route(now, sequence),
        }
    }

    /// Keeps room for requests that free resources, because others may be waiting for them.
    pub(super) fn growing_requests_max(&self) -> usize {
        self.settings.requests_max / 4 * 3
    }

    fn may_grow(&self, group: GroupId, command: &[u8]) -> bool {
        self.groups.get(&group).is_none_or(|group| group.machine.may_grow(command))
    }

    /// Makes one attempt for a pending request: queues it if this member leads its group, or forwards it to the leader.
    pub(super) fn route(&mut self, now: Duration, sequence: u64) {
        // The run number, which orders this member's commands, must be on disk first.
        if self.synced == 0 {
            return;
        }
        let Some(group) = self.requests.group(sequence).and_then(|group| self.groups.get_mut(&group)) else {
            return;
        };

        let leader = match group.leader() {
            Some(leader) if leader == self.identity.id => Leader::Here(group.raft.standing().term),
            Some(leader) => Leader::There(leader),
            None => Leader::Unknown,
        };
        let members = group.raft.configuration();
        let is_removed = !members.voters.is_empty() && !members.contains(self.identity.id);
        // A removed member learns of no new leader. A request that is in no log was not executed.
        if matches!(leader, Leader::Unknown) && is_removed && !self.requests.is_in_doubt(sequence) {
            self.answers.extend(self.requests.refused(now, sequence, Failure::NotMember));
            return;
        }

        match self.requests.route(now, sequence, leader) {
            Step::Wait => {}
            Step::Propose { command_id, entry } => {
                let group = group.id;
                if let Err(failure) = self.submit(group, Requester::Here { sequence }, command_id, entry) {
                    self.answers.extend(self.requests.refused(now, sequence, failure));
                }
            }
            Step::Query { sequence, query } => group.queries.push((Requester::Here { sequence }, query)),
            Step::Forward { to, message } => self.outbox.send.push((to, message)),
        }
    }

    /// Queues a request that another member has forwarded, if this member leads its group.
    pub(super) fn receive_forward(&mut self, from: MemberId, id: u64, group: GroupId, request: Forwarded) {
        let refuse = |failure| (from, PeerMessage::ForwardReply { id, result: Err(failure) });
        let Some(group) = self.groups.get_mut(&group).filter(|group| group.leads()) else {
            self.outbox.send.push(refuse(Failure::Unavailable));
            return;
        };
        if group.commands.len() + group.queries.len() >= self.settings.requests_max {
            self.outbox.send.push(refuse(Failure::Full));
            return;
        }
        // Only members of the group have sessions. A removed member must not appear to work.
        if !group.raft.configuration().contains(from) {
            self.outbox.send.push(refuse(Failure::NotMember));
            return;
        }

        let requester = Requester::Peer { member: from, id };
        match request {
            Forwarded::Query { query } => group.queries.push((requester, query)),
            Forwarded::Execute { entry } => match Envelope::decode(entry.clone()) {
                Some(envelope) if envelope.command_id.member == from => {
                    let group = group.id;
                    if let Err(failure) = self.submit(group, requester, envelope.command_id, entry) {
                        self.outbox.send.push(refuse(failure));
                    }
                }
                _ => self.outbox.send.push(refuse(Failure::Unavailable)),
            },
        }
    }

    /// Delivers results to the requesters, and routes the requests of groups whose leader changed.
    pub(super) fn deliver_results(&mut self, now: Duration) {
        // Requests that are routed again can have results at once.
        loop {
            self.record_proposed();
            self.deliver_settled();
            self.deliver_replies(now);

            let changed_groups = std::mem::take(&mut self.outbox.changed_groups);
            if changed_groups.is_empty() {
                return;
            }
            for id in changed_groups {
                self.new_standings.extend(self.groups.get(&id).map(|group| (id, group.raft.standing())));
                self.route_again(now, id);
            }
        }
    }

    fn record_proposed(&mut self) {
        for command_id in std::mem::take(&mut self.outbox.proposed) {
            if self.requests.is_own(command_id) {
                self.requests.proposed(command_id);
            }
        }
    }

    /// Every member has the outcomes of all applied commands. It passes on those of its own clients, and the leader also
    /// those of other members.
    fn deliver_settled(&mut self) {
        for (group, command_id, outcome) in std::mem::take(&mut self.outbox.settled) {
            let Some(group) = self.groups.get(&group) else { continue };
            let requester = if self.requests.is_own(command_id) {
                Requester::Here { sequence: command_id.sequence }
            } else if group.leads() {
                Requester::Peer { member: command_id.member, id: command_id.sequence }
            } else {
                continue;
            };

            match (outcome, requester) {
                (Ok(answer), _) => {
                    self.outbox.reply(requester, group.machine.attach(group.machine.complete(answer)));
                }
                // This failure is final. In `replies`, it would count as a refusal, which may be retried.
                (failed, Requester::Here { sequence }) => {
                    self.answers.extend(self.requests.finish(sequence, failed));
                }
                (failed, Requester::Peer { .. }) => self.outbox.replies.push((requester, failed)),
            }
        }
    }

    fn deliver_replies(&mut self, now: Duration) {
        for (requester, outcome) in std::mem::take(&mut self.outbox.replies) {
            match requester {
                Requester::Here { sequence } => {
                    let answer = match outcome {
                        Ok(body) => self.requests.finish(sequence, Ok(body)),
                        Err(failure) => self.requests.refused(now, sequence, failure),
                    };
                    self.answers.extend(answer);
                }
                Requester::Peer { member, id } => {
                    self.outbox.send.push((member, PeerMessage::ForwardReply { id, result: outcome }));
                }
            }
        }
    }

    /// Makes a new attempt for each pending request of a group.
    fn route_again(&mut self, now: Duration, id: GroupId) {
        for sequence in self.requests.of_group(id) {
            self.route(now, sequence);
        }
        if let Some(group) = self.groups.get_mut(&id) {
            group.flush(now, &mut self.outbox);
        }
    }
}
