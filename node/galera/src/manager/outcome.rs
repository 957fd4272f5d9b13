//! Handles the results of steps, and the end of a server.

use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use uuid::Uuid;

use super::last_component::LastComponent;
use super::message::LastError;
use super::running_server::{RunningServer, StartCleanup};
use super::state::State;
use super::step::StepError;
use super::{Event, Manager, Mark};
use crate::error::chain;
use crate::examine::{ExamineError, Found};
use crate::server::upgrade::UpgradeError;
use crate::server::{CatchUp, Ended, RecoveryError};
use crate::volume::{Identity, VolumeError};

/// After so many failures in a row the member reports `Failed`.
pub(super) const FAILURES_MAX: u32 = 3;
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// A server that was Synced for this long did not fail at its start.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// The data is given up only after the storage engine has reported corruption for this long and this often. Before, the
/// cause may still disappear: a volume that is not mounted yet, or a wrong setting.
const CORRUPT_AFTER: Duration = Duration::from_mins(10);
const CORRUPT_REPORTS_MIN: u32 = 3;

impl Manager {
    pub(super) fn examined(&mut self, found: Result<(Identity, Found), ExamineError>) {
        let found = match found {
            Ok((identity, found)) => {
                self.identity = identity;
                found
            }
            Err(error) => {
                let corrupt =
                    matches!(error, ExamineError::Recovery(RecoveryError::Failed { corrupt: true, .. }));
                self.failed(chain(&error));
                self.examine_failed = true;
                if corrupt && self.is_corruption_permanent(Instant::now()) {
                    self.state = State::Unreadable;
                }
                return;
            }
        };
        if std::mem::take(&mut self.examine_failed) {
            // The failures were examinations, not servers.
            self.failures = 0;
        }
        self.corruption = None;
        self.last_position = None;
        self.state = match found {
            Found::Empty => State::Empty,
            Found::Data { position, doubt, torn } => {
                tracing::info!(%position, doubt, torn, "examined the data");
                self.last_position = Some(position);
                State::Stopped { position, doubt, torn, last_component: LastComponent::unread() }
            }
            Found::Unusable { why, position, gone } => {
                tracing::warn!(why, ?position, "the data is not usable");
                self.last_position = position;
                State::Unusable { why, position, gone }
            }
        };
        self.back_off();
    }

    pub(super) fn server_started(
        &mut self,
        started: Result<(Box<RunningServer>, oneshot::Receiver<Ended>), StepError>,
    ) {
        match started {
            Ok((running, ended)) => {
                self.spawn_step(async move {
                    Event::ServerEnded(ended.await.unwrap_or_else(|_| Ended::unknown()))
                });
                self.state = State::Running(running);
                self.mark = Mark::InterruptedDdl;
            }
            Err(error) => self.failed(chain(&error)),
        }
    }

    pub(super) fn server_ended(&mut self, ended: &Ended) {
        let State::Running(running) = &self.state else { return };
        let stable = running.synced_since.is_some_and(|since| since.elapsed() >= STABLE_AFTER);
        let incomplete_transfer = ended.catch_up == CatchUp::IstFailed;
        let expected = running.stop_requested.is_some() && !incomplete_transfer;
        let removing_markers = running.cleanup == StartCleanup::RemovingMarkers;
        if running.was_primary {
            self.failed_grants = 0;
        } else if running.is_bootstrapped() {
            self.failed_grants = self.failed_grants.saturating_add(1);
        }
        self.last_position = running.last_position().or(self.last_position);
        self.mark = match ended.catch_up {
            CatchUp::Asked => Mark::Ignored,
            _ if !ended.crashed || running.is_expelled() => Mark::Inconsistent,
            _ => Mark::InterruptedDdl,
        };
        if running.stop_requested.is_none() {
            let when = if running.was_primary { "" } else { " during its start" };
            self.record_failure(&format!("MariaDB exited{when} ({})", ended.how));
        }
        if !expected {
            let errors = ended.errors.as_deref().unwrap_or("no error in its log");
            self.last_error = Some(match ended.catch_up {
                CatchUp::Ahead => LastError::Ahead,
                CatchUp::IstFailed => {
                    LastError::Other(format!("the server did not receive all missing transactions: {errors}"))
                }
                _ => LastError::Other(format!("the server stopped unexpectedly ({}): {errors}", ended.how)),
            });
        }
        tracing::warn!(how = ended.how, expected, "the server has ended");
        self.failures = if stable || expected { 0 } else { self.failures.saturating_add(1) };
        self.new_run();
        if removing_markers {
            self.state = State::RemovingMarkers;
        }
        // Examine the volume without a delay: the operator may be waiting for its position.
        self.not_before = Instant::now();
    }

