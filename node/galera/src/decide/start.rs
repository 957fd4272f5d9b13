//! Decides for a member without a running server: bootstrap with permission, join a visible Primary component, or wait.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use quartet_client::galera::{MemberState, PeerReport, Position};
use uuid::Uuid;

use super::grant::Permission;
use super::view::{Peer, Phase, View};
use super::{Action, Join, Start, Waiting};

/// Then the join starts even if the donor has clients: they may never be idle, or the request was lost.
pub(crate) const DONOR_CLIENTS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for members that have not reported: one of them may be a better donor.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn start(view: &View, from: Option<Position>) -> Action {
    if !view.peers.iter().any(|peer| peer.primary().is_some()) {
        return match (view.phase, view.granted) {
            (Phase::Empty, Some(Permission::Continue)) => Action::Start(Start::Found),
            (Phase::Stopped(position), Some(Permission::Continue)) => {
                Action::Start(Start::Bootstrap(position))
            }
            (Phase::Stopped(from) | Phase::Unusable(Some(from)), Some(Permission::NewHistory(history))) => {
                Action::Start(Start::NewHistory { history, from })
            }
            _ => Action::Wait(Waiting::Permission),
        };
    }
    let primaries: Vec<(&Peer, &PeerReport)> = joinable(view).collect();
    let positions: Vec<Position> = primaries.iter().filter_map(|(_, report)| report.position).collect();
    let from = match from.map(|own| reusable_position(view, own, &positions)) {
        None => None,
        Some(Ok(from)) => from,
        Some(Err(reason)) => return Action::Wait(reason),
    };
    if view.stepped_over {
        return Action::Wait(Waiting::SteppedOver);
    }
    if let Some(history) = unconfirmed_history(view, &primaries) {
        return Action::Wait(Waiting::UnconfirmedHistory(history));
    }
    // It may have lost the majority, and the survivors cannot bootstrap while this member's server tries to join.
    if primaries
        .iter()
        .any(|(_, report)| report.members.iter().any(|address| belongs_to_dead_server(view, address)))
    {
        return Action::Wait(Waiting::Removal);
    }
    let mut addresses: BTreeSet<IpAddr> = primaries.iter().filter_map(|(peer, _)| peer.address).collect();
    // Include members that have not reported. A joiner that learns an address from another member while its first view
    // forms can block all writes for 5 s (measured: 4 of 245 joins with one of two addresses, none with both).
    addresses.extend(primaries.iter().flat_map(|(_, report)| &report.members));
    if addresses.is_empty() {
        return Action::Wait(Waiting::Donor);
    }
    if !view.may_start {
        return Action::Wait(Waiting::Backoff);
    }
    let donors = donors(&primaries, view.failures);
    if from.is_none()
        && let Some(clients) = donor_clients(view, &primaries, &donors)
    {
        return Action::Wait(clients);
    }
    let group = primaries.iter().find_map(|(_, report)| report.group_name.clone());
    Action::Start(Start::Join(Join { addresses: addresses.into_iter().collect(), donors, from, group }))
}

/// Whether an address in the group belongs to a dead server: this member's previous one, that of a peer whose server
/// has ended, or that of no current member. The last may be this member's address before its pod was recreated.
fn belongs_to_dead_server(view: &View, address: &IpAddr) -> bool {
    let peer = view.peers.iter().find(|peer| peer.address == Some(*address));
    *address == view.address || peer.is_none_or(Peer::is_down)
}

/// Returns a new history that this member's settings do not contain: they may be outdated, and the history may have
/// been started without this member. A peer's statement about another history than its own data is outdated itself.
fn unconfirmed_history(view: &View, primaries: &[(&Peer, &PeerReport)]) -> Option<Uuid> {
    let named = view.begun_from.map(|begun| begun.history);
    let new_history = |report: &PeerReport| {
        report.begun.filter(|history| report.position.is_some_and(|at| at.cluster == *history))
    };
    primaries.iter().filter_map(|&(_, report)| new_history(report)).find(|history| Some(*history) != named)
}

