//! Makes the server read-only before a volume is full. A member that cannot apply a transaction of another one leaves
//! the cluster as inconsistent, and a server without free space does not start.
//!
//! Writes through any member reach every volume, so all members refuse them while one volume is nearly full. Replicated
//! transactions and administrators are not affected.

use std::time::{Duration, Instant};

use quartet_client::galera::is_volume_full;

use super::{Event, Manager};
use crate::decide::view::{Phase, ServerState};
use crate::error::chain;

const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The setting `read_only` of one run of the server.
#[derive(Debug)]
pub(super) enum ReadOnly {
    Is(bool),
    Changing,
    /// A change failed at this time, and may have taken effect.
    Unknown(Instant),
}

impl ReadOnly {
    fn begin_change(&mut self, wanted: bool, now: Instant) -> bool {
        let due = match *self {
            Self::Is(current) => current != wanted,
            Self::Changing => false,
            Self::Unknown(since) => now - since >= RETRY_AFTER,
        };
        if due {
            *self = Self::Changing;
        }
        due
    }
}

impl Manager {
    pub(super) fn guard_space(&mut self, now: Instant) {
        if !matches!(self.phase(now), Phase::Running(ServerState::Primary { .. })) {
            return;
        }
        let wanted = self.is_any_volume_full();
        let Some(running) = self.state.running_mut() else { return };
        if running.read_only.begin_change(wanted, now) {
            let sql = running.sql.clone();
            self.spawn_step(async move {
                Event::ReadOnlySet(
                    sql.set_read_only(wanted).await.map(|()| wanted).map_err(|error| chain(&error)),
                )
            });
        }
    }

    pub(super) fn read_only_set(&mut self, result: Result<bool, String>) {
        // A server that was started meanwhile has its own setting.
        let running =
            self.state.running_mut().filter(|running| matches!(running.read_only, ReadOnly::Changing));
        let Some(running) = running else { return };
        match &result {
            Ok(true) => tracing::warn!("a volume is nearly full, so the server is read-only"),
            Ok(false) => tracing::info!("the volumes have room, so the server accepts writes"),
            Err(error) => tracing::warn!(error, "cannot change read_only"),
        }
        running.read_only = result.map_or_else(|_| ReadOnly::Unknown(Instant::now()), ReadOnly::Is);
    }

    fn is_any_volume_full(&self) -> bool {
        let mut reports = self.peers.now().into_iter().filter_map(|peer| peer.report);
        self.volume.room().is_ok_and(|(free, total)| is_volume_full(free, total))
            || reports.any(|report| report.primary && report.volume_full)
    }
}

#[cfg(test)]
mod tests {
    use quartet_client::galera::PeerReport;

    use super::*;
    use crate::decide::Start;
    use crate::manager::fixture::Fixture;
    use crate::manager::running_server::StartCleanup;
    use crate::peers::tests::report;

    #[tokio::test]
    async fn the_server_is_read_only_while_the_volume_of_a_member_of_its_component_is_full() {
        let mut it = Fixture::new();
        it.start_server(&Start::Found).cleanup = StartCleanup::Done;
        it.report_status(&[], Duration::ZERO, 0);
        let changes = |manager: &mut Manager, primary, volume_full, later| {
            manager.peers.add_report(PeerReport { primary, volume_full, ..report(1, None, true) });
            manager.guard_space(Instant::now() + later);
            matches!(manager.state.running().unwrap().read_only, ReadOnly::Changing)
        };
        let manager = &mut it.manager;
        assert!(!changes(manager, true, false, Duration::ZERO));
        assert!(!changes(manager, false, true, Duration::ZERO), "it receives no writes");
        assert!(changes(manager, true, true, Duration::ZERO));
        manager.read_only_set(Err("timed out".into()));
        assert!(changes(manager, true, true, RETRY_AFTER));
        manager.read_only_set(Ok(true));
        assert!(!changes(manager, true, true, Duration::ZERO));
        assert!(changes(manager, true, false, Duration::ZERO));
    }
}
