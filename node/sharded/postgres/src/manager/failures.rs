//! Notices crashes and failed starts of the server, and records them in the journal.

use std::time::Instant;

use quartet_backup::Journal;
use quartet_topology::fence::FenceState;

use super::{Manager, StepError};
use crate::server::{Server, is_alive, kill_all};
use crate::tools::ToolError;

impl Manager {
    pub(super) fn journal(&self) -> &Journal {
        self.parts.options.backups.journal()
    }

    pub(super) async fn check_exit(&mut self) -> Result<(), StepError> {
        let Some(how) = self.server.as_ref().and_then(Server::has_ended) else { return Ok(()) };
        tracing::warn!(how, "PostgreSQL exited");
        let reached_recovery = self.server.as_ref().is_some_and(Server::has_reached_recovery);
        let start_error = self.server.take().and_then(|server| server.start_error());
        // Backends of a killed server continue until they notice it.
        kill_all(&self.parts.volume.pgdata());
        self.parts.fence.change(FenceState::record_exit);
        self.update_facts();
        if self.has_served {
            self.record_failure(&format!("PostgreSQL exited ({how})"));
            return Ok(());
        }

        self.failed_starts += 1;
        let error = start_error.map_or(StepError::Exited(how), StepError::StartRefused);
        self.record_failure(&error.to_string());
        self.start_error = Some(error.to_string());
        // Anything else, such as a parameter or a missing library, would stop a copy from starting too.
        if reached_recovery || self.is_data_refused().await {
            self.failed_recoveries += 1;
        }
        Err(error)
    }

    pub(super) fn forget_failed_starts(&mut self) {
        self.failed_starts = 0;
        self.failed_recoveries = 0;
        self.start_error = None;
    }

    /// Whether PostgreSQL refuses the directory or its control file even without parameters. It checks both to show this
    /// setting.
    async fn is_data_refused(&self) -> bool {
        let data = self.parts.volume.pgdata().display().to_string();
        let arguments = ["-C", "data_checksums", "-D", &data, "--config-file=/dev/null"];
        let shown = self.parts.programs.run(&self.parts.children, "postgres", &arguments).await;
        matches!(shown, Err(ToolError::Failed { .. }))
    }

    /// When one process crashes, the server replaces all others and recovers. Nothing else ends its checkpointer.
    /// `probed`: the checkpointer at the last successful probe.
    pub(super) fn check_crash(&mut self, probed: Option<i32>) {
        self.oom_kills.poll(Instant::now());
        let has_ended = self.checkpointer.take_if(|known| !is_alive(*known)).is_some();
        if !self.server.as_ref().is_some_and(Server::is_alive) {
            self.checkpointer = None;
            return;
        }

        if has_ended {
            self.record_failure("a process of PostgreSQL crashed, which ended all sessions");
        }
        if probed.is_some_and(is_alive) {
            self.checkpointer = probed;
            self.journal().record_serving();
        }
    }

    /// A program such as `initdb` can lack memory, too.
    pub(super) fn check_killed_tool(&mut self, error: &StepError) {
        if matches!(error, StepError::Tool(_)) && self.oom_kills.take_recent(Instant::now()) {
            self.journal().record_failure("a program that prepares PostgreSQL's data was killed", true);
        }
    }

    fn record_failure(&mut self, message: &str) {
        // A primary that was replaced is killed on purpose.
        if !self.parts.fence.has_killed() {
            let out_of_memory = self.oom_kills.take_recent(Instant::now());
            self.journal().record_failure(message, out_of_memory);
        }
    }
}
