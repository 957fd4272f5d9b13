//! HTTP interface of locks. Durations are whole milliseconds.

use serde::{Deserialize, Serialize};

/// Maximum length of the names of resources and owners.
pub const NAME_BYTES_MAX: usize = 512;
/// A day.
pub const TTL_MS_MAX: u64 = 24 * 60 * 60 * 1000;
pub const WAIT_MS_MAX: u64 = 10 * 60 * 1000;
/// Maximum size of a page of a list.
pub const LIST_MAX: u32 = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    Exclusive,
    Shared,
}

/// `POST /lock/acquire`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Acquire {
    pub resource: String,
    pub owner: String,
    #[serde(deserialize_with = "quartet_input::choice::any_case")]
    pub mode: Mode,
    /// Default: the cluster's setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// How long to wait for the lock. Default: 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
}

/// `POST /lock/renew`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Renew {
    pub resource: String,
    pub owner: String,
    pub fencing_token: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
}

/// `POST /lock/release`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Release {
    pub resource: String,
    pub owner: String,
    /// Default: release the lock with any token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fencing_token: Option<u64>,
}

/// Answer to `/lock/acquire` and `/lock/renew`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// Always true.
    pub acquired: bool,
    pub resource: String,
    pub owner: String,
    /// `exclusive` if the owner already had an exclusive lock, even if it requested a shared one.
    pub mode: Mode,
    pub fencing_token: u64,
    /// To be safe, count from the time at which the request was sent.
    pub expires_in_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Released {
    /// Always true.
    pub released: bool,
}

/// `DELETE /lock/owner/OWNER`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerReleased {
    /// Number of released locks.
    pub released: u64,
    /// Number of cancelled waiting requests.
    pub cancelled: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    pub owner: String,
    pub mode: Mode,
    pub fencing_token: u64,
    pub expires_in_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiter {
    pub owner: String,
    pub mode: Mode,
}

/// `GET /lock?resource=R`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockStatus {
    pub resource: String,
    /// None if the lock is free.
    pub mode: Option<Mode>,
    /// The oldest holder first.
    pub holders: Vec<Holder>,
    /// The next one first.
    pub waiters: Vec<Waiter>,
}

/// `GET /locks?prefix=&after=&limit=`: all locks with holders or waiters, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Locks {
    pub locks: Vec<LockStatus>,
}
