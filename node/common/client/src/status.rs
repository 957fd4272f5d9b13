//! Public status of a member and its cluster.

use serde::{Deserialize, Serialize};

use crate::admin::GroupRole;

/// `GET /status`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The cluster's name.
    pub cluster: String,
    /// Ordinal of the responding member.
    pub member: u16,
    /// True if it can serve clients, from its own knowledge. `/readyz` also checks with the other members.
    pub ready: bool,
    /// Version of the member.
    pub version: String,
    pub members: Vec<Member>,
    pub partitions: Vec<Partition>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub id: u16,
    /// Address for other members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Connected to the responding member.
    pub reachable: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    pub id: u16,
    /// None if the responding member knows none.
    pub leader: Option<u16>,
    pub term: u64,
}

/// `GET /raft/status`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftStatus {
    pub groups: Vec<Group>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub group: u16,
    /// Role of the responding member.
    pub role: GroupRole,
    pub term: u64,
    pub leader: Option<u16>,
    pub commit_index: u64,
    pub applied_index: u64,
    pub members: Vec<GroupMember>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMember {
    pub id: u16,
    pub voter: bool,
    /// Last log index that it has. Only the leader knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matched_index: Option<u64>,
}
