//! Membership changes: one at a time, by joint consensus if voters change (§4.3).

use std::collections::BTreeSet;

use crate::broken::BrokenRule;
use crate::core::{Raft, State};
use crate::effects::Refusal;
use crate::message::Body;
use crate::types::{Configuration, Index, MemberId, Payload};

impl Raft {
    pub(crate) fn change(&mut self, expected: Index, target: Configuration) -> Result<(), Refusal> {
        let first = self.leading()?.first;
        if self.commit < first {
            // Entries committed by an earlier leader could still replace the current configuration.
            return Err(Refusal::NotEstablished);
        }
        let twice = target.voters.intersection(&target.learners).next().is_some();
        if target.voters.is_empty() || twice || target.is_joint() {
            return Err(Refusal::Malformed);
        }
        let current = self.log.configuration();
        let actual = self.log.configuration_index();
        if current.is_joint() || actual > self.commit {
            return Err(Refusal::ChangeUnderWay);
        }
        if actual != expected {
            return Err(Refusal::Unexpected { expected, actual });
        }
        if target == *current {
            return Ok(());
        }
        let next = if target.voters == current.voters || self.settings.breaks(BrokenRule::SkipJoint) {
            target
        } else {
            joint(current, target)
        };
        self.append_configuration(next);
        Ok(())
    }

    fn append_configuration(&mut self, configuration: Configuration) {
        self.append_own(self.log.last_time(), Payload::Configuration(configuration));
        self.sync_peers(self.log.last().index);
        self.replicate();
    }

    /// Runs on the leader once the current configuration is committed. Ends a joint configuration, also one of an
    /// earlier leader. Steps down if this member is no longer a voter (§4.2.2).
    pub(crate) fn advance_configuration(&mut self) {
        let State::Leader(lead) = &self.state else { return };
        if self.commit < lead.first || self.log.configuration_index() > self.commit {
            return;
        }
        let configuration = self.log.configuration();
        if configuration.is_joint() {
            if lead.transfer.is_none() {
                self.append_configuration(final_configuration(configuration));
            }
        } else if !configuration.voters.contains(&self.id) {
            self.hand_over();
        }
    }

    /// Steps down after asking the most up-to-date voter to start an election, so that the group does not wait for a
    /// timeout.
    fn hand_over(&mut self) {
        let State::Leader(lead) = &self.state else { return };
        let matched = |id: &MemberId| lead.peers.get(id).map(|peer| peer.matched);
        // Reversed, because `max_by_key` returns the last of several equal members.
        let successor = self.log.configuration().voters.iter().rev().copied().max_by_key(matched);
        if let Some(successor) = successor {
            self.send(successor, Body::TimeoutNow);
        }
        self.become_follower(self.hard.term, None);
    }
}

fn joint(current: &Configuration, target: Configuration) -> Configuration {
    let mut addresses = current.addresses.clone();
    addresses.extend(target.addresses);
    with_needed_addresses(Configuration { outgoing: current.voters.clone(), addresses, ..target })
}

fn final_configuration(joint: &Configuration) -> Configuration {
    with_needed_addresses(Configuration { outgoing: BTreeSet::new(), ..joint.clone() })
}

fn with_needed_addresses(mut configuration: Configuration) -> Configuration {
    let members = configuration.members();
    configuration.addresses.retain(|id, _| members.contains(id));
    configuration
}
