//! The published state of this member, for the operator, peers, proxies and probes.

use std::time::{Duration, Instant};

use quartet_client::galera::{MemberReport, MemberState, PeerReport, Settings};

use super::Manager;
use super::last_component::LastComponent;
use super::outcome::FAILURES_MAX;
use super::rolling_restart::queue;
use super::route::PROMPT;
use super::running_server::{HUNG_AFTER, RunningServer};
use super::state::State;
use super::status_poller::{SILENT, StatusResponse};
use crate::decide::Waiting;
use crate::inputs::Inputs;
use crate::member::{Compared, Published, Route};
use crate::options::Options;
use crate::server::status::Status;
use crate::volume::Identity;

/// For the status, for pings, and for the checks in `findings`.
const OWN_CONNECTIONS: u32 = 3;

impl Published {
    /// The state at the start of the manager.
    pub(super) fn unknown(options: &Options, identity: &Identity, inputs: &Inputs) -> Self {
        let settings = &inputs.settings;
        let member = MemberReport {
            name: settings.name.clone(),
            version: VERSION.into(),
            ordinal: options.ordinal,
            incarnation: identity.incarnation,
            ..MemberReport::default()
        };
        let peer = PeerReport {
            cluster_name: settings.cluster_name.clone(),
            ordinal: options.ordinal,
            ..PeerReport::default()
        };
        let member_name = format!("{}-{}", inputs.settings.name, options.ordinal);
        let at = Instant::now();
        Self {
            at,
            member,
            peer,
            route: Route::No,
            writer: Route::No,
            hung: None,
            status: None,
            member_name,
            compared: Compared::default(),
        }
    }
}

const VERSION: &str = env!("CARGO_PKG_VERSION");

impl Manager {
    /// The data of a member that does not serve may still be replaced.
    fn table_names_conflict(&self, state: MemberState) -> Option<String> {
        let names = self.volume.table_names().ok().filter(|_| state.is_primary())?;
        names.conflict(&self.options.server_config)
    }

    pub(super) fn to_publish(&self, now: Instant) -> Published {
        let (mut published, sst, begun_from, queue) = {
            // Borrow the settings only once: a second borrow deadlocks if they change in between.
            let inputs = self.inputs.borrow();
            let Settings { sst, begun_from, proxy, .. } = &inputs.settings;
            (Published::unknown(&self.options, &self.identity, &inputs), *sst, *begun_from, queue(proxy))
        };
        let running = self.state.running();
        let last = running.and_then(|running| running.poller.last().clone());
        let silent = running.is_some_and(|running| running.poller.is_silent(now));
        let response = last.clone().filter(|_| !silent);
        let state = self.member_state(now, response.as_ref());
        let draining = self.draining.is_active(now);
        let (free, total) = self.volume.room().unwrap_or_default();
        let route = self.route(now, response.as_ref(), sst);
        published.route = if self.restarts_next(now, queue) { route.without_new_clients() } else { route };
        let writer = self.writer.report(now);
        published.writer = writer.route;
        let prompt = running
            .and_then(|running| running.poller.unresponsive_for(now))
            .is_some_and(|still| still <= PROMPT);
        published.hung = running.filter(|running| running.hangs(now)).map(|_| not_responding(HUNG_AFTER));
        published.status = response.as_ref().map(|response| response.status.clone());
        published.compared = self.compared.borrow().clone();
        let position = self.state.position(now);
        let server = response.as_ref().map(|response| {
            let flow_control = running.map_or_default(RunningServer::flow_control);
            let mut server = response.status.report(&response.version, OWN_CONNECTIONS, flow_control);
            if let Some(clients) = self.draining.clients().filter(|_| draining) {
                server.connections = u32::try_from(clients).unwrap_or(u32::MAX);
            }
            server
        });
        published.peer = PeerReport {
            run: self.run,
            state,
            position,
            node: last
                .as_ref()
                .and_then(|response| response.status.node())
                .or_else(|| running.and_then(|running| running.server.node())),
            server_runs: running.is_some() || matches!(self.state, State::Starting { .. }),
            serves: route == Route::Serve,
            prompt,
            applies_schema: self.schema.runs_init_sql(),
            takes_writers: writer.takes_writers,
            stands_by: writer.stands_by,
            hands_over: writer.hands_over,
            next: self.draining.next(now).to_vec(),
            deserted: draining && self.draining.clients() == Some(0),
            takes_from: match self.waiting {
                Waiting::DonorClients(donor) => donor,
                _ => None,
            },
            // This uses the last status, however old: no other member may bootstrap until this server has ended.
            primary: last.as_ref().is_some_and(|response| response.status.is_primary()),
            volume_full: quartet_client::galera::is_volume_full(free, total),
            members: running.map_or_default(RunningServer::group_and_evicted),
            group_name: running.and_then(|running| running.group_name.clone()),
            begun: running.and_then(|running| running.new_history).or(begun_from.map(|begun| begun.history)),
            ..published.peer
        };
        published.member = MemberReport {
            run: self.run,
            state,
            message: self.message(
                now,
                state,
                published.hung.clone().or(silent.then(|| not_responding(SILENT))),
            ),
            position,
            torn: matches!(self.state, State::Stopped { torn: true, .. }),
            gone: matches!(self.state, State::Unusable { gone: true, .. }),
            last_component: match &self.state {
                State::Stopped { last_component: LastComponent::Read(read), .. } => read.clone(),
                _ => response
                    .and_then(|response| response.status.last_component)
                    .filter(|_| state == MemberState::NonPrimary),
            },
            server,
            transferred_bytes: self.received_bytes().filter(|_| state == MemberState::Joining),
            draining,
            writes: writer.writes,
            catches_up: writer.catches_up,
            granted: self.granted,
            schema: self.schema.report(),
            tables_not_replicated: self.tables.not_replicated(),
            config_refused: self.table_names_conflict(state).or_else(|| self.installed.refusal.clone()),
            disk_free_bytes: free,
            disk_total_bytes: total,
            ..published.member
        };
        published
    }

