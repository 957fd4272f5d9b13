//! Collects the status of a member.

use super::Engine;
use super::api::{GroupReport, Report};
use super::group::Group;
use crate::state_machine::StateMachine;

impl<S: StateMachine> Engine<S> {
    pub fn report(&self) -> Report {
        Report {
            id: self.identity.id,
            cluster: self.running_cluster().filter(|_| self.joining.is_none()),
            damage: None,
            trouble: self.trouble(),
            short_of_space: self.short_of_space,
            size: self.size(),
            capacity_bytes: self.capacity_bytes(),
            groups: self.groups.values().map(Group::report).collect(),
        }
    }
}

impl<S: StateMachine> Group<S> {
    fn report(&self) -> GroupReport {
        let raft = &self.raft;
        let standing = raft.standing();

        GroupReport {
            group: self.id,
            role: standing.role,
            term: standing.term,
            leader: standing.leader,
            last: raft.last(),
            committed: raft.committed(),
            applied: self.applied,
            time: self.applied_time,
            configuration: raft.configuration().clone(),
            configuration_index: raft.configuration_index(),
            configuration_committed: raft.configuration_committed(),
            previous_term: self.previous_term,
            progress: raft.progress().into_iter().collect(),
        }
    }
}
