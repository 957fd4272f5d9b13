//! The operator's interface of a member, on port 8199.
//!
//! Every request has the header `Authorization: Bearer <token>`. Commands are idempotent. They contain the ID of the operation that the
//! operator recorded before, and the state that they expect. Commands of an outdated operator are refused (409).
//!
//! | request | does |
//! |---|---|
//! | `GET /v1/member` | [`MemberReport`] |
//! | `GET /v1/security` | [`Applied`]; all kinds have it |
//! | `POST /v1/found` [`Found`] | an empty member creates the cluster, together with others |
//! | `POST /v1/membership` [`ChangeMembership`] | changes the members of the groups that this member leads |
//! | `POST /v1/drain` [`Drain`] | becomes not ready for a while, and moves all leaderships to other voters |
//! | `POST /v1/recover` [`crate::recovery::Recover`] | continues the cluster alone, after its quorum is lost |
//! | `POST /v1/reset` [`Reset`] | a removed or damaged member deletes its data and becomes an empty member with a new incarnation |

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{security::Applied, storage::admin::StorageReport};

pub const PORT: u16 = 8199;

/// Header with the current addresses of the members' pods: `0=10.0.0.7,1=10.0.0.8`. A caching cluster DNS can be 30 s late.
pub const MEMBERS: &str = "quartet-members";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberReport {
    /// Name of the cluster's resource.
    pub name: String,
    pub version: String,
    pub ordinal: u16,
    pub incarnation: Uuid,
    /// ID of the cluster. None if the member is empty.
    pub cluster: Option<Uuid>,
    pub state: MemberState,
    /// Details for people, if `state` is Blocked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    pub groups: Vec<GroupReport>,
    pub disk_free_bytes: u64,
    pub disk_total_bytes: u64,
    /// The member is draining because of [`Drain`], or shutting down.
    #[serde(default)]
    pub draining: bool,
    /// There was no request from clients for a while.
    #[serde(default)]
    pub quiet: bool,
    /// A reason why no other member may be stopped now, although all are ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<String>,
    /// Only from the leader of a StorageCluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<StorageReport>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberState {
    /// The volume is empty. Waits to create a cluster or to be added to one.
    Empty,
    /// Belongs to a cluster.
    Serving,
    /// Its log is damaged. It does not take part until it is reset.
    Blocked,
}

/// One Raft group as this member sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupReport {
    pub group: u16,
    pub role: GroupRole,
    /// The term of the last entry; for a leader, the current term. Version 0.1 always reports the current term.
    pub term: u64,
    pub leader: Option<Peer>,
    pub last_index: u64,
    pub commit_index: u64,
    pub applied_index: u64,
    pub configuration: GroupConfiguration,
    /// Progress of the other members. Only the leader knows it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub progress: Vec<PeerProgress>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum GroupRole {
    Leader,
    Follower,
    Candidate,
    Learner,
}

/// ID of a member. An ordinal can have had other incarnations before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Peer {
    pub ordinal: u16,
    pub incarnation: Uuid,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupConfiguration {
    /// Log index of the configuration, for [`GroupChange::expected_index`].
    pub index: u64,
    pub committed: bool,
    pub voters: Vec<Peer>,
    /// The earlier voters, during a change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outgoing: Vec<Peer>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub learners: Vec<Peer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PeerProgress {
    pub peer: Peer,
    pub matched_index: u64,
    /// It has answered within an election timeout.
    pub active: bool,
    /// Its log has almost caught up, so it can become a voter.
    pub caught_up: bool,
}

