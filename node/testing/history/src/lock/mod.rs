//! Requests and answers of locks as clients see them, and the guarantees that [`check()`] verifies.
//!
//! A holder can rely on its lock from the answer that granted it until it releases the lock, or until its TTL ends. The
//! TTL counts from when the holder *sent* its last successful acquire or renew request.

mod check;
#[cfg(test)]
pub(crate) mod fixture;
mod holds;

pub use check::{Breach, Violation, check};

pub use crate::Limits;

use serde::Serialize;

use crate::Operation;

pub type LockOperation = Operation<LockRequest, LockAnswer>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    Exclusive,
    Shared,
}

impl Mode {
    pub fn conflicts(self, other: Self) -> bool {
        self == Self::Exclusive || other == Self::Exclusive
    }
}

/// Each owner belongs to one client, so its operations are sequential.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum LockRequest {
    Acquire {
        resource: String,
        owner: String,
        mode: Mode,
        ttl_ms: u64,
        wait_ms: u64,
    },
    Renew {
        resource: String,
        owner: String,
        token: u64,
        ttl_ms: u64,
    },
    Release {
        resource: String,
        owner: String,
        token: u64,
    },
    ReleaseOwner {
        owner: String,
    },
    /// Reads the holders, linearizably.
    Read {
        resource: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "answer", rename_all = "snake_case")]
pub enum LockAnswer {
    /// Answers Acquire. `mode` may be stronger than the requested one.
    Granted { token: u64, mode: Mode },
    /// Answers Acquire: not granted, because of other holders, a deadlock or another reason.
    NotGranted,
    /// Answers Renew.
    Renewed,
    /// Answers Renew: the lock is no longer held with this token.
    Lost,
    /// Answers Release and ReleaseOwner.
    Released,
    /// Answers Release: the lock was not held.
    NotHeld,
    /// Answers Read.
    Holders { tokens: Vec<u64> },
}

impl LockRequest {
    /// None if the request concerns all locks of the owner.
    pub fn resource(&self) -> Option<&str> {
        match self {
            Self::Acquire { resource, .. }
            | Self::Renew { resource, .. }
            | Self::Release { resource, .. }
            | Self::Read { resource } => Some(resource),
            Self::ReleaseOwner { .. } => None,
        }
    }

    pub(crate) fn owner(&self) -> Option<&str> {
        match self {
            Self::Acquire { owner, .. }
            | Self::Renew { owner, .. }
            | Self::Release { owner, .. }
            | Self::ReleaseOwner { owner } => Some(owner),
            Self::Read { .. } => None,
        }
    }
}
