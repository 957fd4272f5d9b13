//! Collects the status of a member.

use std::time::Duration;

use super::Engine;
use super::api::{GroupReport, Report, Vitals};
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

    pub(crate) fn vitals(&self) -> Vitals {
        let incoming: Vec<_> = self.groups.values().filter_map(Group::incoming_progress).collect();
        // At the limit, the count still drops a little whenever requests end.
        let requests_max = self.growing_requests_max();
        let is_reached = self.requests.count() >= requests_max - requests_max / 100;

        Vitals {
            disk_wait: self.disk.hangs(Duration::ZERO).unwrap_or_default(),
            received_bytes: incoming.iter().map(|snapshot| snapshot.done_bytes).sum(),
            is_installing: incoming.iter().any(|snapshot| snapshot.done_bytes == snapshot.total_bytes),
            reached_requests_max: is_reached.then_some(requests_max),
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