    pub(super) fn markers_removed(&mut self, result: Result<Identity, VolumeError>) {
        if matches!(self.state, State::RemovingMarkers) {
            // Examine what the ended server left.
            self.state = State::Unexamined;
        }
        let Some(running) = self.state.running_mut() else { return };
        running.cleanup = match &result {
            Ok(_) => StartCleanup::MarkersRemoved,
            Err(_) => StartCleanup::Pending,
        };
        match result {
            Ok(identity) => {
                self.identity = identity;
                self.last_error = None;
            }
            Err(error) => self.last_error = Some(LastError::Other(chain(&error))),
        }
    }

    /// A server with old system tables can still serve clients, so a failure is only reported.
    pub(super) fn upgraded(&mut self, upgraded: Result<(), UpgradeError>) {
        self.upgrade_error = upgraded.err().map(|error| chain(&error));
        if let Some(why) = &self.upgrade_error {
            tracing::error!(why, "cannot upgrade the system tables");
        }
        if let Some(running) =
            self.state.running_mut().filter(|running| running.cleanup == StartCleanup::Upgrading)
        {
            running.cleanup = StartCleanup::Done;
        }
    }

    /// A step failed: examine the volume again after a delay.
    fn failed(&mut self, why: String) {
        tracing::error!(why, "a step failed, retrying");
        self.record_failed_step();
        self.last_error = Some(LastError::Other(why));
        self.failures = self.failures.saturating_add(1);
        self.new_run();
        self.back_off();
    }

    /// Counts another report of corruption. Returns true if the data is given up.
    fn is_corruption_permanent(&mut self, now: Instant) -> bool {
        let (since, times) = self.corruption.unwrap_or((now, 0));
        let times = times.saturating_add(1);
        self.corruption = Some((since, times));
        times >= CORRUPT_REPORTS_MIN && now.saturating_duration_since(since) >= CORRUPT_AFTER
    }

    /// Starts a new run: the server is dead, and its permission to bootstrap is void.
    fn new_run(&mut self) {
        self.run = Uuid::new_v4();
        self.granted = None;
        self.unused_permission = None;
        self.state = State::Unexamined;
        self.schema.reset();
        self.tables.check_again();
    }

    fn back_off(&mut self) {
        let delay = match self.failures {
            0 => Duration::ZERO,
            n => Duration::from_secs(1 << (n - 1).min(5)).min(BACKOFF_MAX),
        };
        self.not_before = Instant::now() + delay;
    }
}

#[cfg(test)]
mod tests {
    use quartet_client::galera::MemberState;

    use super::*;
    use crate::decide::view::Phase;
    use crate::decide::{Join, Start};
    use crate::manager::fixture::{Fixture, at, found};

    fn ended() -> Ended {
        let errors = Some("InnoDB: page 7 cannot be read".into());
        Ended { how: "signal: 6".into(), errors, catch_up: CatchUp::Free, crashed: false }
    }

    fn corrupt(corrupt: bool) -> ExamineError {
        RecoveryError::Failed { how: "exit status: 1".into(), errors: "InnoDB".into(), corrupt }.into()
    }

    #[tokio::test]
    async fn nothing_starts_while_the_markers_of_the_previous_server_are_being_removed() {
        let mut it = Fixture::new();
        it.start_server(&Start::Bootstrap(at(5))).cleanup = StartCleanup::RemovingMarkers;
        it.manager.server_ended(&ended());
        it.manager.act();
        assert!(matches!(it.manager.state, State::RemovingMarkers), "it waits");
        assert_eq!((it.state(), it.manager.phase(Instant::now())), (MemberState::Examining, Phase::Busy));
        let identity = it.manager.identity;
        it.manager.on_event(Event::MarkersRemoved(Ok(identity)));
        assert!(matches!(it.manager.state, State::Unexamined));
        it.manager.act();
        assert!(matches!(it.manager.state, State::Examining), "the next step starts");
        // Before and after that, there is nothing to wait for.
        for markers in [StartCleanup::Pending, StartCleanup::Done] {
            it.start_server(&Start::Bootstrap(at(5))).cleanup = markers;
            it.manager.server_ended(&ended());
            assert!(matches!(it.manager.state, State::Unexamined));
        }
    }

    #[tokio::test]
    async fn a_failed_join_is_reported_and_the_data_stays_usable() {
        let mut it = Fixture::new();
        let identity = it.manager.identity;
        let joins = Start::Join(Join { addresses: vec![], donors: vec![], from: Some(at(5)), group: None });
        for (catch_up, crashed, mark) in
            [(CatchUp::Asked, false, Mark::Ignored), (CatchUp::IstFailed, true, Mark::InterruptedDdl)]
        {
            it.manager.failures = 0;
            // The second one was killed because of it.
            it.start_server(&joins).stop_requested = crashed.then(Instant::now);
            it.manager.server_ended(&Ended { catch_up, crashed, ..ended() });
            assert_eq!((it.manager.mark, it.manager.failures), (mark, 1), "{catch_up:?}");
            it.manager.examined(Ok((identity, found(at(5)))));
            let message = it.manager.to_publish(Instant::now()).member.message.unwrap();
            assert!(message.contains("page 7 cannot be read"), "{message}");
        }
    }

