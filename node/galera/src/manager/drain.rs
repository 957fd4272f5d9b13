//! Moves clients to other members before this one stops: proxies send no new ones, and existing connections are closed
//! when they are idle.
//!
//! The same happens for a proxy that is about to stop. A proxy does not know which connections are idle between two
//! transactions, but each member does, and closes those that come from that proxy.

use std::time::{Duration, Instant};

use quartet_client::galera::{Drain, PeerReport};
use tokio::sync::oneshot;

use super::grant::Answer;
use super::running_server::RunningServer;
use super::writer::Leaving;
use super::{Event, Manager};
use crate::decide::grant::Refused;
use crate::decide::view::{Phase, ServerState};
use crate::error::chain;

/// The operator must repeat its request within this time.
const DRAIN_EXPIRES_AFTER: Duration = Duration::from_secs(20);
/// How long a joining member needs after its last request until its server asks for the copy (5 to 7 s, measured).
const DONOR_REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Proxies poll every 200 ms, so they know by then.
const PROXIES_KNOW_AFTER: Duration = Duration::from_secs(1);
/// Clients are kept for at most this long while a stopping proxy could still send them back here.
const POSTPONE_MAX: Duration = Duration::from_secs(8);
/// The limit if this server's flow control blocks all writes. Its clients may hold locks that it waits for: a lock, a
/// write and flow control can block each other (measured).
const BLOCKING_DRAIN_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Draining {
    /// Requested by the operator, until then.
    operator_until: Option<Instant>,
    /// Requested by a member that needs a full copy from this one, until then.
    joiner_until: Option<Instant>,
    /// The member waits for a resync, until then.
    resync_until: Option<Instant>,
    /// The member must stop.
    stopping: bool,
    requested: Option<Instant>,
    /// When clients started to be moved.
    since: Option<Instant>,
    clients: Option<usize>,
    /// Ordinals of the members that restart after this one.
    next: Vec<u16>,
}

impl Draining {
    pub(super) fn extend(&mut self, now: Instant, next: &[u16]) {
        self.operator_until = Some(now + DRAIN_EXPIRES_AFTER);
        self.next = next.to_vec();
        self.start(now);
    }

    /// `asked`: another member needs a full copy from this one. `another_serves`: another member can serve the clients.
    fn set_donor(&mut self, now: Instant, asked: bool, another_serves: bool) {
        if !another_serves {
            self.joiner_until = None;
        } else if asked {
            self.joiner_until = Some(now + DONOR_REQUEST_TIMEOUT);
            self.start(now);
        }
    }

    /// If the source of the resync is away for long, the member serves clients again.
    pub(super) fn set_resync(&mut self, now: Instant, is_pending: bool, has_source: bool) {
        if !is_pending {
            self.resync_until = None;
        } else if has_source {
            self.resync_until = Some(now + DRAIN_EXPIRES_AFTER);
            self.start(now);
        }
    }

    fn stop(&mut self, now: Instant) {
        self.stopping = true;
        self.start(now);
    }

    fn start(&mut self, now: Instant) {
        self.requested.get_or_insert(now);
        self.since.get_or_insert(now);
    }

    /// Delays closing connections: clients could reconnect here through a proxy that is about to stop.
    fn postpone(&mut self, now: Instant) {
        if self.requested.is_some_and(|asked| now - asked < POSTPONE_MAX) {
            self.since = Some(now);
        }
    }

    pub(super) fn is_active(&self, now: Instant) -> bool {
        self.stopping
            || self
                .operator_until
                .max(self.joiner_until)
                .max(self.resync_until)
                .is_some_and(|until| now < until)
    }

    /// The number of clients at the last check.
    pub(super) fn clients(&self) -> Option<usize> {
        self.clients
    }

    pub(super) fn leaving(&self, now: Instant) -> Option<Leaving> {
        let leaving = Leaving { since: self.elapsed(now), is_used: self.clients != Some(0) };
        self.is_active(now).then_some(leaving)
    }

    pub(super) fn next(&self, now: Instant) -> &[u16] {
        if self.is_active(now) { &self.next } else { &[] }
    }

    /// All proxies have stopped sending new clients.
    fn is_known_to_proxies(&self, now: Instant) -> bool {
        self.elapsed(now) >= PROXIES_KNOW_AFTER
    }

    /// The server can be stopped. `blocks_writes`: its flow control blocks all writes.
    pub(super) fn is_done(&self, now: Instant, timeout: Duration, blocks_writes: bool) -> bool {
        let longest = if blocks_writes { timeout.min(BLOCKING_DRAIN_MAX) } else { timeout };
        self.clients == Some(0) || self.requested.is_some_and(|asked| now - asked >= longest)
    }

    fn elapsed(&self, now: Instant) -> Duration {
        self.since.map_or(Duration::ZERO, |since| now - since)
    }
}

impl Manager {
    pub(super) fn handle_drain(&mut self, drain: &Drain, reply: oneshot::Sender<Answer>) {
        let answer = if drain.run == self.run {
            self.draining.extend(Instant::now(), &drain.next);
            Ok(())
        } else {
            Err(Refused::Run(self.run).into())
        };
        let _ = reply.send(answer);
    }

    pub(super) fn stop_requests(&self) -> u32 {
        *self.stops.borrow()
    }

