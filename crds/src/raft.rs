//! Status fields of all kinds that use Raft.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common;

/// An operation on members of Raft groups.
pub type Operation = common::Operation<OperationKind, Founding>;

/// Recorded while a cluster is created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Founding {
    /// ID of the new cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum OperationKind {
    /// Creates a cluster from empty members.
    Found,
    /// Replaces a member that lost its data.
    Replace,
    /// Adds members.
    Grow,
    /// Removes the members with the highest ordinals, then their pods and volumes.
    Shrink,
    /// Turns voters into learners.
    Demote,
    /// Deletes the data of a damaged or removed member.
    Reset,
    /// Moves leaderships away from a member and restarts its pod.
    Restart,
}
