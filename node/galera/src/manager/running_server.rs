//! A running server, from its start to its end.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use quartet_client::galera::{self, Position};
use quartet_supervise::Shutdown;
use tokio::task::AbortHandle;
use uuid::Uuid;

use super::blocked_backup::BlockedBackup;
use super::evictions::Evictions;
use super::flow_control::FlowControl;
use super::primary_group::PrimaryGroup;
use super::space::ReadOnly;
use super::status_poller::StatusPoller;
use crate::decide::Start;
use crate::decide::view::{Peer, ServerState};
use crate::decide::waits::Stage;
use crate::server::Server;
use crate::server::sql::Sql;
use crate::server::status::Status;

/// A server that was Synced and has not responded for this long hangs.
pub(super) const HUNG_AFTER: Duration = Duration::from_mins(1);
/// How long a stopping server may stay in its group. It can hold up the others there, and its writes prove no progress:
/// Galera caches the group's transactions also while the server is stuck.
const LEAVE_TIMEOUT: Duration = Duration::from_mins(1);
/// A joining server has nothing to finish.
const STOP_TIMEOUT_JOINING: Duration = Duration::from_secs(5);
/// A backup pauses the server for about a second. Up to this limit, its clients wait instead of being disconnected.
const BACKUP_PAUSE_MAX: Duration = Duration::from_secs(15);
/// A running backup reports itself more often.
const BACKUP_SEEN_EVERY: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GroupStatus {
    Starting,
    Primary,
    NonPrimary,
    Disconnected,
}

/// What remains to be done after the server's start: first the markers on the volume are removed, then the system
/// tables are upgraded if they are of an earlier version. Only then is the member Synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StartCleanup {
    Pending,
    RemovingMarkers,
    MarkersRemoved,
    Upgrading,
    Done,
}

pub(super) struct RunningServer {
    pub(super) server: Server,
    pub(super) sql: Sql,
    pub(super) founding: bool,
    /// The name of the group that it was started in.
    pub(super) group_name: Option<String>,
    /// The new history that it started, until the settings contain it.
    pub(super) new_history: Option<Uuid>,
    /// It was started to join a Primary component, not to bootstrap one.
    started_to_join: bool,
    /// When it or a peer last reported a Primary component.
    primary_seen: Instant,
    /// Since when peers have reported one that has not accepted this server.
    unmerged_since: Option<Instant>,
    pub(super) poller: StatusPoller,
    group_status: (GroupStatus, Instant),
    pub(super) was_primary: bool,
    pub(super) synced_since: Option<Instant>,
    last_synced: Option<Instant>,
    /// The task that closes all clients' connections.
    disconnecting: Option<AbortHandle>,
    pub(super) evictions: Evictions,
    flow_control: FlowControl,
    primary_group: Option<PrimaryGroup>,
    pub(super) cleanup: StartCleanup,
    pub(super) stop_requested: Option<Instant>,
    /// The progress of its stop since it has left the group.
    shutdown: Option<Shutdown>,
    pub(super) read_only: ReadOnly,
    /// When a backup last reported that it runs.
    pub(super) backup_seen: Option<Instant>,
    pub(super) blocked_backup: BlockedBackup,
}

impl RunningServer {
    pub(super) fn new(
        server: Server,
        sql: Sql,
        start: &Start,
        group_name: Option<String>,
        poller: StatusPoller,
    ) -> Self {
        Self {
            server,
            sql,
            founding: *start == Start::Found,
            group_name,
            new_history: match start {
                Start::NewHistory { history, .. } => Some(*history),
                _ => None,
            },
            started_to_join: matches!(start, Start::Join(_)),
            primary_seen: Instant::now(),
            unmerged_since: None,
            poller,
            group_status: (GroupStatus::Starting, Instant::now()),
            was_primary: false,
            synced_since: None,
            last_synced: None,
            disconnecting: None,
            evictions: Evictions::default(),
            flow_control: FlowControl::default(),
            primary_group: None,
            cleanup: StartCleanup::Pending,
            stop_requested: None,
            shutdown: None,
            read_only: ReadOnly::Is(false),
            backup_seen: None,
            blocked_backup: BlockedBackup::default(),
        }
    }

    /// It was started with permission to bootstrap a Primary component from existing data.
    pub(super) fn is_bootstrapped(&self) -> bool {
        !self.founding && !self.started_to_join
    }

    /// The start is complete, so a crash leaves nothing unfinished.
    pub(super) fn is_start_complete(&self) -> bool {
        self.cleanup == StartCleanup::Done
    }

    /// It was in a Primary component, and was expelled: it was inconsistent, or was evicted.
    pub(super) fn is_expelled(&self) -> bool {
        self.was_primary && self.group_status.0 == GroupStatus::Disconnected
    }

