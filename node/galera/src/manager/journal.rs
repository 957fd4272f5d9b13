//! Records failures of the server and full copies in the member's journal.

use std::time::Instant;

use quartet_backup::RunningTask;
use quartet_client::journal::LongTask;
use quartet_supervise::OomKills;

use super::Manager;
use super::running_server::StartCleanup;
use super::state::State;
use crate::decide::{Join, Start};
use crate::volume::Joining;

pub(super) struct Recording {
    oom_kills: OomKills,
    /// Why the current start asks for a full copy, if it does. None if the member had no data.
    cause_of_copy: Option<String>,
    copy: Option<RunningTask>,
}

impl Recording {
    pub(super) fn new() -> Self {
        Self { oom_kills: OomKills::of_container(), cause_of_copy: None, copy: None }
    }
}

impl Manager {
    /// Called while the state still describes the data.
    pub(super) fn record_start(&mut self, start: &Start) {
        let was_copying = matches!(self.volume.joining(), Ok(Some(joining)) if joining.from.is_none());
        let cause = match (start, &self.state) {
            (Start::Join(Join { from: Some(_), .. }), _) => {
                // `votes::before_join` may still give up the position.
                Some("a failed or unconfirmed statement may have made its data differ")
            }
            _ if was_copying => None,
            (_, State::Unusable { why, .. }) => Some(why.as_str()),
            (_, State::Unreadable) => Some("its data is corrupt"),
            (_, State::Stopped { torn: true, .. }) => Some("its server was killed during a DDL statement"),
            (_, State::Stopped { .. }) if self.receives_resync() => Some("a resync was requested"),
            (_, State::Stopped { .. }) => Some("the cluster has started a new history"),
            _ => None,
        };
        self.recording.cause_of_copy = cause.map(str::to_owned);
    }

    pub(super) fn update_journal(&mut self, now: Instant) {
        self.recording.oom_kills.poll(now);
        let journal = self.options.backups.journal();
        let running = self.state.running().filter(|running| running.stop_requested.is_none());
        if running.is_some_and(|running| running.is_start_complete() && running.synced_since.is_some()) {
            journal.record_serving();
        }

        if running.is_none_or(|running| running.cleanup != StartCleanup::Pending) {
            self.recording.copy = None;
        } else if let Some(copy) = &self.recording.copy {
            if let Some(bytes) = self.received_bytes() {
                copy.set_bytes(bytes);
            }
        } else if let Some(joining) = self.join_that_replaced_data() {
            self.recording.copy = Some(journal.begin(LongTask::Copy, None));
            if joining.from.is_some() {
                journal.record_full_copy("the donor's gcache does not have all transactions that it missed");
            } else if let Some(cause) = &self.recording.cause_of_copy {
                journal.record_full_copy(cause);
            }
        }
    }

    /// The message must not quote the server, whose errors can contain rows.
    pub(super) fn record_failure(&mut self, message: &str) {
        let out_of_memory = self.recording.oom_kills.take_recent(Instant::now());
        self.options.backups.journal().record_failure(message, out_of_memory);
    }

    /// A step runs a server of its own, for example to recover from a crash.
    pub(super) fn record_failed_step(&mut self) {
        if self.recording.oom_kills.take_recent(Instant::now()) {
            self.options
                .backups
                .journal()
                .record_failure("MariaDB was killed while it prepared its data", true);
        }
    }

    /// The donor chooses the kind of transfer. A full copy removes the join's marker from the data.
    fn join_that_replaced_data(&self) -> Option<Joining> {
        self.volume.joining().ok()?.filter(|joining| matches!(self.volume.witnessed(joining), Ok(false)))
    }
}
