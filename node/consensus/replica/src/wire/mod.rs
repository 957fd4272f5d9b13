//! Messages between members, encoded as length-prefixed binary frames.

use bytes::Bytes;
use quartet_raft::{Message, SnapshotMeta, Term};

use crate::GroupId;

pub(crate) mod codec;
mod frame;
#[cfg(test)]
mod tests;
pub(crate) mod values;

pub use codec::Malformed;
pub use frame::{FRAME_BYTES_MAX, Frame};

/// The version of all that members exchange: the frames, the commands of the state machines, and their routes.
///
/// A command that is new in this version is written to the log only when all members have it
/// ([`crate::runtime::Handle::versions`]).
pub const VERSION: u16 = 11;
/// The version of the last release. Members with an older one are refused.
pub const OLDEST: u16 = 10;

/// The first frame on every connection, in both directions. The connection is refused if the receiver is not the member
/// in `to` or belongs to another cluster. An empty member that is addressed by its exact ID joins the sender's cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    pub version: u16,
    pub from: quartet_raft::MemberId,
    pub cluster: Option<u128>,
    pub groups: u16,
    /// None: only asks for the receiver's identity, to create a cluster without an operator.
    pub to: Option<quartet_raft::MemberId>,
    /// Whether this is the connection for snapshots, which must not delay heartbeats.
    pub bulk: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerMessage {
    Raft {
        group: GroupId,
        message: Message,
    },
    /// A client request, forwarded to the leader of the group.
    Forward {
        id: u64,
        group: GroupId,
        request: Forwarded,
        timeout_ms: u32,
    },
    ForwardReply {
        id: u64,
        result: Result<Bytes, Failure>,
    },
    /// A part of the snapshot that ends at `meta.last`. Sent over the bulk connection.
    SnapshotChunk {
        group: GroupId,
        term: Term,
        meta: SnapshotMeta,
        total_bytes: u64,
        offset: u64,
        data: Bytes,
    },
    /// How much of the snapshot has arrived, or that it is installed.
    SnapshotAck {
        group: GroupId,
        term: Term,
        index: quartet_raft::Index,
        received_bytes: u64,
        installed: bool,
    },
    /// A message between the roles of two members. Not used by the engine.
    RoleMessage {
        body: Bytes,
    },
}

impl PeerMessage {
    /// Whether it is sent over the bulk connection, so that it does not delay heartbeats.
    pub fn is_bulk(&self) -> bool {
        matches!(self, Self::SnapshotChunk { .. })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Forwarded {
    /// A command with its ID, as it is stored in the log.
    Execute {
        entry: Bytes,
    },
    Query {
        query: Bytes,
    },
}

/// An idempotency key and a digest of its request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    pub name: String,
    pub digest: [u8; 16],
}

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    #[error("no leader or no quorum was available in time; the command was not applied")]
    Unavailable,
    #[error(
        "the leader changed or the request timed out after the command was sent; it may have been applied"
    )]
    Unknown,
    #[error("the idempotency key was used for another request")]
    KeyReused,
    #[error("too many requests or idempotency keys; try again later")]
    Full,
    #[error("the disk or the memory is almost full; free some space and try again")]
    NoSpace,
    #[error("the requesting member was removed from the group; the command was not applied")]
    NotMember,
}
