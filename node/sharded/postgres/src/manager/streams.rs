//! The configuration for [change streams](crate::streams), and the removal of copies after they were turned off.

use std::collections::BTreeMap;

use quartet_topology::message::{Assignment, Duty, Id, Role};

use super::{Manager, StepError, upstream};
use crate::config;
use crate::reporter::Status;
use crate::streams::{copies, feeds};

#[derive(Default)]
pub(super) struct StreamSettings {
    /// The standbys that consumers must wait for. They remain when the lease ends, as long as PostgreSQL may run.
    awaited: Option<Vec<Id>>,
    /// Neither the settings nor the primary ask for streams to be kept.
    pub(super) is_off: bool,
    /// The running standby has copies of slots that are no longer wanted. Only a restart removes them.
    pub(super) has_unwanted_copies: bool,
}

impl Manager {
    pub(super) fn check_streams(&mut self, status: &Status) {
        let Status { assignment, probe, .. } = status;
        if matches!(assignment.duty(), Duty::Lead | Duty::Yield) {
            self.streams.awaited = assignment.streams.as_ref().map(|streams| streams.awaited.members.clone());
        }

        let is_wanted = self.parts.inputs.borrow().additions.keep_change_streams;
        self.streams.is_off = !is_wanted && assignment.streams.is_none();
        self.streams.has_unwanted_copies =
            self.streams.is_off && probe.role == Role::Standby && probe.has_kept_slots;
    }

    /// PostgreSQL must not run.
    pub(super) fn delete_copies(&self) -> Result<(), StepError> {
        let data = self.parts.volume.pgdata();
        copies::delete(&data).map_err(|source| StepError::Write { path: data.display().to_string(), source })
    }

    /// Whether consumers of this server may be waiting for standbys.
    pub(super) fn keeps_streams(&self) -> bool {
        self.streams.awaited.is_some()
    }

    /// More lines for the configuration. There are none unless streams are kept, so PostgreSQL 15 never gets any.
    pub(super) fn stream_parameters(&self, assignment: &Assignment) -> String {
        let mut parameters = BTreeMap::new();
        if let Some(awaited) = &self.streams.awaited {
            parameters.insert("synchronized_standby_slots".to_owned(), feeds::names(awaited));
        }

        // Without a feed, the rows that a copy needs would hold back `VACUUM` in all tables.
        let needs_feed = assignment.streams.is_some() || self.streams.has_unwanted_copies;
        if let Some(primary) = upstream(assignment).filter(|primary| primary.has_feed && needs_feed) {
            parameters.insert("primary_slot_name".to_owned(), feeds::name(self.id.ordinal));
            // Copying needs `hot_standby_feedback`, which is off for a full primary.
            parameters.insert("sync_replication_slots".to_owned(), (!primary.full).to_string());
        }
        config::lines(&parameters)
    }
}
