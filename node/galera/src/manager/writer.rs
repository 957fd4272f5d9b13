//! Chooses the writer: the one member that serves the clients of port 3306. Only the writer accepts them, and they wait
//! at the proxies while there is none.
//!
//! Several members can be candidates, and the one with the lowest ordinal is next. A member that comes back below the
//! writer is no candidate, so that the clients stay where they are. The role moves in three steps:
//!
//! 1. The writer accepts no new clients, and reports a handover until its clients are gone. Before a planned stop, it closes
//!    their connections when they are idle. After a fault, the proxies close them at once.
//! 2. The next candidate waits for the end of the handover, or until the writer's server is gone.
//! 3. It makes a causal read, so that it has every commit that the earlier writer has confirmed. Then it accepts clients.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quartet_client::galera::PeerReport;

use super::{Event, Manager};
use crate::decide::view::Peer;
use crate::member::Route;
use crate::server::sql::{CATCH_UP, LATE, SqlError};

/// The writer announces a handover this long before it refuses new clients. Members poll each other every 200 ms, proxies
/// poll the members as often, and each manager decides every 100 ms.
/// Remove after 0.8: only candidates of 0.7.0 accept clients unless they know of a handover.
const ANNOUNCED_AFTER: Duration = Duration::from_millis(700);
/// After this time, the proxies close the remaining connections. In the last second before it, the manager closes
/// connections regardless of their idle time.
const HANDOVER_MAX: Duration = Duration::from_secs(5);
/// The proxies have closed the connections by then.
const DISCONNECTED_WITHIN: Duration = Duration::from_millis(500);
/// The same for a member whose manager does not answer: see `checks` in `proxy/config.rs`.
const SILENT_DISCONNECTED_WITHIN: Duration = Duration::from_secs(5);
/// A causal read that takes longer is reported. After a crash it takes about a second.
const SLOW_CATCH_UP: Duration = Duration::from_secs(3);
/// The pause after a causal read that has failed.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// A member that moves its clients away.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leaving {
    pub(super) since: Duration,
    /// It may still have clients.
    pub(super) is_used: bool,
}

/// State that is kept between decisions.
#[derive(Debug, Default)]
pub(super) struct WriterState {
    role: Role,
    /// The response to proxies, while it is the writer or closes the writer's connections.
    response: Option<Route>,
    /// It is the writer, and is [`Leaving`].
    is_leaving: bool,
    /// When it lost the role although it may have had clients.
    deposed: Option<Instant>,
    /// The members that may have the writer's clients, or are next, and when each last reported that.
    predecessors: BTreeMap<u16, Instant>,
    /// A causal read is running.
    is_reading: bool,
}

/// What proxies, other members and the operator are told. The flags are those of the reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(super) struct WriterReport {
    pub(super) route: Route,
    pub(super) takes_writers: bool,
    pub(super) stands_by: bool,
    pub(super) hands_over: bool,
    pub(super) writes: bool,
    pub(super) catches_up: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Role {
    #[default]
    None,
    /// A candidate that waits for other members.
    Standby,
    /// No other member has had the writer's clients since this time. A later causal read makes it the writer.
    CatchingUp(Instant),
    Writer,
}

/// What a decision depends on.
struct View<'a> {
    ordinal: u16,
    server_runs: bool,
    /// For the clients of the balanced port.
    route: Route,
    leaving: Option<Leaving>,
    others: Vec<&'a PeerReport>,
    /// Members whose manager does not answer, but whose server may still commit.
    silent: Vec<u16>,
}

impl Manager {
    pub(super) fn update_writer(&mut self, now: Instant) {
        let running = self.state.running();
        let response = running.and_then(|running| running.poller.last().clone());
        let sst = self.inputs.borrow().settings.sst;
        let peers = self.peers.now();
        let is_in_group = |address| running.is_some_and(|running| running.group_contains(address));
        let is_silent =
            |peer: &&Peer| peer.report.is_none() && !peer.refuses && peer.address.is_some_and(is_in_group);

        let view = View {
            ordinal: self.options.ordinal,
            server_runs: running.is_some(),
            route: self.route(now, response.as_ref(), sst),
            leaving: self.draining.leaving(now),
            others: peers.iter().filter_map(|peer| peer.report.as_ref()).collect(),
            silent: peers.iter().filter(is_silent).map(|peer| peer.ordinal).collect(),
        };
        self.writer.update(now, &view);
        self.catch_up(now);
    }

    fn catch_up(&mut self, now: Instant) {
        let Some(running) = self.state.running() else { return };
        if self.writer.is_reading || !matches!(self.writer.role, Role::CatchingUp(_)) {
            return;
        }

        let sql = running.sql.clone();
        self.writer.is_reading = true;
        self.spawn_step(async move {
            let result = sql.execute(LATE, CATCH_UP).await;
            if result.is_err() {
                tokio::time::sleep(RETRY_AFTER).await;
            }
            Event::CaughtUp(now, result)
        });
    }