/// A member, with the address for other members (`HOST:PORT`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Address {
    pub peer: Peer,
    pub address: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Found {
    pub operation: Uuid,
    pub cluster: Uuid,
    /// All members, including this one with its current incarnation.
    pub members: Vec<Address>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ChangeMembership {
    pub operation: Uuid,
    pub cluster: Uuid,
    pub groups: Vec<GroupChange>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct GroupChange {
    pub group: u16,
    /// The change is refused if the current configuration has another index.
    pub expected_index: u64,
    pub voters: Vec<Address>,
    pub learners: Vec<Address>,
}

/// Expires after 20 s unless repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Drain {
    pub operation: Uuid,
    pub cluster: Uuid,
    /// All members that are leaving. Leaderships are not moved to them.
    pub leaving: Vec<Peer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Reset {
    pub operation: Uuid,
    /// The incarnation to delete. Refused if the member has another one.
    pub incarnation: Uuid,
}

/// Result of a command for each group that this member leads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CommandOutcome {
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub groups: BTreeMap<u16, GroupOutcome>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupOutcome {
    pub accepted: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
}

/// Maximum size of an answer.
const ANSWER_BYTES: usize = 4 << 20;
/// Errors contain at most so much of an answer.
const REFUSAL_CHARS: usize = 500;

/// Client for all members. Reuses connections.
#[derive(Clone, Debug)]
pub struct AdminClient {
    http: reqwest::Client,
    scheme: &'static str,
}

impl AdminClient {
    /// `timeout` applies to each complete request.
    pub fn new(timeout: Duration) -> Result<Self, AdminError> {
        Self::with(crate::http(), "http", timeout)
    }

    /// `scheme`: `https` if `builder` has the certificates of the members.
    pub fn with(
        builder: reqwest::ClientBuilder,
        scheme: &'static str,
        timeout: Duration,
    ) -> Result<Self, AdminError> {
        let http = builder
            .timeout(timeout)
            .connect_timeout(timeout)
            .pool_idle_timeout(Duration::from_mins(1))
            .pool_max_idle_per_host(1)
            .redirect(reqwest::redirect::Policy::none())
            .build()
            .map_err(AdminError::Client)?;
        Ok(Self { http, scheme })
    }

    pub fn member(&self, address: SocketAddr, token: impl Into<String>) -> MemberClient {
        MemberClient { client: self.clone(), address, token: token.into(), members: None }
    }
}

/// Client for one member.
#[derive(Clone)]
pub struct MemberClient {
    client: AdminClient,
    address: SocketAddr,
    token: String,
    members: Option<String>,
}

impl MemberClient {
    /// Sends the addresses of all members with each request ([`MEMBERS`]).
    #[must_use]
    pub fn telling(mut self, members: &BTreeMap<u16, IpAddr>) -> Self {
        let members: Vec<_> =
            members.iter().map(|(ordinal, address)| format!("{ordinal}={address}")).collect();
        self.members = Some(members.join(","));
        self
    }

    pub async fn report(&self) -> Result<MemberReport, AdminError> {
        self.ask("/v1/member").await
    }

    pub async fn security(&self) -> Result<Applied, AdminError> {
        self.ask("/v1/security").await
    }

    pub async fn found(&self, command: &Found) -> Result<CommandOutcome, AdminError> {
        self.command("/v1/found", command).await
    }

    pub async fn change_membership(&self, command: &ChangeMembership) -> Result<CommandOutcome, AdminError> {
        self.command("/v1/membership", command).await
    }

    pub async fn drain(&self, command: &Drain) -> Result<CommandOutcome, AdminError> {
        self.command("/v1/drain", command).await
    }

    pub async fn reset(&self, command: &Reset) -> Result<CommandOutcome, AdminError> {
        self.command("/v1/reset", command).await
    }

    pub(crate) async fn ask<T: for<'de> Deserialize<'de>>(
        &self,
        path: &'static str,
    ) -> Result<T, AdminError> {
        let body = self.send(reqwest::Method::GET, path, None::<&()>).await?;
        self.read(path, &body)
    }

    /// Sends a command that has no result.
    pub(crate) async fn tell(&self, path: &'static str, body: &impl Serialize) -> Result<(), AdminError> {
        self.send(reqwest::Method::POST, path, Some(body)).await.map(drop)
    }

    async fn command(&self, path: &'static str, body: &impl Serialize) -> Result<CommandOutcome, AdminError> {
        let answer = self.send(reqwest::Method::POST, path, Some(body)).await?;
        if answer.is_empty() { Ok(CommandOutcome::default()) } else { self.read(path, &answer) }
    }

    async fn send(
        &self,
        method: reqwest::Method,
        path: &'static str,
        body: Option<&impl Serialize>,
    ) -> Result<Vec<u8>, AdminError> {
        let address = self.address;
        let unreachable = |source| AdminError::Unreachable { path, address, source };
        let AdminClient { http, scheme } = &self.client;
        let mut request =
            http.request(method, format!("{scheme}://{address}{path}")).bearer_auth(&self.token);
        if let Some(members) = &self.members {
            request = request.header(MEMBERS, members);
        }
        if let Some(body) = body {
            request = request.json(body);
        }
        let mut response = request.send().await.map_err(unreachable)?;
        let mut bytes = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(unreachable)? {
            if bytes.len() + chunk.len() > ANSWER_BYTES {
                return Err(AdminError::TooLong { path, address });
            }
            bytes.extend_from_slice(&chunk);
        }
        let status = response.status().as_u16();
        if response.status().is_success() {
            return Ok(bytes);
        }
        let (code, message) = refusal(&bytes);
        Err(AdminError::Refused { path, address, status, code, message })
    }

    fn read<T: for<'de> Deserialize<'de>>(&self, path: &'static str, body: &[u8]) -> Result<T, AdminError> {
        serde_json::from_slice(body).map_err(|source| AdminError::Unreadable {
            path,
            address: self.address,
            source,
        })
    }
}

/// Code and message of `{"error": {"code", "message"}}`, or the whole answer if it has another form.
fn refusal(body: &[u8]) -> (String, String) {
    let value = serde_json::from_slice::<serde_json::Value>(body).unwrap_or_default();
    let field = |name: &str| value.pointer(name).and_then(serde_json::Value::as_str).map(str::to_owned);
    let message = field("/error/message").unwrap_or_else(|| String::from_utf8_lossy(body).into_owned());
    (field("/error/code").unwrap_or_default(), message.chars().take(REFUSAL_CHARS).collect())
}

#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    #[error("cannot create the HTTP client")]
    Client(#[source] reqwest::Error),
    /// The command may have been applied.
    #[error("no answer from {address}{path}")]
    Unreachable {
        path: &'static str,
        address: SocketAddr,
        #[source]
        source: reqwest::Error,
    },
    #[error("{address}{path} answered {status} {code}: {message}")]
    Refused { path: &'static str, address: SocketAddr, status: u16, code: String, message: String },
    #[error("unexpected answer from {address}{path}")]
    Unreadable {
        path: &'static str,
        address: SocketAddr,
        #[source]
        source: serde_json::Error,
    },
    #[error("{address}{path} answered with more than {ANSWER_BYTES} bytes")]
    TooLong { path: &'static str, address: SocketAddr },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_any_form_are_reported() {
        let body = br#"{"error": {"code": "stale", "message": "expected index 7", "retryable": true}}"#;
        assert_eq!(refusal(body), ("stale".to_owned(), "expected index 7".to_owned()));
        assert_eq!(refusal(b"bad gateway"), (String::new(), "bad gateway".to_owned()));
        assert_eq!(refusal(&[b'x'; 10_000]).1.len(), REFUSAL_CHARS);
    }

    #[tokio::test]
    async fn requests_have_the_token_and_errors_keep_their_code() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(async move {
            use tokio::io::{AsyncReadExt, AsyncWriteExt};
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = vec![0; 4096];
            let read = stream.read(&mut request).await.unwrap();
            let body = r#"{"error":{"code":"stale","message":"another operation","retryable":false}}"#;
            let answer = format!("HTTP/1.1 409 Conflict\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            stream.write_all(answer.as_bytes()).await.unwrap();
            String::from_utf8_lossy(&request[..read]).into_owned()
        });
        let client = AdminClient::new(Duration::from_secs(5)).unwrap();
        let members = [(0, [10, 0, 0, 7].into()), (1, [10, 0, 0, 8].into())].into();
        let error = client.member(address, "secret").telling(&members).report().await.unwrap_err();
        assert!(
            matches!(&error, AdminError::Refused { status: 409, code, .. } if code == "stale"),
            "{error}"
        );
        let request = server.await.unwrap();
        assert!(request.starts_with("GET /v1/member "), "{request}");
        assert!(request.contains("authorization: Bearer secret\r\n"), "{request}");
        assert!(request.contains("quartet-members: 0=10.0.0.7,1=10.0.0.8\r\n"), "{request}");
    }
}