/// Members of a Primary component with a position. The history of the others is unknown.
pub(super) fn joinable<'a>(view: &View<'a>) -> impl Iterator<Item = (&'a Peer, &'a PeerReport)> {
    let primaries = view.peers.iter().filter_map(|peer| Some((peer, peer.primary()?)));
    primaries.filter(|(_, report)| report.position.is_some())
}

/// Compares this member's position with those of the Primary component. `Ok(Some)`: the same history, so the member can
/// catch up. `Ok(None)`: the component's history was started from this data and contains all of it, so a full copy can
/// replace it. `Err`: the data must be kept.
fn reusable_position(
    view: &View,
    own: Position,
    positions: &[Position],
) -> Result<Option<Position>, Waiting> {
    let Some(other) = positions.iter().find(|theirs| theirs.cluster != own.cluster) else {
        return Ok(Some(own));
    };
    let history = other.cluster;
    let same_history = positions.iter().all(|theirs| theirs.cluster == history);
    match view.begun_from {
        Some(begun) if same_history && begun.history == history && begun.position.cluster == own.cluster => {
            if own.seqno <= begun.position.seqno {
                Ok(None)
            } else {
                Err(Waiting::NewerData(begun))
            }
        }
        _ => Err(Waiting::ForeignData(history)),
    }
}

/// Why the data must be kept, if so. Only a user may delete data of another history, even if it is damaged.
pub(super) fn reason_to_keep(view: &View, known: Option<Position>) -> Option<Waiting> {
    let positions: Vec<Position> = joinable(view).filter_map(|(_, report)| report.position).collect();
    reusable_position(view, known?, &positions).err()
}

/// The donor of a full copy cannot serve clients. If another member can, the donor first moves its clients there.
fn donor_clients(view: &View, primaries: &[(&Peer, &PeerReport)], donors: &[u16]) -> Option<Waiting> {
    let serves =
        |but: Option<u16>| primaries.iter().any(|(peer, report)| Some(peer.ordinal) != but && report.serves);
    let silent = view.peers.iter().any(Peer::is_late);
    if silent && serves(None) && view.donor_asked_for < REPORTS_TIMEOUT {
        return Some(Waiting::DonorClients(None));
    }
    let donor = donors.first().copied().filter(|_| view.donor_asked_for < DONOR_CLIENTS_TIMEOUT)?;
    // A member that is not Synced has no clients any more.
    let has_some = |report: &PeerReport| report.state == MemberState::Synced && !report.deserted;
    let is_in_use = primaries.iter().any(|(peer, report)| peer.ordinal == donor && has_some(report));
    (is_in_use && serves(Some(donor))).then_some(Waiting::DonorClients(Some(donor)))
}

/// Possible donors, the preferred one first. Members that already are donors come last. The writer, which is the
/// candidate with the lowest ordinal, is left out if another member is Synced: Galera respects the order of the names
/// only for a full copy.
///
/// After a failed start, the donor may have been the reason. Then each one is tried in turn, the writer last.
fn donors(primaries: &[(&Peer, &PeerReport)], failures: u32) -> Vec<u16> {
    let mut able: Vec<(bool, bool, u16)> = primaries
        .iter()
        .filter(|(_, report)| matches!(report.state, MemberState::Synced | MemberState::Donor))
        .map(|(peer, report)| (report.state == MemberState::Synced, !report.takes_writers, peer.ordinal))
        .collect();
    able.sort_unstable();
    if failures > 0 && !able.is_empty() {
        let turn = failures as usize % able.len();
        return able.iter().rev().skip(turn).take(1).map(|(.., ordinal)| *ordinal).collect();
    }
    let synced = able.partition_point(|(synced, ..)| !synced);
    if able.len() - synced > 1 {
        able.remove(synced);
    }
    able.into_iter().rev().map(|(.., ordinal)| ordinal).collect()
}
