//! Passes what the manager knows to the checks in `findings`. The manager never reads their findings.

use std::io;
use std::time::Instant;

use quartet_client::galera::PeerReport;
use tokio::task::JoinHandle;

use super::Manager;
use super::space::ReadOnly;
use crate::findings::{Checker, ServerFacts};
use crate::server::damage::DataFault;
use crate::server::status::Status;

impl Manager {
    pub(crate) fn with_checker(self, checker: Checker) -> Self {
        Self { checker, ..self }
    }

    /// `status`: the server's current one.
    pub(super) fn inform_checker(&mut self, now: Instant, status: Option<&Status>) {
        let facts = status.and_then(|status| self.server_facts(now, status));
        self.checker.facts.send_if_modified(|known| std::mem::replace(known, facts) != facts);
        self.record_data_faults();
    }

    fn server_facts(&self, now: Instant, status: &Status) -> Option<ServerFacts> {
        let running = self.state.running()?;
        if !running.is_start_complete() || running.stop_requested.is_some() || !status.is_primary() {
            return None;
        }

        let position = status.position();
        let is_ahead = |peer: &PeerReport| {
            let positions = peer.position.zip(position).filter(|_| peer.primary);
            positions.is_some_and(|(other, own)| other.cluster == own.cluster && other.seqno > own.seqno)
        };
        let is_paused_by_client = running.is_paused_by_client();
        let is_paused_by_us = running.server.was_paused() && !is_paused_by_client;

        Some(ServerFacts {
            run: self.run,
            position,
            is_behind: self.any_peer(is_ahead),
            is_alone: !running.group_is_larger_than(1),
            is_paused_by_client: is_paused_by_client && running.server.is_paused(),
            is_copied: status.is_donor() && (running.server.is_donor() || is_paused_by_us),
            backup_runs: running.backup_runs(now),
            guards_space: !matches!(running.read_only, ReadOnly::Is(false)),
        })
    }

    /// Waits for the end of the start, which clears the record after a full copy: that copy may be damaged too.
    fn record_data_faults(&mut self) {
        let Some(running) = self.state.running().filter(|running| running.is_start_complete()) else {
            return;
        };
        // One at a time, because the volume may hang.
        if !self.recording_faults.as_ref().is_none_or(JoinHandle::is_finished) {
            return;
        }
        let faults = running.server.take_data_faults();
        if faults.is_empty() {
            return;
        }

        let findings = self.checker.findings.clone();
        self.recording_faults = Some(tokio::task::spawn_blocking(move || {
            for fault in faults {
                match fault {
                    DataFault::Damage(place) => findings.damage_found(&place),
                    DataFault::Read(error) => findings.volume_error(&io::Error::from_raw_os_error(error)),
                }
            }
        }));
    }
}