    /// Returns true if a stop was requested, and all clients have left or the time is over.
    pub(super) fn must_stop_server(&mut self, now: Instant) -> bool {
        let stops = self.stop_requests();
        if stops == 0 {
            return false;
        }
        self.draining.stop(now);
        let serves = matches!(self.phase(now), Phase::Running(ServerState::Primary { .. }));
        let blocks_writes = self.state.running().is_some_and(RunningServer::blocks_writes);
        !serves || stops > 1 || self.draining.is_done(now, self.options.drain_timeout, blocks_writes)
    }

    /// Closes idle connections: all of them if this member is draining, otherwise those from stopping proxies.
    pub(super) fn close_idle_clients(&mut self, now: Instant) {
        let (own, serves) = (self.options.ordinal, |report: &PeerReport| report.serves && report.prompt);
        let asked = self.any_peer(|report| report.takes_from == Some(own));
        self.draining.set_donor(now, asked, self.any_peer(serves));
        let proxies = if self.draining.is_active(now) {
            if self.proxies.may_still_get_clients(now) {
                self.draining.postpone(now);
            }
            if !self.draining.is_known_to_proxies(now) {
                return;
            }
            None
        } else {
            self.draining = Draining::default();
            Some(self.proxies.leaving(now))
        };
        let Some(running) = self.state.running().filter(|running| running.poller.has_response()) else {
            return;
        };
        let sql = running.sql.clone();
        if let Some(idle) = self.rounds.next(now, proxies.as_deref()) {
            self.spawn_step(async move {
                let clients = sql.disconnect_idle(idle, proxies.as_deref()).await;
                Event::IdleClientsClosed {
                    all: proxies.is_none(),
                    clients: clients.map_err(|error| chain(&error)),
                }
            });
        }
    }

    /// `clients`: how many there were, including closed ones.
    pub(super) fn idle_clients_closed(&mut self, all: bool, clients: Result<usize, String>) {
        self.rounds.finish();
        match clients {
            Ok(clients) if all && self.draining.since.is_some() => self.draining.clients = Some(clients),
            Ok(_) => {}
            Err(error) => tracing::warn!(error, "cannot move clients to another member"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drain_expires_unless_it_is_repeated_but_a_stop_does_not() {
        let start = Instant::now();
        let mut draining = Draining::default();
        assert!(!draining.is_active(start));
        draining.extend(start, &[]);
        assert!(draining.is_active(start + DRAIN_EXPIRES_AFTER / 2));
        draining.extend(start + DRAIN_EXPIRES_AFTER / 2, &[]);
        assert!(draining.is_active(start + DRAIN_EXPIRES_AFTER));
        assert!(!draining.is_active(start + DRAIN_EXPIRES_AFTER * 2));
        draining.stop(start);
        assert!(draining.is_active(start + DRAIN_EXPIRES_AFTER * 2));
    }

    #[test]
    fn a_donor_is_drained_only_while_another_member_serves_clients() {
        let start = Instant::now();
        let mut draining = Draining::default();
        draining.set_donor(start, true, false);
        assert!(!draining.is_active(start));
        draining.set_donor(start, true, true);
        draining.set_donor(start + DONOR_REQUEST_TIMEOUT / 2, false, true);
        assert!(
            draining.is_active(start + DONOR_REQUEST_TIMEOUT / 2),
            "the joining server has not asked for the copy yet"
        );
        assert!(!draining.is_active(start + DONOR_REQUEST_TIMEOUT));
        draining.set_donor(start + DONOR_REQUEST_TIMEOUT / 2, false, false);
        assert!(!draining.is_active(start + DONOR_REQUEST_TIMEOUT / 2));
        draining.extend(start, &[]);
        draining.set_donor(start, false, false);
        assert!(draining.is_active(start), "the operator's request has priority");
    }

    #[test]
    fn a_stopping_server_waits_for_its_clients_but_less_if_it_blocks_writes() {
        let start = Instant::now();
        let mut draining = Draining::default();
        draining.stop(start);
        let timeout = 6 * BLOCKING_DRAIN_MAX;
        assert!(!draining.is_done(start + BLOCKING_DRAIN_MAX, timeout, false));
        assert!(draining.is_done(start + BLOCKING_DRAIN_MAX, timeout, true));
        assert!(!draining.is_done(start, timeout, true), "the clients may leave at once");
        assert!(draining.is_done(start + timeout, timeout, false));
        draining.clients = Some(0);
        assert!(draining.is_done(start, timeout, false));
    }

    #[test]
    fn connections_are_closed_only_after_proxies_know() {
        let start = Instant::now();
        let mut draining = Draining::default();
        draining.extend(start, &[]);
        assert!(!draining.is_known_to_proxies(start));
        assert!(draining.is_known_to_proxies(start + PROXIES_KNOW_AFTER));
    }

    #[test]
    fn connections_are_kept_while_a_stopping_proxy_could_send_clients_back_but_not_forever() {
        let start = Instant::now();
        let mut draining = Draining::default();
        draining.extend(start, &[]);
        for seconds in 0..POSTPONE_MAX.as_secs() {
            let now = start + Duration::from_secs(seconds);
            draining.postpone(now);
            assert!(draining.is_active(now), "no new clients are accepted");
            assert!(!draining.is_known_to_proxies(now));
        }
        let over = start + POSTPONE_MAX + PROXIES_KNOW_AFTER;
        draining.postpone(over);
        assert!(draining.is_known_to_proxies(over));
    }
}
