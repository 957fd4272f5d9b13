//! Background work, and how a server is stopped.

use std::sync::Arc;
use std::time::Instant;

use super::message::LastError;
use super::running_server::{HUNG_AFTER, StartCleanup};
use super::{Event, Manager, Mark, step};
use crate::error::chain;
use crate::schema::accounts::Account;
use crate::server::CatchUp;
use crate::server::config::SOCKET;
use crate::server::id;
use crate::server::sql::Sql;
use crate::server::upgrade::upgrade;
use crate::streams;
use crate::unreplicated::votes;

impl Manager {
    /// Does background work, and kills a server that hangs or does not stop.
    pub(super) fn maintain(&mut self, now: Instant) {
        self.note_restarts(now);
        self.note_votes();
        self.continue_resync(now);
        self.close_idle_clients(now);
        self.check_tables(now);
        self.guard_space(now);
        self.watch_progress(now);
        self.watch_appliers(now);
        self.update_journal(now);
        let Some(running) = self.state.running_mut() else { return };
        running.update(now);
        running.blocked_backup.watch(running.server.is_paused(), &running.sql);
        if running.is_expelled()
            && std::mem::replace(&mut self.mark, Mark::Inconsistent) != Mark::Inconsistent
        {
            let volume = Arc::clone(&self.volume);
            // For the next manager, in case this one stops first. If this fails, this manager still knows it.
            tokio::task::spawn_blocking(move || volume.note_expelled());
        }
        // Deadlocked appliers never end, so such a server has nothing to finish once it has left its group.
        let is_stuck = self.deadlock.was_found_in(self.run) && !running.server.is_accepted();
        if is_stuck || running.fails_to_stop(now) {
            // That does not damage its data.
            running.server.kill();
        }
        if running.hangs(now) {
            tracing::error!("the server hangs, killing it");
            self.record_failure("MariaDB did not respond, and was killed");
            let why = format!("the server did not respond for {} s and was killed", HUNG_AFTER.as_secs());
            self.last_error = Some(LastError::Other(why));
            self.kill_server(now);
            return;
        }
        if running.server.catch_up() == CatchUp::IstFailed && running.stop_requested.is_none() {
            tracing::warn!("the server did not receive all missing transactions, restarting it");
            self.kill_server(now);
            return;
        }
        if running.server.has_lost_vote(now) && running.stop_requested.is_none() {
            let why = "Galera lost this member's vote on a failed statement, so the server was restarted";
            tracing::error!("{why}");
            self.last_error = Some(LastError::Other(why.to_owned()));
            self.kill_server(now);
            return;
        }
        if running.may_remove_markers() {
            running.cleanup = StartCleanup::RemovingMarkers;
            let volume = Arc::clone(&self.volume);
            let history = running.last_position().map(|position| position.cluster);
            let findings = self.checker.findings.clone();
            self.spawn_blocking_step(move || {
                Event::MarkersRemoved(step::remove_markers(&volume, history, &findings))
            });
        } else if running.may_upgrade()
            && let Ok(version) = self.installed.version
        {
            running.cleanup = StartCleanup::Upgrading;
            let founding = running.founding;
            let history = running.last_position().map(|position| position.cluster);
            let (volume, children) = (Arc::clone(&self.volume), self.children.clone());
            let socket = self.options.run_dir.join(SOCKET);
            let (options, run) = (Arc::clone(&self.options), self.run);
            let client = self.client.clone();
            self.spawn_step(async move {
                if let Some(client) = client
                    && let Err(error) = votes::after_join(&client, &volume).await
                {
                    tracing::warn!(error = chain(&*error), "restarting the server");
                    return Event::StartFailed(run);
                }

                let sql = Sql::new(&socket);
                if let Some(history) = history.filter(|_| id::is_needed(&options.server_config))
                    && let checked @ (Ok(false) | Err(_)) = id::fits(&sql, history).await
                {
                    tracing::warn!(?checked, "restarting the server: its ID may be that of another history");
                    return Event::StartFailed(run);
                }

                let upgraded = upgrade(&children, volume.data(), &socket, version, founding).await;

                // The member that applies the schema does this too, but it may still run an earlier release.
                if let Err(error) = Account::Reader.create(&sql).await {
                    tracing::warn!(
                        error = chain(&error),
                        "cannot create the account that reads users' tables"
                    );
                }

                match streams::mark_start(&sql, &options).await {
                    Ok(()) => Event::Upgraded(upgraded),
                    Err(error) => {
                        tracing::error!(%error, "cannot prepare the binary log");
                        Event::StartFailed(run)
                    }
                }
            });
        }
    }

    pub(super) fn stop_server(&mut self, now: Instant) {
        if let Some(running) = self.state.running_mut()
            && running.stop_requested.is_none()
        {
            running.stop_requested = Some(now);
            running.server.terminate();
        }
    }

    pub(super) fn kill_server(&mut self, now: Instant) {
        if let Some(running) = self.state.running_mut() {
            running.stop_requested.get_or_insert(now);
            running.server.kill();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::decide::{Join, Start};
    use crate::manager::fixture::{FEW_FAILED_POLLS, Fixture};

    #[tokio::test]
    async fn a_hanging_server_is_killed_unless_the_manager_was_paused_too() {
        let joins = Start::Join(Join { addresses: vec![], donors: vec![], from: None, group: None });
        let killed = |synced: bool, failed_polls: u32| {
            let mut it = Fixture::new();
            it.start_server(&joins).cleanup = StartCleanup::Done;
            let joiner: &[(&str, &str)] = if synced { &[] } else { &[("wsrep_local_state", "1")] };
            it.report_status(joiner, Duration::ZERO, 0);
            it.report_status(joiner, HUNG_AFTER, failed_polls);
            let hung = it.manager.to_publish(Instant::now()).hung.is_some();
            it.manager.maintain(Instant::now());
            assert_eq!(
                it.manager.state.running().unwrap().stop_requested.is_some(),
                hung,
                "probes and the manager must agree"
            );
            hung
        };
        assert!(killed(true, 60));
        assert!(!killed(true, FEW_FAILED_POLLS), "it was hardly polled");
        assert!(!killed(false, 60), "it is still applying transactions");
    }

    #[tokio::test]
    async fn a_stopping_server_has_a_minute_to_leave_its_group_and_then_one_without_progress() {
        let mut it = Fixture::new();
        it.start_server(&Start::Found).server.writes("0 [Note] WSREP: Shifting JOINED -> SYNCED (TO: 7)");
        it.report_status(&[], Duration::ZERO, 0);
        let began = Instant::now();
        let at = |second| began + Duration::from_secs(second);
        it.manager.stop_server(began);

        let running = it.manager.state.running_mut().unwrap();
        assert_eq!([59, 60].map(|second| running.fails_to_stop(at(second))), [false, true]);
        running.server.writes("0 [Note] WSREP: Shifting SYNCED -> OPEN (TO: 7)");
        assert_eq!([60, 119, 120].map(|second| running.fails_to_stop(at(second))), [false, false, true]);
    }

    #[tokio::test]
    async fn a_server_with_an_incomplete_transfer_is_restarted() {
        let mut it = Fixture::new();
        it.start_server(&Start::Found).cleanup = StartCleanup::Done;
        let killed = |manager: &mut Manager| {
            manager.maintain(Instant::now());
            manager.state.running().unwrap().stop_requested.is_some()
        };
        assert!(!killed(&mut it.manager));
        it.manager
            .state
            .running()
            .unwrap()
            .server
            .writes("0 [ERROR] WSREP: Receiving IST failed, node restart required: …");
        assert!(killed(&mut it.manager));
    }
}
