//! HTTP interface of a StorageCluster: types and a client.

#[doc(hidden)]
pub mod admin;
#[doc(hidden)]
pub mod s3;

use std::time::Duration;

use jiff::Timestamp;
use reqwest::{Method, Response, Url};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::error::ClientError;
use crate::request::{self, Credentials, accepted, json};

/// Maximum length of a file name.
pub const NAME_BYTES_MAX: usize = 1024;
/// Maximum size of a page of a list.
pub const LIST_LIMIT_MAX: u32 = 5000;
pub const LIST_LIMIT: u32 = 1000;

/// Name of a member in the API: `files-0` is `node-1`.
pub fn node_name(ordinal: u16) -> String {
    format!("node-{}", u32::from(ordinal) + 1)
}

/// Ignores upper and lower case.
pub fn node_ordinal(name: &str) -> Option<u16> {
    let name = name.trim().to_ascii_lowercase();
    let number = name.strip_prefix("node-")?;
    number.parse::<u16>().ok().filter(|_| !number.starts_with(['0', '+']))?.checked_sub(1)
}

/// Answer to `POST /files` and `POST /files/register`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    pub file_key: Uuid,
    pub original_filename: String,
    pub size_bytes: u64,
    /// Hexadecimal.
    pub checksum_sha256: String,
    pub replication: Replication,
}

/// Copies on other members than the one that received the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    pub successful: u32,
    /// They are in the replication queue.
    pub failed: u32,
    /// Members with a copy.
    pub nodes: Vec<String>,
}

/// `GET /files`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileList {
    /// The files, sorted by name, then by key.
    pub files: Vec<FileEntry>,
    /// `after` of the next page; none on the last one.
    pub next: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileEntry {
    pub file_key: Uuid,
    pub original_filename: String,
    pub size_bytes: u64,
    pub checksum_sha256: String,
    pub created_at: Timestamp,
    /// Copies on disk.
    pub replicas: u32,
    /// Members with a copy.
    pub nodes: Vec<String>,
}

/// `POST /files/register`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RegisterFile {
    pub file_key: Uuid,
    pub original_filename: String,
    pub size_bytes: u64,
    pub checksum_sha256: String,
    /// Members that have the file.
    pub locations: Vec<String>,
    /// Members that should have the file, but do not.
    #[serde(default)]
    pub failed_nodes: Vec<String>,
}

/// `GET /nodes`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeList {
    pub nodes: Vec<NodeStatus>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    pub id: String,
    pub role: NodeRole,
    pub status: NodeState,
    /// Time of its last answer to the responding member.
    pub last_heartbeat: Option<Timestamp>,
    /// Free space for files, without the reserve for the log and deletions.
    pub free_bytes: u64,
    pub total_bytes: u64,
    /// Number of missing copies on this member.
    pub pending: u64,
    /// Number of copies on this member.
    #[serde(default)]
    pub copies: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The member is being emptied before its removal.
    #[serde(default)]
    pub leaving: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum NodeRole {
    Main,
    Replica,
    Backup,
}

