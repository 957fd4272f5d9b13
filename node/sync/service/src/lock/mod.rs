//! The locks of one partition: a pure function of state, replicated time and command.
//!
//! - One owner holds a resource exclusively, or any number of owners share it. Each has a lease that expires by
//!   replicated time unless it is renewed.
//! - Requests are served in order of arrival. A shared request waits behind an earlier exclusive one, so that readers
//!   never starve a writer.
//! - Every grant has a fencing token that is larger than all earlier tokens of the partition.
//! - An owner that already holds a sufficient mode (the same, or exclusive when it asks for shared) gets its existing
//!   grant again, with a renewed lease.
//! - A shared holder that asks for exclusive mode (an upgrade) waits at the head of the queue until it is the only
//!   holder. A second upgrade could never be granted, so it is refused as a deadlock.
//! - [`deadlock`] detects all other deadlocks, across partitions, and ends one wait of each.
//! - An owner has at most one place in the queue of a resource. Its further requests join that place, which waits for
//!   the strongest requested mode.
//!
//! Not here: HTTP, JSON, clocks, other kinds of state.

mod contention;
pub mod deadlock;
mod ledger;
mod message;
#[cfg(test)]
mod model;
mod resource;
mod snapshot;
mod table;
#[cfg(test)]
mod tests;

/// How many random histories to test: a quarter of them, or all in the long tier.
#[cfg(test)]
fn sample(all: u64) -> u64 {
    quartet_test_support::sized(all / 4, all)
}

pub use message::{
    Acquire, Answer, CancelWait, Cancelled, Claim, Command, Contended, ContendedResource, Contention,
    Deadlock, Granted, Held, HeldBy, List, Listed, Mode, NamedStatus, OwnerReleased, Query, Release,
    ReleaseOwner, Renew, Status, Waiter, WaitingPlace, answer, command,
};
pub use snapshot::Snapshot;
pub use table::{Answers, Table};
pub(crate) use table::{CLAIMS_MAX, WAITS_PER_RESOURCE_MAX};
