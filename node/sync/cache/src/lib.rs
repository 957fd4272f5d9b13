//! A cache that is coherent by the MESI protocol: the pure state of each member, with events in and effects out.
//!
//! The *home* of a key is the leader of its partition. It stores the value, and a directory of the members that hold a
//! *line*: a copy with a lease. `home` implements this side, `lines` the other. Every member has both, and [`Cache`]
//! combines them.
//!
//! These rules keep the cache coherent, even if messages are late or members are suspended:
//!
//! - A line is used only while its lease is valid. Its holder counts the lease from the time of the *request*.
//! - A write takes effect only when every other holder has given up its line or the holder's lease has expired.
//! - A home acts, and its leases last, for at most [`LEASE_MAX`] after the start of a round in which a quorum confirmed
//!   its leadership. A new home changes nothing for that time, plus a margin for clock drift, so that everything that
//!   an earlier home allowed has expired. It can start earlier if all members that ever existed confirm that they have
//!   given up older state.
//! - A new home takes over only the values of the last home that can have acted, after that one has stopped.
//!
//! Not here: HTTP, JSON, clocks, sockets, consensus.

mod cache;
mod home;
pub mod job;
mod lines;
mod lru;
pub mod message;
mod pending;
mod reads;
mod shared_lease;
pub mod structure;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;

pub use cache::{Cache, Effect};
pub use lines::Response;
pub use pending::NewValue;

/// The same on every member, independent of settings: a home relies on the longest lease of other homes.
pub const LEASE_MAX: Duration = Duration::from_secs(2);

/// The locks of a transaction end if it does not renew them for this long.
pub const LOCK_TIMEOUT: Duration = Duration::from_secs(4);

/// How long to wait until a lease has expired on another member. Clocks may drift by 5% in each direction.
#[must_use]
pub fn with_clock_drift(lease: Duration) -> Duration {
    lease + lease / 8 + Duration::from_millis(1)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Signed, because a value that was handed over may be older than this member's clock.
fn micros(time: Duration) -> i64 {
    i64::try_from(time.as_micros()).unwrap_or(i64::MAX)
}

/// The lower bits of a version count writes, the upper ones are the term of the home. So the versions of a later home
/// are larger than all earlier ones.
const VERSION_BITS: u32 = 36;

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Limit for all keys and values on this member, as a home and in lines.
    pub bytes_max: usize,
    /// Lease of a line without renewal; at most [`LEASE_MAX`].
    pub lease: Duration,
}

impl Limits {
    /// Largest value that fits, together with the longest key.
    pub fn value_bytes_max(&self) -> usize {
        (self.bytes_max / 2).saturating_sub(1024)
    }
}

/// State of the line on the member that answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum State {
    /// Other members may hold the line too.
    Shared = 0,
    /// No other member holds the line.
    Exclusive = 1,
    /// This member wrote the value, and no other member holds the line.
    Modified = 2,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    pub value: Bytes,
    pub version: u64,
    pub state: State,
    /// Whether this member already held the line, so that it did not ask the home.
    pub held: bool,
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Found(Found),
    Missing,
    Written {
        version: u64,
        existed: bool,
    },
    /// The answer of an update.
    Updated(Bytes),
    Failed(Failure),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// No home responded in time. Not applied.
    Unavailable,
    /// The write was sent, but the home did not respond. It may have been applied.
    Unknown,
    /// The home has too many requests, or no room for a durable value. Not applied.
    Full,
    /// The value has so many bytes, which is more than the reader allowed.
    TooLarge(u64),
}