impl NodeRole {
    pub fn of(ordinal: u16) -> Self {
        match ordinal {
            0 => Self::Main,
            1 => Self::Replica,
            _ => Self::Backup,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum NodeState {
    Up,
    Down,
}

/// `POST /nodes/ID/recover`: copies made, and copies that are still missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovered {
    pub success: u64,
    pub failed: u64,
}

/// `GET /replication-queue`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationQueue {
    pub items: Vec<QueueItem>,
    /// Number of all items with the requested status.
    pub total: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueItem {
    pub file_key: Uuid,
    /// Member without a copy.
    pub node: String,
    pub status: QueueStatus,
    pub retry_count: u32,
    pub created_at: Timestamp,
    pub last_attempt: Option<Timestamp>,
    pub error_message: Option<String>,
    /// The member that the copy is or was read from.
    #[serde(default)]
    pub source_node: Option<String>,
}

/// `GET /lost-files`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostFiles {
    /// Files without a good copy. The name of a block of an object is `s3://BUCKET/KEY`.
    pub files: Vec<FileEntry>,
    pub total: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum QueueStatus {
    Pending,
    InProgress,
    /// Failed several times. It is still retried.
    Failed,
    Completed,
}

/// Client for one member or a Service. Cheap to clone; clones share connections.
#[derive(Clone, Debug)]
pub struct StorageClient {
    http: reqwest::Client,
    base: Url,
    /// Maximum number of connection attempts of a request.
    connects: u32,
}

/// Timeout of requests without a file.
const TIMEOUT: Duration = Duration::from_secs(30);
/// For a second or two after a member has died, a Service still sends some connections to it.
const CONNECTS_MAX: u32 = 10;
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

impl StorageClient {
    /// `base` is a URL such as `http://files:8080`.
    pub fn new(base: &str) -> Result<Self, ClientError> {
        Self::with_credentials(base, &Credentials::default())
    }

    pub fn with_credentials(base: &str, credentials: &Credentials) -> Result<Self, ClientError> {
        Ok(Self { connects: CONNECTS_MAX, ..Self::with_http(credentials.client(base)?, base)? })
    }

    /// Does not retry refused connections.
    pub fn with_http(http: reqwest::Client, base: &str) -> Result<Self, ClientError> {
        Ok(Self { http, base: request::base(base)?, connects: 1 })
    }

    /// Uploads a file. The body can be a stream.
    pub async fn put(&self, name: &str, body: impl Into<reqwest::Body>) -> Result<StoredFile, ClientError> {
        let request = self.http.post(self.url(&["files"])).query(&[("filename", name)]);
        json(self.sent(request.body(body)).await?).await
    }

    /// Downloads a file. Read it with [`Response::chunk`], which fails if the file is incomplete.
    pub async fn get(&self, key: Uuid) -> Result<Response, ClientError> {
        self.sent(self.http.get(self.url(&["files", &key.to_string()]))).await
    }

    /// False if there is no such file.
    pub async fn delete(&self, key: Uuid) -> Result<bool, ClientError> {
        let request = self.http.delete(self.url(&["files", &key.to_string()])).timeout(TIMEOUT);
        match self.sent(request).await {
            Ok(_) => Ok(true),
            Err(ClientError::Refused { status: 404, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// One page. `after` is `next` of the previous page.
    pub async fn list(&self, prefix: &str, after: Option<&str>, limit: u32) -> Result<FileList, ClientError> {
        let mut url = self.url(&["files"]);
        url.query_pairs_mut().append_pair("prefix", prefix).append_pair("limit", &limit.to_string());
        if let Some(after) = after {
            url.query_pairs_mut().append_pair("after", after);
        }
        self.ask(Method::GET, url).await
    }

    pub async fn nodes(&self) -> Result<NodeList, ClientError> {
        self.ask(Method::GET, self.url(&["nodes"])).await
    }

    /// The same, after checking every member.
    pub async fn check_nodes(&self) -> Result<NodeList, ClientError> {
        self.ask(Method::POST, self.url(&["nodes", "check"])).await
    }

    /// Checks that the copies of a member exist, makes the missing ones, and waits for them.
    pub async fn recover(&self, node: &str) -> Result<Recovered, ClientError> {
        json(self.sent(self.http.post(self.url(&["nodes", node, "recover"]))).await?).await
    }

    pub async fn replication_queue(
        &self,
        status: Option<QueueStatus>,
    ) -> Result<ReplicationQueue, ClientError> {
        let mut url = self.url(&["replication-queue"]);
        if let Some(status) = status {
            let status = match status {
                QueueStatus::Pending => "PENDING",
                QueueStatus::InProgress => "IN_PROGRESS",
                QueueStatus::Failed => "FAILED",
                QueueStatus::Completed => "COMPLETED",
            };
            url.query_pairs_mut().append_pair("status", status);
        }
        self.ask(Method::GET, url).await
    }

    pub async fn lost_files(&self) -> Result<LostFiles, ClientError> {
        self.ask(Method::GET, self.url(&["lost-files"])).await
    }

    /// True if the member is ready.
    pub async fn is_ready(&self) -> Result<bool, ClientError> {
        match self.sent(self.http.get(self.url(&["readyz"])).timeout(TIMEOUT)).await {
            Ok(_) => Ok(true),
            Err(ClientError::Refused { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn url(&self, path: &[&str]) -> Url {
        request::join(&self.base, path)
    }

    async fn ask<A: DeserializeOwned>(&self, method: Method, url: Url) -> Result<A, ClientError> {
        json(self.sent(self.http.request(method, url).timeout(TIMEOUT)).await?).await
    }

    async fn sent(&self, request: reqwest::RequestBuilder) -> Result<Response, ClientError> {
        accepted(self.connected(request).await).await
    }

    /// Retries refused connections, because nothing was sent. Bodies that are streams cannot be sent again.
    async fn connected(&self, mut request: reqwest::RequestBuilder) -> Result<Response, reqwest::Error> {
        for _ in 1..self.connects {
            let Some(again) = request.try_clone() else { break };
            match request.send().await {
                Err(error) if error.is_connect() && !error.is_timeout() => {}
                answer => return answer,
            }
            tokio::time::sleep(RECONNECT_PAUSE).await;
            request = again;
        }
        request.send().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_members_start_at_1() {
        assert_eq!([0, 1, 9].map(node_name), ["node-1", "node-2", "node-10"]);
        assert_eq!([" Node-2\n", "node-1"].map(node_ordinal), [Some(1), Some(0)]);
        for wrong in ["", "node-0", "node-", "node-01", "node-+1", "2", "files-1", "node-99999"] {
            assert_eq!(node_ordinal(wrong), None, "{wrong}");
        }
    }
}
