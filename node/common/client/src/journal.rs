//! `/v1/journal` on the authenticated port of all kinds: a member's long work, and what has happened to its server.
//!
//! It is for people, and no decision depends on it. A member forgets it when its container restarts, so whatever is
//! missing is unknown.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::admin::{AdminError, MemberClient};

pub const PATH: &str = "/v1/journal";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct JournalReport {
    /// The work that runs now.
    pub progress: Vec<TaskProgress>,
    pub last_failure: Option<ServerFailure>,
    pub last_full_copy: Option<FullCopy>,
    pub last_recreation: Option<Recreation>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskProgress {
    pub task: LongTask,
    /// The start of this attempt.
    pub started_at: Timestamp,
    pub bytes: Option<u64>,
    /// An estimate, and never less than `bytes`.
    pub total_bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LongTask {
    Backup,
    Restore,
    /// Applies the archived log to restored data.
    Replay,
    /// Receives all data from another member.
    Copy,
}

/// A crash or a failed start of PostgreSQL or MariaDB.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServerFailure {
    /// Stays the same while starts keep failing in the same way.
    pub at: Timestamp,
    pub message: String,
    /// The kernel has killed a process for lack of memory. The message does not say so.
    pub out_of_memory: bool,
    /// The server has served again since.
    pub recovered: bool,
}

/// A copy that replaces data which the member had.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullCopy {
    /// The start of the first attempt.
    pub at: Timestamp,
    pub cause: String,
}

/// Databases of the spec that somebody had dropped, and that the member has created again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recreation {
    pub at: Timestamp,
    pub databases: Vec<String>,
}

impl MemberClient {
    /// A router without a vote answers 404.
    pub async fn journal(&self) -> Result<JournalReport, AdminError> {
        self.ask(PATH).await
    }
}