    #[tokio::test]
    async fn data_is_given_up_only_after_long_and_repeated_corruption() {
        let mut it = Fixture::new();
        let long_ago = Instant::now().checked_sub(CORRUPT_AFTER).unwrap();
        // Other failures do not count.
        for _ in 0..10 {
            it.manager.examined(Err(corrupt(false)));
            it.manager.examined(Err(ExamineError::Ended));
            it.start_server(&Start::Bootstrap(at(5)));
            it.manager.server_ended(&ended());
        }
        assert!(it.manager.corruption.is_none() && matches!(it.manager.state, State::Unexamined));
        for _ in 0..10 {
            it.manager.examined(Err(corrupt(true)));
            assert!(matches!(it.manager.state, State::Unexamined), "not for long enough");
        }
        assert_eq!(it.state(), MemberState::Failed);
        it.manager.corruption = Some((long_ago, CORRUPT_REPORTS_MIN - 2));
        it.manager.examined(Err(corrupt(true)));
        assert!(matches!(it.manager.state, State::Unexamined), "not often enough");
        it.manager.examined(Err(corrupt(false)));
        assert!(matches!(it.manager.state, State::Unexamined), "this failure was not corruption");
        it.manager.last_position = Some(at(9));
        it.manager.examined(Err(corrupt(true)));
        assert_eq!(it.manager.phase(Instant::now()), Phase::Unreadable(Some(at(9))));
        // A successful examination resets the count.
        let identity = it.manager.identity;
        it.manager.examined(Ok((identity, found(at(9)))));
        assert!(it.manager.corruption.is_none());
        it.manager.examined(Err(corrupt(true)));
        assert!(matches!(it.manager.state, State::Unexamined));
        assert_eq!(it.manager.last_position, Some(at(9)));
    }

    /// This happens after a full disk, for example.
    #[tokio::test]
    async fn a_volume_that_can_be_read_again_is_used_without_delay() {
        let mut it = Fixture::new();
        let identity = it.manager.identity;
        for _ in 0..2 * FAILURES_MAX {
            it.manager.examined(Err(ExamineError::Ended));
        }
        assert_eq!(it.state(), MemberState::Failed);
        it.manager.examined(Ok((identity, found(at(5)))));
        assert_eq!(it.state(), MemberState::Waiting);
        assert!(it.manager.not_before <= Instant::now());
    }

    #[tokio::test]
    async fn after_a_restart_the_history_of_corrupt_data_is_known_but_not_its_seqno() {
        let mut it = Fixture::with_history(Some(at(0).cluster));
        it.manager.corruption =
            Some((Instant::now().checked_sub(CORRUPT_AFTER).unwrap(), CORRUPT_REPORTS_MIN));
        it.manager.examined(Err(corrupt(true)));
        assert_eq!(it.manager.phase(Instant::now()), Phase::Unreadable(Some(at(u64::MAX))));
    }

    #[tokio::test]
    async fn a_member_whose_bootstraps_fail_reports_failed_for_a_while_with_the_error() {
        let mut it = Fixture::new();
        let identity = it.manager.identity;
        for times in 1..=2 * FAILURES_MAX {
            it.start_server(&Start::Bootstrap(at(5)));
            it.manager.server_ended(&ended());
            it.manager.examined(Ok((identity, found(at(5)))));
            it.manager.act();
            let published = it.manager.to_publish(Instant::now());
            let fails = published.member.state == MemberState::Failed;
            assert_eq!(fails, times >= FAILURES_MAX, "{:?}", published.member);
            assert_eq!(published.member.position, Some(at(5)), "the operator needs the position");
            if fails {
                assert!(published.member.message.unwrap().contains("page 7 cannot be read"));
            }
        }
        it.manager.not_before = Instant::now();
        assert_eq!(it.state(), MemberState::Waiting, "it can be tried again");
        // A server that was in a Primary component did not fail to bootstrap.
        it.start_server(&Start::Bootstrap(at(5)));
        it.report_status(&[], Duration::ZERO, 0);
        it.manager.server_ended(&ended());
        it.manager.examined(Ok((identity, found(at(9)))));
        assert_eq!((it.state(), it.manager.failed_grants), (MemberState::Waiting, 0));
    }
}