    /// Reads the last status, however old.
    fn status<T>(&self, read: impl FnOnce(&Status) -> T) -> Option<T> {
        self.poller.last().as_ref().map(|response| read(&response.status))
    }

    /// The last reported position, however old.
    pub(super) fn last_position(&self) -> Option<Position> {
        self.status(Status::position).flatten()
    }

    /// Updates the state from the last status.
    pub(super) fn update(&mut self, now: Instant) {
        self.poller.update();
        let response = self.poller.last();
        let group_status = match response.as_ref() {
            None => GroupStatus::Starting,
            Some(response) if response.status.is_primary() => GroupStatus::Primary,
            Some(response) if response.status.is_disconnected() => GroupStatus::Disconnected,
            Some(_) => GroupStatus::NonPrimary,
        };
        if group_status != self.group_status.0 {
            self.group_status = (group_status, now);
        }
        self.was_primary |= group_status == GroupStatus::Primary;
        let status = response.as_ref().map(|response| &response.status);
        if status.is_some_and(Status::is_synced) {
            self.synced_since.get_or_insert(now);
            self.last_synced = response.as_ref().map(|response| response.at);
        }
        let in_group =
            |address: &IpAddr| status.is_some_and(|it| it.members().any(|member| member == *address));
        self.evictions.update(now, status.is_some_and(Status::has_evicted), in_group);
        if let Some(response) = response.as_ref() {
            self.flow_control.add(response.at, &response.status);
        }
        self.primary_group =
            response.as_ref().and_then(|response| PrimaryGroup::update(self.primary_group.take(), response));
    }

    /// Records whether a peer reports a Primary component now.
    pub(super) fn note_other_primary(&mut self, now: Instant, primary: bool) {
        if primary || self.group_status.0 == GroupStatus::Primary {
            self.primary_seen = now;
        }
        let is_outside = self.status(Status::is_outside) == Some(true);
        self.unmerged_since = self.unmerged_since.or(Some(now)).filter(|_| primary && is_outside);
    }

    pub(super) fn server_state(&self, now: Instant) -> ServerState {
        let for_at_least = now - self.group_status.1;
        let response = self.poller.last();
        let status = response.as_ref().map(|response| &response.status);
        server_state(status, self.is_start_complete(), self.was_primary, for_at_least)
    }

    pub(super) fn stage(&self, now: Instant) -> Stage {
        if self.poller.is_silent(now) {
            return Stage::Silent;
        }
        self.status(stage).unwrap_or(Stage::Starting)
    }

    /// The operator may need its position. A joining server may take longer, as it applies transactions.
    pub(super) fn hangs(&self, now: Instant) -> bool {
        self.synced_since.is_some() && self.stop_requested.is_none() && self.poller.hangs(now, HUNG_AFTER)
    }

    /// It was asked to stop, and must be killed. Writing its changed pages may take any time.
    pub(super) fn fails_to_stop(&mut self, now: Instant) -> bool {
        let Some(since) = self.stop_requested else { return false };
        if !self.poller.has_response() {
            now - since >= STOP_TIMEOUT_JOINING
        } else if self.server.is_accepted() {
            now - since >= LEAVE_TIMEOUT
        } else {
            let shutdown = self.shutdown.get_or_insert_with(|| Shutdown::new(now));
            shutdown.has_stalled(self.server.process.as_slice(), now)
        }
    }

    /// Whether the server's log says that it is no longer Synced. A busy server's status shows that 1 to 2 s later (measured).
    pub(super) fn has_just_desynced(&self) -> bool {
        let response = self.poller.last();
        response
            .as_ref()
            .is_some_and(|response| self.server.desynced().is_some_and(|at| at >= response.asked))
    }

    /// It is not Synced only because a backup has paused it, or it is applying what it received meanwhile. It then
    /// counts as Synced for clients, peers and the operator.
    pub(super) fn is_paused_by_backup(&self, now: Instant) -> bool {
        // The status may show the pause before the log does.
        let since = self.server.desynced().filter(|_| !self.server.is_synced_again()).or(self.last_synced);
        let Some((since, backup)) = since.zip(self.backup_seen) else { return false };
        since <= backup + BACKUP_SEEN_EVERY
            && self.unsynced_for(now).is_some_and(|unsynced| unsynced < BACKUP_PAUSE_MAX)
            && (!self.server.is_donor() || self.server.is_synced_again())
            && self.status(|status| status.is_primary() && status.is_ready()) == Some(true)
    }

    pub(super) fn backup_runs(&self, now: Instant) -> bool {
        self.backup_seen.is_some_and(|seen| now <= seen + BACKUP_SEEN_EVERY)
    }

