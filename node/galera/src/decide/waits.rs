//! Decides when a member that is not Synced has waited long enough, and how it continues.
//!
//! Galera has no timeout for most of its states. So every wait needs proof of progress. While there is some, the wait
//! may last for any time. Without, the manager ends the programs that the member waits for, or restarts the server.

use std::time::Duration;

/// A wait without progress for this long is reported.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(10);
/// A wait without progress for this long is ended.
pub(super) const IDLE_LIMIT: Duration = Duration::from_mins(1);
/// The limit doubles so often: work that the manager cannot see must succeed in the end.
pub(super) const DOUBLINGS_MAX: u32 = 4;
/// A donor whose transfer has just ended tells its group in a moment.
pub(super) const STUCK_DONOR_LIMIT: Duration = Duration::from_secs(4);

/// What the server reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    NoServer,
    /// It has never responded.
    Starting,
    /// It does not respond any more.
    Silent,
    /// No Primary component has accepted it.
    Outside,
    /// Galera's states Joiner and Joined.
    Joining,
    /// Galera's state Donor/Desynced.
    Desynced,
    /// The same, and it refuses queries: it has been outside of the Primary component since it was last Synced.
    DesyncedAndRefusing,
    Synced,
}

/// What a member waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// Programs of the manager, which recover, install or upgrade the data.
    Step,
    /// The script that receives a state transfer.
    Receiving,
    /// The script that sends one.
    Sending,
    /// The server, which starts or applies transactions.
    Server,
    /// A session, which has desynced the server on purpose.
    Session,
    /// Nothing: the server is desynced without a cause.
    Resync,
    /// Nothing: the transfer has ended while its donor was outside of the Primary component. Galera then never tells the
    /// group, so the server stays a donor and refuses all queries.
    StuckDonor,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Remedy {
    /// The step fails, and is repeated.
    EndStep,
    /// A donor becomes Synced. A joiner leaves the group, and tries again.
    EndTransfer,
    Restart,
}

impl Wait {
    /// None if other rules apply. `transfers`: the script of a state transfer runs. `is_held`: a session has set
    /// `wsrep_desync`, or has paused the server.
    pub(crate) fn of(stage: Stage, transfers: bool, is_held: bool) -> Option<Self> {
        Some(match stage {
            Stage::NoServer | Stage::Synced => Self::Step,
            Stage::Starting if transfers => Self::Receiving,
            _ if transfers => Self::Sending,
            Stage::Outside => return None,
            Stage::DesyncedAndRefusing => Self::StuckDonor,
            Stage::Desynced | Stage::Joining if is_held => Self::Session,
            Stage::Desynced => Self::Resync,
            Stage::Starting | Stage::Silent | Stage::Joining => Self::Server,
        })
    }

    /// `idle`: the time without progress. `stalls`: waits that were ended since all members were Synced. `is_alone`: the
    /// server's group has no other member.
    pub(crate) fn remedy(self, idle: Duration, stalls: u32, is_alone: bool) -> Option<Remedy> {
        let usual = IDLE_LIMIT * (1 << stalls.min(DOUBLINGS_MAX));
        let (limit, remedy) = match self {
            Self::Session => return None,
            Self::Step => (usual, Remedy::EndStep),
            // The joiner is gone, and no other member serves clients.
            Self::Sending if is_alone => (STALLED_AFTER, Remedy::EndTransfer),
            Self::Sending | Self::Receiving => (usual, Remedy::EndTransfer),
            Self::Server | Self::Resync => (usual, Remedy::Restart),
            Self::StuckDonor => (STUCK_DONOR_LIMIT, Remedy::Restart),
        };

        (idle >= limit).then_some(remedy)
    }
}
