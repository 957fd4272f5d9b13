//! The instance's status for probes, people and the operator.

use quartet_client::database::{InstanceReport, InstanceState, Lsn, VolumeReport};
use quartet_topology::message::Role;

use super::switchover::DrainState;
use super::{Manager, upstream};
use crate::decide::{Data, Step};
use crate::reporter::Status;

const PAUSED: &str = "PostgreSQL is paused until the instance has a lease again";

impl Manager {
    pub(super) fn publish(&self, status: &Status) {
        let options = &self.parts.options;
        let reason = Some(status.assignment.reason.clone()).filter(|reason| !reason.is_empty());
        let unreadable = self.parts.volume.inspect().err().map(|error| error.to_string());
        let refused = self.parameters.error.clone().or_else(|| self.jobs.schema_error.clone());
        let refused = self.collations.problem().or(refused);
        let failure = self.message.clone().or(unreadable).or_else(|| self.start_error.clone());
        let mut message = failure.or_else(|| status.error.clone()).or(reason);
        if self.parts.fence.state().is_paused() {
            message = Some(message.map_or_else(|| PAUSED.into(), |why| format!("{PAUSED}. {why}")));
        }

        let report = InstanceReport {
            shard: options.shard,
            ordinal: options.ordinal,
            incarnation: format!("{:016x}", self.id.incarnation),
            version: env!("CARGO_PKG_VERSION").into(),
            state: self.state(status),
            term: status.assignment.term,
            timeline: status.probe.timeline,
            received: Lsn(status.probe.received),
            replayed: Lsn(status.probe.replayed),
            message,
            draining: self.is_stopping || !matches!(self.drain, DrainState::NotRequested),
            schema_error: refused.or_else(|| self.jobs.problem.borrow().clone()),
            pending_restart: (status.probe.pending_restart || self.streams.has_unwanted_copies)
                && status.server == self.current_server()
                && !(status.probe.role == Role::Primary && self.parameters.lowers_limits()),
            volume: VolumeReport {
                size_bytes: self.space.total,
                free_bytes: self.space.free,
                full: self.full,
            },
        };
        self.parts.report.send_if_modified(|current| {
            let changed = *current != report;
            *current = report;
            changed
        });
    }

    fn state(&self, status: &Status) -> InstanceState {
        if self.is_stopping {
            return InstanceState::Stopping;
        }
        match self.running_step {
            Some(Step::Initialise) => return InstanceState::Initialising,
            Some(Step::Rewind) => return InstanceState::Rewinding,
            Some(Step::Clone) => return InstanceState::Cloning,
            _ => {}
        }
        if self.current_server().is_none() {
            let empty = self.parts.volume.data() == Data::Empty;
            return if empty { InstanceState::Empty } else { InstanceState::Stopped };
        }
        match status.probe.role {
            _ if status.server != self.current_server() => InstanceState::Stopped,
            _ if self.parts.fence.state().hides_server() => InstanceState::Stopped,
            Role::Stopped => InstanceState::Stopped,
            Role::Primary => InstanceState::Primary,
            Role::Standby if upstream(&status.assignment).is_some_and(|primary| primary.streaming) => {
                InstanceState::Standby
            }
            Role::Standby => InstanceState::CatchingUp,
        }
    }
}
