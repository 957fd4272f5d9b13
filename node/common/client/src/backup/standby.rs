//! A standby of a ShardedDatabase: a restore that follows the source's archive until it is promoted.
//!
//! Its [`Restore::chosen`](super::Restore::chosen) stays empty, so members that do not know the [`FILE`] wait.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::Chosen;
use crate::admin::{AdminError, MemberClient};

/// Contains a [`Standby`], until the restore is complete.
pub const FILE: &str = "standby.json";
/// Contains a [`Promotion`], while [`Standby::promote`] is true.
pub const PROMOTION_FILE: &str = "promotion.json";
/// On the authenticated port of the routers that vote.
pub const PATH: &str = "/v1/standby";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Standby {
    /// What empty volumes start from. Set once, for all members.
    pub chosen: Option<Chosen>,
    /// Cannot be undone.
    pub promote: bool,
}

/// What a promotion waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Promotion {
    /// The highest [`StandbyReport::until`] that the operator has reported.
    pub floor: Option<Timestamp>,
    /// Ignores the floor, and the points that are only in the bucket.
    pub is_immediate: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StandbyReport {
    /// A promotion keeps all writes that were acknowledged before this time, and does not need the bucket. None before
    /// the first point, and until this router has heard from all shards.
    pub until: Option<Timestamp>,
    /// The volumes have recorded the promotion.
    pub is_promoted: bool,
    /// Why the standby cannot follow, or cannot be promoted.
    pub problem: Option<String>,
    /// Which instance does not answer or has not begun, as during a restart.
    pub waiting: Option<String>,
    /// Why the promotion has not caught up with the bucket.
    pub left_behind: Option<String>,
}

impl MemberClient {
    pub async fn standby(&self) -> Result<StandbyReport, AdminError> {
        self.ask(PATH).await
    }
}
