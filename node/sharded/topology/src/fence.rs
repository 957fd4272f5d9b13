//! When the server of a primary may run. Pure: managers and simulations carry out the actions.
//!
//! The processes of a primary are *paused* when its lease ends. Nothing can leave them then, whatever the routers check.
//! The instance reports a stopped server, so the topology treats it like one that was killed:
//!
//! - With a new lease, the server continues, and keeps its caches and unlogged tables.
//! - If that lease is of a later term, the routers have given up their sessions, which may still be running statements.
//!   The instance reports a primary again only after it has ended these sessions.
//! - The server is killed when another instance is the primary, or after [`PAUSE_MAX_MS`].

use crate::message::{Assignment, Duty};

/// A server that is paused for longer is killed.
pub const PAUSE_MAX_MS: u64 = 30 * 60 * 1000;

/// What must happen to all processes of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Pause,
    Continue,
    Kill,
}

/// Times are milliseconds of the manager's monotonic clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct FenceState {
    /// The term of the last assignment.
    term: u64,
    lease_until: u64,
    has_successor: bool,
    server: Server,
    /// The server has no sessions from before this term.
    sessions_term: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Server {
    /// There is none, or it is a standby.
    #[default]
    NoPrimary,
    /// It is being promoted or shut down. The manager waits for that, so the server is killed instead of paused.
    Changing,
    Running,
    Paused {
        since: u64,
    },
}

impl FenceState {
    /// Each assignment replaces the lease. `lease_until` is 0 if it has none.
    pub fn record(&mut self, assignment: &Assignment, lease_until: u64) {
        self.term = assignment.term;
        self.lease_until = lease_until;
        self.has_successor = assignment.duty() == Duty::Follow;
    }

    pub fn has_lease(&self, now: u64) -> bool {
        now < self.lease_until
    }

    pub fn revoke(&mut self) {
        self.lease_until = 0;
    }

    /// Whether a server may be started as the primary of this term. If so, it is watched from now on.
    pub fn begin_start(&mut self, now: u64, term: u64) -> bool {
        self.admit(now, term, Server::Running)
    }

    /// Like [`Self::begin_start`], for a standby.
    pub fn begin_promotion(&mut self, now: u64, term: u64) -> bool {
        self.admit(now, term, Server::Changing)
    }

    pub fn end_promotion(&mut self) {
        if self.server == Server::Changing {
            self.server = Server::Running;
        }
    }

    pub fn begin_shutdown(&mut self) {
        if self.server != Server::NoPrimary {
            self.server = Server::Changing;
        }
    }

    pub fn record_exit(&mut self) {
        self.server = Server::NoPrimary;
    }

    pub fn is_paused(&self) -> bool {
        matches!(self.server, Server::Paused { .. })
    }

    /// Whether the server runs with sessions of an earlier term.
    pub fn has_old_sessions(&self) -> bool {
        matches!(self.server, Server::Running | Server::Changing) && self.sessions_term != self.term
    }

    /// Records that all sessions from before this term have ended.
    pub fn record_ended_sessions(&mut self, term: u64) {
        self.sessions_term = term;
    }

    /// Whether reports must say that the server is stopped.
    pub fn hides_server(&self) -> bool {
        self.is_paused() || self.has_old_sessions()
    }

    /// Must be called after each change, and at the [`Self::deadline`].
    pub fn next_action(&mut self, now: u64) -> Option<Action> {
        let (server, action) = match (self.server, self.has_lease(now)) {
            (Server::NoPrimary, _) | (Server::Changing | Server::Running, true) => return None,
            (Server::Paused { .. }, true) => (Server::Running, Action::Continue),
            (Server::Running, false) if !self.has_successor => (Server::Paused { since: now }, Action::Pause),
            (Server::Paused { since }, false) if !self.has_successor && now < since + PAUSE_MAX_MS => {
                return None;
            }
            (_, false) => (Server::NoPrimary, Action::Kill),
        };

        self.server = server;
        Some(action)
    }

    /// When the next action is due if nothing changes.
    pub fn deadline(&self) -> Option<u64> {
        match self.server {
            Server::NoPrimary => None,
            Server::Changing | Server::Running => Some(self.lease_until),
            Server::Paused { since } => Some(since + PAUSE_MAX_MS),
        }
    }

    fn admit(&mut self, now: u64, term: u64, server: Server) -> bool {
        let may_lead = self.term == term && self.has_lease(now);
        if may_lead {
            self.server = server;
            self.sessions_term = term;
        }
        may_lead
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE_UNTIL: u64 = 2000;

    fn assignment(term: u64, duty: Duty) -> Assignment {
        Assignment { term, duty: duty.into(), ..Assignment::default() }
    }

    fn leased() -> FenceState {
        let mut fence = FenceState::default();
        fence.record(&assignment(1, Duty::Lead), LEASE_UNTIL);
        fence
    }

    fn paused() -> FenceState {
        let mut fence = leased();
        assert!(fence.begin_start(0, 1));
        assert_eq!(fence.deadline(), Some(LEASE_UNTIL));
        assert_eq!(fence.next_action(LEASE_UNTIL - 1), None);
        assert_eq!(fence.next_action(LEASE_UNTIL), Some(Action::Pause));
        assert!(fence.hides_server());
        fence
    }

    #[test]
    fn a_primary_starts_only_with_a_lease_of_its_term() {
        assert!(!FenceState::default().begin_start(0, 0));
        assert!(!leased().begin_start(LEASE_UNTIL, 1));
        assert!(!leased().begin_start(0, 2));
        assert!(!leased().begin_promotion(LEASE_UNTIL, 1));
        assert_eq!(leased().next_action(LEASE_UNTIL), None, "a standby needs no lease");
    }

    #[test]
    fn a_paused_primary_keeps_its_sessions_only_in_the_same_term() {
        for (term, has_old_sessions) in [(1, false), (2, true)] {
            let mut fence = paused();
            fence.record(&assignment(term, Duty::Lead), 3000);
            assert_eq!(fence.next_action(3000), None, "the answer is too late");

            fence.record(&assignment(term, Duty::Lead), 5000);
            assert_eq!(fence.next_action(3000), Some(Action::Continue));
            assert_eq!(fence.hides_server(), has_old_sessions);

            fence.record_ended_sessions(term);
            assert!(!fence.hides_server());
        }
    }

    #[test]
    fn a_paused_primary_is_killed_for_a_successor_or_after_a_long_time() {
        let mut fence = paused();
        fence.record(&assignment(2, Duty::Wait), 0);
        let limit = fence.deadline().unwrap();
        assert_eq!(fence.next_action(limit - 1), None);
        assert_eq!(fence.next_action(limit), Some(Action::Kill));

        let mut fence = paused();
        fence.record(&assignment(2, Duty::Follow), 0);
        assert_eq!(fence.next_action(LEASE_UNTIL), Some(Action::Kill));
        fence.record(&assignment(3, Duty::Lead), 5000);
        assert_eq!(fence.next_action(LEASE_UNTIL), None);
    }

    #[test]
    fn a_server_that_the_manager_waits_for_is_never_left_paused() {
        let mut promoting = leased();
        assert!(promoting.begin_promotion(0, 1));
        let mut promoted = promoting;
        promoted.end_promotion();
        let mut stopping = paused();
        stopping.begin_shutdown();

        assert_eq!(promoting.next_action(LEASE_UNTIL), Some(Action::Kill));
        assert_eq!(promoted.next_action(LEASE_UNTIL), Some(Action::Pause));
        assert_eq!(stopping.next_action(LEASE_UNTIL), Some(Action::Kill));
    }
}