    /// The server is not Synced only because of a client's `FLUSH TABLES WITH READ LOCK`, or is catching up after it.
    pub(super) fn is_paused_by_client(&self) -> bool {
        let is_backup = |(since, backup): (Instant, Instant)| since <= backup + BACKUP_SEEN_EVERY;
        self.server.was_paused()
            && !self.server.is_donor()
            && !self.server.desynced().zip(self.backup_seen).is_some_and(is_backup)
            && self.status(|status| status.is_primary() && status.is_ready()) == Some(true)
    }

    /// How long ago it was last known to be Synced.
    pub(super) fn unsynced_for(&self, now: Instant) -> Option<Duration> {
        let last = self.last_synced.max(self.server.desynced());
        let last = last.map(|at| if self.server.is_synced_again() { now } else { at });
        last.map(|at| now.saturating_duration_since(at))
    }

    /// Closes the connections of all clients. Does nothing if that is already in progress.
    pub(super) fn disconnect_clients(&mut self) {
        if self.disconnecting.as_ref().is_none_or(AbortHandle::is_finished) {
            let sql = self.sql.clone();
            // If it fails, it is repeated, and in the end the proxies close the connections.
            self.disconnecting = Some(tokio::spawn(async move { sql.end_clients().await }).abort_handle());
        }
    }

    /// For a server that needs a Primary component to complete its start: how long no member has reported one. While
    /// a peer's answer is late, the server's own log decides: Galera notices by itself when its group falls apart.
    pub(super) fn no_primary_for(&self, now: Instant, peers: &[Peer]) -> Option<Duration> {
        let is_late = peers.iter().any(Peer::is_late);
        // The cleanup goes on only while the server is Synced, and until its end no member may bootstrap.
        let awaits_sync = !matches!(self.cleanup, StartCleanup::Upgrading | StartCleanup::Done);
        let needs_primary = if self.was_primary { awaits_sync } else { self.started_to_join };
        if !needs_primary || (is_late && self.server.is_accepted()) {
            return None;
        }
        Some(now.saturating_duration_since(self.primary_seen))
    }

    pub(super) fn unmerged_for(&self, now: Instant) -> Option<Duration> {
        self.unmerged_since.map(|since| now.saturating_duration_since(since))
    }

    /// Its flow control blocks the writes of all members.
    pub(super) fn blocks_writes(&self) -> bool {
        self.status(Status::requests_flow_control) == Some(true)
    }

    pub(super) fn has_row_lock_waits(&self) -> bool {
        self.status(Status::has_row_lock_waits) == Some(true)
    }

    pub(super) fn flow_control(&self) -> galera::FlowControl {
        self.flow_control.last_minute()
    }

    /// Addresses of the group's members.
    pub(super) fn group(&self) -> Vec<IpAddr> {
        self.status(|status| status.members().collect()).unwrap_or_default()
    }

    /// Addresses of the Primary component's members, if they are known for certain.
    pub(super) fn primary_group(&self) -> Option<&[IpAddr]> {
        self.primary_group.as_ref()?.confirmed_members()
    }

    /// The same as [`Self::group`], plus evicted servers that the group has removed, until the evictions are cancelled.
    /// If such a member joins too early, the group waits for seconds (measured).
    pub(super) fn group_and_evicted(&self) -> Vec<IpAddr> {
        let mut all = self.group();
        all.extend(self.evictions.addresses().filter(|address| !self.group_contains(*address)));
        all
    }

    /// Whether the group has a member with this address.
    pub(super) fn group_contains(&self, address: IpAddr) -> bool {
        self.status(|status| status.members().any(|member| member == address)) == Some(true)
    }

    /// Whether the group has more members than that.
    pub(super) fn group_is_larger_than(&self, members: usize) -> bool {
        self.status(Status::group_size).flatten() > Some(members)
    }

    pub(super) fn position(&self, now: Instant) -> Option<Position> {
        if self.poller.is_silent(now) {
            return None;
        }
        let response = self.poller.last();
        let status = &response.as_ref()?.status;
        status.position().filter(|_| status.is_primary() || status.is_settled())
    }

    /// The server accepts queries, so its system tables can be upgraded.
    pub(super) fn may_upgrade(&self) -> bool {
        self.cleanup == StartCleanup::MarkersRemoved && self.status(Status::is_synced) == Some(true)
    }

    /// The server responds, so no transfer is in progress. If it creates the cluster, the cluster must exist.
    pub(super) fn may_remove_markers(&self) -> bool {
        let created = self.status(|status| status.is_primary() && status.position().is_some());
        self.cleanup == StartCleanup::Pending && created.is_some_and(|created| created || !self.founding)
    }
}

