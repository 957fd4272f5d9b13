//! The input of a decision: the state of this member and of its peers.

use std::net::IpAddr;
use std::time::Duration;

use quartet_client::galera::{BegunFrom, PeerReport, Position};
use uuid::Uuid;

use super::grant::Permission;

#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts, each read separately")]
pub struct View<'a> {
    pub ordinal: u16,
    pub address: IpAddr,
    pub phase: Phase,
    pub peers: &'a [Peer],
    /// An accepted permission that has not been used yet.
    pub granted: Option<Permission>,
    /// The member must stop, and its clients have been moved.
    pub stopping: bool,
    /// The delay after a failed start is over.
    pub may_start: bool,
    /// Failed starts in a row.
    pub failures: u32,
    /// How long the donor has been asked to move its clients to other members.
    pub donor_asked_for: Duration,
    /// Databases or users must be applied, or checked again.
    pub schema_due: bool,
    /// This member is running `initSql`.
    pub runs_init_sql: bool,
    /// Addresses of all members of the server's Primary component, including this one. None until the server has
    /// reported the same complete list twice: a status can be read in the middle of a change.
    pub primary_group: Option<&'a [IpAddr]>,
    /// The position from which the cluster's current history was started, if it is not the first one.
    pub begun_from: Option<BegunFrom>,
    /// The current history was started without this member, and the operator has not received its report since.
    pub stepped_over: bool,
    /// If the server needs a Primary component to complete its start: how long no member has reported one.
    pub no_primary_for: Option<Duration>,
    /// How long peers have reported a Primary component that has not accepted the running server.
    pub unmerged_for: Option<Duration>,
    /// This member is receiving a copy, and has received data recently.
    pub transfer_progresses: bool,
    /// How long ago the group removed the evicted servers. The evictions are still in force.
    pub evictions_done_for: Option<Duration>,
    /// How long ago the evictions were requested, if the group still contains an evicted server.
    pub evictions_pending_for: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The volume must be examined: at the start, and after each end of a server.
    Unexamined,
    /// The storage engine has reported corrupt data for long enough. Contains the last known position.
    Unreadable(Option<Position>),
    /// A step is running.
    Busy,
    Empty,
    Stopped(Position),
    /// The data cannot be continued. With permission, a new history can be started from this position.
    Unusable(Option<Position>),
    Running(ServerState),
}

/// The server's state in its group, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerState {
    /// It does not respond yet.
    Starting,
    Primary {
        synced: bool,
    },
    NonPrimary {
        /// None while it still applies received transactions.
        position: Option<Position>,
        for_at_least: Duration,
    },
    Disconnected {
        for_at_least: Duration,
    },
}

/// The known state of another member.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Peer {
    pub ordinal: u16,
    pub address: Option<IpAddr>,
    /// None if it has not responded recently.
    pub report: Option<PeerReport>,
    /// Its address refuses connections.
    pub refuses: bool,
    /// Dead servers that the group may still wait for.
    pub dead: Vec<Dead>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dead {
    pub node: Uuid,
    /// Its address while it was alive.
    pub address: Option<IpAddr>,
}

impl Peer {
    pub fn primary(&self) -> Option<&PeerReport> {
        self.report.as_ref().filter(|report| report.primary)
    }

    /// It has not answered in time, which proves nothing.
    pub(crate) fn is_late(&self) -> bool {
        self.report.is_none() && !self.refuses
    }

    /// Its server does not run.
    pub(super) fn is_down(&self) -> bool {
        self.refuses || self.report.as_ref().is_some_and(|report| !report.server_runs)
    }
}