    pub(super) fn caught_up(&mut self, began: Instant, result: Result<(), SqlError>) {
        self.writer.is_reading = false;
        match result {
            Ok(()) => self.writer.has_read(began),
            Err(error) => tracing::debug!(%error, "cannot catch up with the earlier writer, retrying"),
        }
    }
}

impl WriterState {
    pub(super) fn report(&self, now: Instant) -> WriterReport {
        let stands_by = matches!(self.role, Role::Standby | Role::CatchingUp(_));
        WriterReport {
            route: self.response.unwrap_or(Route::No),
            takes_writers: stands_by || self.response == Some(Route::Serve),
            stands_by,
            hands_over: self.is_leaving || self.is_closing(now),
            writes: matches!(self.role, Role::CatchingUp(_) | Role::Writer),
            catches_up: matches!(self.role, Role::CatchingUp(since) if now - since >= SLOW_CATCH_UP),
        }
    }

    fn update(&mut self, now: Instant, view: &View<'_>) {
        self.note_predecessors(now, view);

        if self.role != Role::Writer {
            self.role = self.candidacy(now, view);
        } else if view.leaving.is_some_and(|leaving| !leaving.hands_over()) {
            self.role = Role::None;
        } else if view.deposes_writer() {
            (self.role, self.deposed) = (Role::None, Some(now));
        }

        let disconnects = view.route == Route::Disconnect && self.is_closing(now);
        if !view.server_runs {
            self.deposed = None;
        } else if disconnects {
            // Proxies start to close connections only after this phase.
            self.deposed = Some(now);
        }

        self.is_leaving = self.role == Role::Writer && view.leaving.is_some();
        self.response = (self.role == Role::Writer || disconnects).then(|| view.response_of_writer());
    }

    /// A causal read that began at this time has succeeded.
    fn has_read(&mut self, began: Instant) {
        if matches!(self.role, Role::CatchingUp(since) if since <= began) {
            tracing::info!("this member is the writer");
            self.role = Role::Writer;
        }
    }

    fn is_closing(&self, now: Instant) -> bool {
        self.deposed.is_some_and(|deposed| now - deposed < DISCONNECTED_WITHIN)
    }

    fn note_predecessors(&mut self, now: Instant, view: &View<'_>) {
        self.predecessors.retain(|ordinal, seen| {
            view.silent.contains(ordinal) && now - *seen < SILENT_DISCONNECTED_WITHIN
        });

        for other in &view.others {
            let is_next = other.takes_writers && other.ordinal < view.ordinal;
            if is_next || accepts_clients(other) || other.hands_over {
                self.predecessors.insert(other.ordinal, now);
            }
        }
    }

    /// The role of a member that is not the writer.
    fn candidacy(&self, now: Instant, view: &View<'_>) -> Role {
        // Proxies prefer the lowest ordinal, so this member would take the clients away from that one.
        let is_below_writer = view.above().any(accepts_clients);
        if view.route != Route::Serve || self.is_closing(now) || is_below_writer {
            return Role::None;
        }

        let is_first = self.predecessors.is_empty();
        let follows_candidate = view.below().any(|other| other.takes_writers);
        let leaves_role_to_others =
            view.above().any(|other| other.takes_writers) || view.below().any(|other| other.serves);
        match self.role {
            Role::None if follows_candidate => Role::Standby,
            Role::None if !is_first || leaves_role_to_others => Role::None,
            _ if !is_first => Role::Standby,
            Role::CatchingUp(since) => Role::CatchingUp(since),
            _ => Role::CatchingUp(now),
        }
    }
}

impl View<'_> {
    fn below(&self) -> impl Iterator<Item = &PeerReport> {
        self.others.iter().copied().filter(|other| other.ordinal < self.ordinal)
    }

    fn above(&self) -> impl Iterator<Item = &PeerReport> {
        self.others.iter().copied().filter(|other| other.ordinal > self.ordinal)
    }

    /// The server can no longer serve the writer's clients, or proxies send them to another member.
    fn deposes_writer(&self) -> bool {
        matches!(self.route, Route::Disconnect | Route::No) || self.below().any(accepts_clients)
    }

    fn response_of_writer(&self) -> Route {
        match (self.route, self.leaving) {
            (Route::Drain, Some(Leaving { since, .. })) if since < ANNOUNCED_AFTER => Route::Serve,
            (Route::Drain, Some(Leaving { since, .. })) if since >= HANDOVER_MAX => Route::No,
            // It is no longer Synced: all connections are about to be closed at once.
            (Route::Drain, None) => Route::Serve,
            (route, _) => route,
        }
    }
}

impl Leaving {
    /// Another member must not take over yet.
    fn hands_over(self) -> bool {
        self.is_used && self.since < HANDOVER_MAX + DISCONNECTED_WITHIN
    }
}

/// Whether the member tells proxies to send it the writer's clients.
fn accepts_clients(report: &PeerReport) -> bool {
    report.takes_writers && !report.stands_by
}
