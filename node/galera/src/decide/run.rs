//! Decides for a member with a running server: evict dead servers, apply the schema, or restart the server.

use std::time::Duration;

use quartet_client::galera::{MemberState, PeerReport, Position};
use uuid::Uuid;

use super::start::joinable;
use super::view::{Peer, ServerState, View};
use super::{Action, Restart, Waiting, should_apply_schema};

/// Merging with a visible Primary component takes less.
pub(super) const MERGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Evictions take effect much faster, including those that another member requested. While one is in force, every later
/// change of the group waits for the evicted server, and blocks writes for seconds (measured).
pub(super) const EVICTION_DURATION: Duration = Duration::from_millis(400);
/// A group without the dead servers forms in 0.2 to 0.5 s. If another server dies in the meantime, it may never form,
/// and Galera gives up only after 21 s ("failed to form singleton view").
pub(super) const GROUP_CHANGE_TIMEOUT: Duration = Duration::from_secs(3);
/// After this time, a server without a Primary component is stopped if another member has newer data.
pub(super) const BEHIND_TIMEOUT: Duration = Duration::from_secs(1);
/// A server that lost the majority usually applies its received transactions in a moment. A lock or a long transaction
/// can block that for minutes, and the cluster could not continue.
pub(super) const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// A joining server waits forever for a Primary component that no longer exists, and the survivors cannot bootstrap
/// while it runs. These are the limits if all members respond, and if some do not.
pub(super) const JOIN_TIMEOUT: Duration = Duration::from_secs(1);
pub(super) const JOIN_TIMEOUT_IF_SILENT: Duration = Duration::from_secs(15);
/// The limit while the joiner receives data: if a survivor bootstraps in time, the transfer is not lost. Silence of peers
/// never ends such a transfer.
pub(super) const JOIN_TIMEOUT_IN_TRANSFER: Duration = Duration::from_mins(1);
/// A server that was expelled from its group does not return to it.
pub(super) const DISCONNECTED_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn run(view: &View, server: ServerState) -> Action {
    let primary_visible = view.peers.iter().any(|peer| peer.primary().is_some());
    let could_join = joinable(view).next().is_some();
    let is_unmerged = view.unmerged_for.is_some_and(|since| since >= MERGE_TIMEOUT);
    if has_lost_primary(view, server) {
        return Action::Restart(Restart::PrimaryGone);
    }
    if let Some(node) = evictable(view, server) {
        return Action::Evict(node);
    }
    if server != ServerState::Starting
        && view.evictions_done_for.is_some_and(|since| since >= EVICTION_DURATION)
    {
        return Action::Unevict;
    }
    if matches!(server, ServerState::Primary { .. })
        && view.evictions_pending_for.is_some_and(|since| since >= GROUP_CHANGE_TIMEOUT)
        && all_are_stopped(view)
    {
        return Action::Restart(Restart::GroupStuck);
    }
    match server {
        ServerState::Disconnected { for_at_least } if for_at_least >= DISCONNECTED_TIMEOUT => {
            Action::Restart(Restart::Disconnected)
        }
        ServerState::NonPrimary { .. } if could_join && is_unmerged => Action::Restart(Restart::NotMerged),
        ServerState::NonPrimary { position: Some(own), for_at_least }
            if !primary_visible && for_at_least >= BEHIND_TIMEOUT && a_peer_is_ahead(view, own) =>
        {
            Action::Restart(Restart::Behind)
        }
        ServerState::NonPrimary { position: None, for_at_least }
            if !primary_visible && for_at_least >= APPLY_TIMEOUT && all_are_stopped(view) =>
        {
            Action::Restart(Restart::ApplyBlocked)
        }
        ServerState::NonPrimary { .. } if !primary_visible => Action::Wait(Waiting::Permission),
        ServerState::Primary { synced: true } if view.schema_due && should_apply_schema(view) => {
            Action::ApplySchema
        }
        _ => Action::Wait(Waiting::Nothing),
    }
}

fn has_lost_primary(view: &View, server: ServerState) -> bool {
    let all_respond = view.peers.iter().all(|peer| peer.report.is_some());
    let limit = if view.transfer_progresses {
        if !is_primary_proven_gone(view) {
            return false;
        }
        JOIN_TIMEOUT_IN_TRANSFER
    } else if all_respond {
        JOIN_TIMEOUT
    } else {
        JOIN_TIMEOUT_IF_SILENT
    };
    matches!(server, ServerState::Starting | ServerState::NonPrimary { .. })
        && view.no_primary_for.is_some_and(|elapsed| elapsed >= limit)
}

/// Given that no peer reports a Primary component: all have answered, or a survivor waits for permission to bootstrap.
fn is_primary_proven_gone(view: &View) -> bool {
    let mut reports = view.peers.iter().filter_map(|peer| peer.report.as_ref());
    !view.peers.iter().any(Peer::is_late)
        || reports.any(|report| report.state == MemberState::NonPrimary && report.position.is_some())
}

/// A dead server that the group may still wait for. Only the majority of a Primary component evicts servers: if all
/// others were evicted, Galera would let the last one form a Primary component, which only the operator may decide.
fn evictable(view: &View, server: ServerState) -> Option<Uuid> {
    let mut dead = view.peers.iter().flat_map(|peer| &peer.dead);
    let majority = matches!(server, ServerState::Primary { .. }) && sees_majority(view);
    dead.next().filter(|_| majority).map(|dead| dead.node)
}

/// The servers of more than half of the Primary component's members run.
fn sees_majority(view: &View) -> bool {
    let Some(group) = view.primary_group.filter(|group| group.contains(&view.address)) else { return false };
    let lives = |peer: &&Peer| {
        peer.report.as_ref().is_some_and(|report| report.server_runs)
            && peer.address.is_some_and(|address| group.contains(&address))
    };
    (1 + view.peers.iter().filter(lives).count()) * 2 > group.len()
}

/// The position of a peer without a running server, if its data is usable. `Failed` counts: servers that were killed
/// soon after each start leave usable data.
fn stopped_at(report: &PeerReport) -> Option<Position> {
    let stopped = matches!(report.state, MemberState::Waiting | MemberState::Failed) && !report.server_runs;
    report.position.filter(|_| stopped)
}

/// No peer's server runs, and everything that they acknowledged is on their disks.
fn all_are_stopped(view: &View) -> bool {
    view.peers.iter().all(|peer| peer.report.as_ref().and_then(stopped_at).is_some())
}

fn a_peer_is_ahead(view: &View, own: Position) -> bool {
    let mut stopped = view.peers.iter().filter_map(|peer| stopped_at(peer.report.as_ref()?));
    stopped.any(|theirs| theirs.cluster == own.cluster && theirs.seqno > own.seqno)
}
