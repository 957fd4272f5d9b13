//! Decides what the manager does next. Pure: gets everything that is known, returns one step.
//!
//! These rules prevent data loss:
//! - A Primary component is bootstrapped only with the operator's permission, and never while another member reports
//!   one.
//! - A server joins only a visible Primary component with the same history as its own data.
//! - A peer is evicted only if its server is proven dead, and only by a majority. A timeout proves nothing.
//! - A member that lost the majority waits for permission. If another member has newer data, it stops, so that the
//!   other one can bootstrap.
//!
//! `waits` has the rules for a member that does not become Synced.

pub mod grant;
mod run;
mod start;
pub mod view;
pub(crate) mod waits;

use std::net::IpAddr;

use quartet_client::galera::{BegunFrom, MemberState, Position};
use uuid::Uuid;

use run::run;
pub(crate) use start::DONOR_CLIENTS_TIMEOUT;
use start::{reason_to_keep, start};
use view::{Peer, Phase, View};

pub fn decide(view: &View) -> Action {
    match view.phase {
        Phase::Busy => Action::Wait(Waiting::Nothing),
        _ if view.stopping => Action::Stop,
        // A Primary component has all the data, so unreadable data can be replaced with a copy.
        Phase::Unreadable(known) if view.peers.iter().any(|peer| peer.primary().is_some()) => {
            if reason_to_keep(view, known).is_none() {
                start(view, None)
            } else {
                examine(view)
            }
        }
        Phase::Unexamined | Phase::Unreadable(_) => examine(view),
        Phase::Empty => start(view, None),
        Phase::Unusable(known) => reason_to_keep(view, known).map_or_else(|| start(view, None), Action::Wait),
        Phase::Stopped(position) => start(view, Some(position)),
        Phase::Running(server) => run(view, server),
    }
}

fn examine(view: &View) -> Action {
    if view.may_start { Action::Examine } else { Action::Wait(Waiting::Backoff) }
}

/// Whether this member applies the schema: the Synced member with the lowest ordinal does, but a member that has
/// started continues. Two members may apply it at the same time, which is safe.
pub fn should_apply_schema(view: &View) -> bool {
    let reports = || view.peers.iter().filter_map(|peer| peer.report.as_ref());
    let is_lowest = || {
        reports()
            .filter(|report| report.state == MemberState::Synced)
            .all(|report| report.ordinal > view.ordinal)
    };
    view.runs_init_sql || (!reports().any(|report| report.applies_schema) && is_lowest())
}

/// Whether a peer reports a Primary component that still has a majority. A peer that has just lost the majority keeps
/// reporting it for seconds.
///
/// An address of no current member belonged to a pod that was recreated since.
pub fn other_primary_exists(own: IpAddr, peers: &[Peer]) -> bool {
    let all_are_known = peers.iter().all(|peer| peer.address.is_some());
    let is_dead = |address: &&IpAddr| match peers.iter().find(|peer| peer.address == Some(**address)) {
        Some(peer) => peer.is_down(),
        None => all_are_known && **address != own,
    };
    let has_majority = |members: &[IpAddr]| members.iter().filter(is_dead).count() * 2 < members.len().max(1);
    peers.iter().filter_map(Peer::primary).any(|report| has_majority(&report.members))
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Wait(Waiting),
    Examine,
    Start(Start),
    Evict(Uuid),
    /// Cancels all evictions.
    Unevict,
    Restart(Restart),
    ApplySchema,
    Stop,
}

/// How a server is started. All except `Join` bootstrap a Primary component.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// Creates the cluster, on an empty volume: from a backup if the member has settings for a restore.
    Found,
    Bootstrap(Position),
    /// Starts a new history with the data at this position of the old one.
    NewHistory {
        history: Uuid,
        from: Position,
    },
    Join(Join),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join {
    pub addresses: Vec<IpAddr>,
    /// Ordinals of possible donors, the preferred one first.
    pub donors: Vec<u16>,
    /// None: a full copy is needed.
    pub from: Option<Position>,
    /// The group's name, if a member reports it.
    pub group: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiting {
    Nothing,
    /// No peer reports a Primary component: a member needs permission to bootstrap one.
    Permission,
    /// This member's data has another history than the Primary component.
    ForeignData(Uuid),
    /// The Primary component's history was started from an older position of this data.
    NewerData(BegunFrom),
    /// The Primary component's history is new, and this member's settings do not contain it yet.
    UnconfirmedHistory(Uuid),
    /// A new history was started while this member did not respond. The operator must learn this member's state first.
    SteppedOver,
    /// The delay after a failed start.
    Backoff,
    /// There is a Primary component, but no member of it can be a donor yet.
    Donor,
    /// The member with this ordinal will be the donor of a full copy, and first moves its clients to other members.
    /// None: not all members have reported yet, and another one may be a better donor.
    DonorClients(Option<u16>),
    /// The Primary component still contains a dead server, such as this member's previous one.
    Removal,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restart {
    /// The other members' Primary component does not accept this server.
    NotMerged,
    /// The group expelled it: it was inconsistent, or was evicted.
    Disconnected,
    /// The Primary component ended before the server was Synced.
    PrimaryGone,
    /// It lost the majority, and another member has newer data.
    Behind,
    /// It lost the majority, and cannot apply what it had received. All others report their positions.
    ApplyBlocked,
    /// All other servers are dead, but Galera does not remove them. All others report their positions.
    GroupStuck,
}

#[cfg(test)]
mod tests;
