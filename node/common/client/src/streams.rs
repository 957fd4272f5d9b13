//! What an instance of a ShardedDatabase reports about the slots of change streams.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::admin::{AdminError, MemberClient};

/// The path of this report on the operator's port.
pub const PATH: &str = "/v1/change-streams";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct SlotsReport {
    /// `keepChangeStreams` is in effect in the shard.
    pub is_kept: bool,
    /// The slots of consumers by their names. On a replica, these are copies.
    pub slots: BTreeMap<String, SlotState>,
    /// The replicas that can be elected, by ordinal: whether each has every change that a consumer has seen.
    pub electable: BTreeMap<u32, bool>,
    /// Primary only: a planned switchover should wait, because a replica may soon have the copies that it lacks.
    pub delays_switchover: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum SlotState {
    /// It is a valid failover slot or a finished copy, and routers would admit its consumer on a new primary.
    Usable,
    /// PostgreSQL has given up the WAL or the rows that it needs.
    Invalidated,
    /// Primary only: routers refuse its consumer, because the stream would have a gap.
    Ended,
    /// Its consumer has not started since the streams are kept, or its copy is not finished.
    #[serde(other)]
    Pending,
}

impl MemberClient {
    pub async fn slots(&self) -> Result<SlotsReport, AdminError> {
        self.ask(PATH).await
    }
}
