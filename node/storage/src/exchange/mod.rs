//! HTTP between members, on a port of its own: blocks and health checks.
//!
//! | request | |
//! |---|---|
//! | `PUT /blocks/KEY` | writes a block; responds when it is durable |
//! | `POST /blocks` | the same for a batch of small blocks (level 1) |
//! | `GET /blocks/KEY?first=N&chunks=M` | the block's checksums, then M chunks from chunk N; without M, all |
//! | `POST /pinned` | returns those of a list of blocks that downloads still need |
//! | `GET /blocks/KEY/checksum` | reads the whole block and returns its SHA-256 |
//! | `DELETE /blocks/KEY` | deletes the block of a canceled upload |
//! | `GET /ping?from=N` | returns the time, the free space, the copies in progress and whether a backup runs; N is the requesting member |
//! | `POST /recover` | checks that the copies of this member exist, and fetches all missing ones |
//!
//! Without TLS, everybody who can reach the port is trusted, as on the Raft port. Each request names the incarnation that it
//! is meant for, because the address may belong to another member by now.

mod batches;
mod client;
mod connections;
mod health;
mod server;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub(crate) use client::{PeerError, Peers, Piece, RemoteBlock};
pub(crate) use health::Health;
pub(crate) use server::{checksum_of, receive, router};

/// Header of every request: the incarnation of the member that receives it.
const MEMBER: &str = "quartet-member";

#[derive(Debug, Serialize, Deserialize)]
struct WriteResponse {
    size_bytes: u64,
    digest: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Checksum {
    pub(crate) size_bytes: u64,
    pub(crate) sha256: String,
    pub(crate) digest: String,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct DiskSpace {
    pub(crate) free_bytes: u64,
    pub(crate) total_bytes: u64,
}

/// Answer to a health check.
#[derive(Debug, Serialize, Deserialize)]
struct Pong {
    #[serde(flatten)]
    space: DiskSpace,
    #[serde(default)]
    transfers: Vec<Transfer>,
    #[serde(default)]
    backs_up: bool,
    /// None from early versions.
    now_ms: Option<u64>,
}

/// A copy that a member is making for itself.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Transfer {
    pub(crate) key: Uuid,
    /// None while it checks the block that it has.
    pub(crate) source: Option<u16>,
}