fn stage(status: &Status) -> Stage {
    if status.is_synced() {
        Stage::Synced
    } else if status.is_outside() || status.is_disconnected() {
        Stage::Outside
    } else if !status.is_donor() {
        Stage::Joining
    } else if status.is_ready() {
        Stage::Desynced
    } else {
        Stage::DesyncedAndRefusing
    }
}

fn server_state(
    status: Option<&Status>,
    start_complete: bool,
    was_primary: bool,
    for_at_least: Duration,
) -> ServerState {
    let Some(status) = status else { return ServerState::Starting };
    if status.is_primary() {
        ServerState::Primary { synced: status.is_synced() && start_complete }
    } else if status.is_disconnected() {
        ServerState::Disconnected { for_at_least }
    } else {
        // The data of a server that was never in a Primary component may be outdated.
        let position = status.position().filter(|_| status.is_settled() && was_primary);
        ServerState::NonPrimary { position, for_at_least }
    }
}

#[cfg(test)]
mod tests {
    use quartet_client::galera::MemberState;

    use super::*;
    use crate::decide::Join;
    use crate::manager::fixture::{Fixture, at};
    use crate::server::status::tests::status;

    const DURATION: Duration = Duration::from_secs(3);
    const NON_PRIMARY: (&str, &str) = ("wsrep_cluster_status", "non-Primary");

    #[tokio::test]
    async fn a_joiner_that_its_group_has_accepted_outlasts_late_answers() {
        let mut it = Fixture::new();
        let join = Join { addresses: vec![], donors: vec![], from: None, group: None };
        let running = it.start_server(&Start::Join(join));
        let (late, refusing) = (Peer::default(), Peer { refuses: true, ..Peer::default() });

        for (line, is_accepted) in [
            ("Shifting CLOSED -> OPEN (TO: 0)", false),
            ("Shifting PRIMARY -> JOINER (TO: 2)", true),
            ("Shifting JOINER -> OPEN (TO: 2)", false),
            ("Restored state OPEN -> JOINER (3)", true),
        ] {
            running.server.writes(&format!("0 [Note] WSREP: {line}"));
            let has_primary =
                |peer: &Peer| running.no_primary_for(Instant::now(), std::slice::from_ref(peer)).is_none();
            assert_eq!((has_primary(&late), has_primary(&refusing)), (is_accepted, false), "{line}");
        }
    }

    #[tokio::test]
    async fn a_server_that_loses_its_primary_component_before_it_is_synced_waits_only_for_a_moment() {
        let join = Start::Join(Join { addresses: vec![], donors: vec![], from: None, group: None });
        for start in [join, Start::Bootstrap(at(1))] {
            let mut it = Fixture::new();
            it.start_server(&start).cleanup = StartCleanup::MarkersRemoved;
            it.report_status(&[("wsrep_local_state", "3")], Duration::ZERO, 0);
            let lost = Instant::now() + 10 * DURATION;
            it.manager.state.running_mut().unwrap().note_other_primary(lost, false);
            it.report_status(&[NON_PRIMARY], Duration::ZERO, 0);
            assert_eq!(it.state(), MemberState::Joining, "the operator waits for it");

            let running = it.manager.state.running_mut().unwrap();
            assert_eq!(running.no_primary_for(lost + DURATION, &[]), Some(DURATION));
            running.cleanup = StartCleanup::Done;
            assert_eq!(running.no_primary_for(lost + DURATION, &[]), None, "it can get a permission");
        }
    }

    #[test]
    fn a_server_is_synced_only_after_its_start_is_complete() {
        let now = |start_complete| server_state(Some(&status(&[])), start_complete, true, DURATION);
        assert_eq!(now(true), ServerState::Primary { synced: true });
        assert_eq!(now(false), ServerState::Primary { synced: false });
        assert_eq!(server_state(None, true, true, DURATION), ServerState::Starting);
    }

    #[test]
    fn a_non_primary_server_has_a_position_once_it_has_applied_all_received_transactions() {
        let position = |changed: &[(&str, &str)], was_primary| {
            let server_state = server_state(Some(&status(changed)), true, was_primary, DURATION);
            let ServerState::NonPrimary { position, for_at_least: DURATION } = server_state else {
                panic!("{server_state:?}")
            };
            position.map(|position| position.seqno)
        };
        assert_eq!(position(&[NON_PRIMARY], true), Some(1));
        assert_eq!(position(&[NON_PRIMARY, ("wsrep_local_recv_queue", "2")], true), None);
        assert_eq!(position(&[NON_PRIMARY], false), None, "it never was in a Primary component");
        let lost = status(&[("wsrep_cluster_status", "Disconnected")]);
        assert_eq!(
            server_state(Some(&lost), true, true, DURATION),
            ServerState::Disconnected { for_at_least: DURATION }
        );
    }
}