    fn member_state(&self, now: Instant, response: Option<&StatusResponse>) -> MemberState {
        if self.stop_requests() > 0 {
            return MemberState::Stopping;
        }
        let failed = self.failures >= FAILURES_MAX && self.waiting != Waiting::Permission;
        match &self.state {
            State::Unexamined | State::Examining
                if self.failures >= FAILURES_MAX && now < self.not_before =>
            {
                MemberState::Failed
            }
            State::Unreadable => MemberState::Failed,
            State::Unexamined | State::RemovingMarkers | State::Examining => MemberState::Examining,
            State::Empty => MemberState::Empty,
            State::Unusable { .. } => MemberState::Unusable,
            State::Stopped { .. } if failed => MemberState::Failed,
            // Report a failure for a while, so that the operator can choose another member with the same position.
            State::Stopped { .. } if self.failed_grants >= FAILURES_MAX && now < self.not_before => {
                MemberState::Failed
            }
            State::Stopped { .. } => MemberState::Waiting,
            State::Starting { founding: true } => MemberState::Initialising,
            State::Starting { founding: false } => MemberState::Joining,
            State::Running(running) if response.is_none() && running.was_primary => MemberState::NonPrimary,
            State::Running(running) if running.is_paused_by_backup(now) => MemberState::Synced,
            State::Running(running) => {
                let status =
                    response.map(|response| &response.status).filter(|_| running.is_start_complete());
                running_state(status, running.founding, running.was_primary)
            }
        }
    }
}

/// `status`: None until the start is complete.
fn running_state(status: Option<&Status>, founding: bool, was_primary: bool) -> MemberState {
    let Some(status) = status else {
        return if founding { MemberState::Initialising } else { MemberState::Joining };
    };
    if status.is_synced() {
        MemberState::Synced
    } else if status.is_donor() {
        MemberState::Donor
    } else if status.is_primary() || !was_primary {
        MemberState::Joining
    } else {
        MemberState::NonPrimary
    }
}

/// The text must not change while the state lasts: it is written into the resource's status.
fn not_responding(limit: Duration) -> String {
    format!("the server has not responded for more than {} s", limit.as_secs())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;
    use crate::decide::Start;
    use crate::manager::fixture::{FEW_FAILED_POLLS, Fixture, at};
    use crate::manager::running_server::StartCleanup;
    use crate::server::status::tests::status;

    const NON_PRIMARY: (&str, &str) = ("wsrep_cluster_status", "non-Primary");
    const DONOR: (&str, &str) = ("wsrep_local_state", "2");

    #[test]
    fn the_state_of_a_running_server_is_that_of_its_status() {
        let state = |changed: &[(&str, &str)]| running_state(Some(&status(changed)), false, true);
        assert_eq!(state(&[]), MemberState::Synced);
        assert_eq!(state(&[DONOR]), MemberState::Donor);
        assert_eq!(state(&[("wsrep_local_state", "3")]), MemberState::Joining);
        assert_eq!(state(&[NON_PRIMARY]), MemberState::NonPrimary);
        assert_eq!(running_state(Some(&status(&[NON_PRIMARY])), false, false), MemberState::Joining);
        assert_eq!(running_state(None, false, false), MemberState::Joining);
        assert_eq!(running_state(None, true, true), MemberState::Initialising);
    }

    #[tokio::test]
    async fn publishing_does_not_deadlock_while_settings_change() {
        let it = Fixture::new();
        let over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !over.load(Ordering::Relaxed) {
                    it.inputs.send_modify(|inputs| inputs.settings.proxy.queue_seconds = Some(30));
                }
            });
            for _ in 0..2000 {
                it.manager.to_publish(Instant::now());
            }
            over.store(true, Ordering::Relaxed);
        });
    }

    #[tokio::test]
    async fn a_server_that_does_not_respond_is_non_primary_but_blocks_other_bootstraps() {
        let mut it = Fixture::new();
        it.start_server(&Start::Bootstrap(at(1))).cleanup = StartCleanup::Done;
        it.report_status(&[], Duration::ZERO, 0);
        assert_eq!(it.state(), MemberState::Synced);
        it.report_status(&[], SILENT, FEW_FAILED_POLLS);
        let published = it.manager.to_publish(Instant::now());
        assert_eq!(
            (published.member.state, published.peer.state),
            (MemberState::NonPrimary, MemberState::NonPrimary)
        );
        assert_eq!((published.member.position, published.peer.position), (None, None));
        assert_eq!((published.member.server, published.route), (None, Route::No));
        assert!(published.member.message.unwrap().contains("has not responded for more than 5 s"));
        assert!(published.peer.server_runs && published.peer.primary, "no other member may bootstrap");
    }
}
