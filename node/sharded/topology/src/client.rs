//! The client that managers and routers use. Any member of the topology accepts any request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use prost::Message;
use quartet_security::{MemberHttp, Security, namespace, resolver};
use reqwest::Method;

use crate::message::{Answer, Assignment, Outcome, Overview, Report, SLOTS_QUERY};
use crate::moves::{MoveCommand, Moves};
use crate::slots::{Entry, Record};

const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum TopologyError {
    #[error("cannot create the HTTP client")]
    Client(#[source] reqwest::Error),
    #[error("no topology member is known")]
    NoMembers,
    #[error("{member} does not respond")]
    NoAnswer {
        member: String,
        #[source]
        source: reqwest::Error,
    },
    #[error("{member} responded with {status}: {message}")]
    Refused { member: String, status: u16, message: String },
    #[error("unexpected response from {member}")]
    Unreadable { member: String },
}

/// Cheap to clone; clones share connections.
#[derive(Clone, Debug)]
pub struct TopologyClient {
    http: MemberHttp,
    /// Index of the member that responded last.
    first: Arc<AtomicUsize>,
}

/// Addresses of the members and the token. Both may change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// `HOST:PORT` of each member.
    pub members: Vec<String>,
    pub token: String,
}

impl TopologyClient {
    pub fn new() -> Result<Self, TopologyError> {
        Self::with_security(Security::default())
    }

    pub fn with_security(security: Security) -> Result<Self, TopologyError> {
        let http = MemberHttp::new(security, |http| http.timeout(TIMEOUT).connect_timeout(TIMEOUT))
            .map_err(TopologyError::Client)?;
        Ok(Self { http, first: Arc::default() })
    }

    /// Safe to retry.
    pub async fn report(&self, access: &Access, report: &Report) -> Result<Assignment, TopologyError> {
        let timeout = TIMEOUT.max(Duration::from_millis(report.timeout_ms() / 2));
        let (member, outcome) = self.execute(access, "report", report.encode_to_vec(), timeout).await?;
        let Outcome::Assignment(mut assignment) = outcome else {
            return Err(TopologyError::Unreadable { member });
        };
        if let Some(primary) = &mut assignment.primary {
            primary.address = namespace::local(&primary.address).into_owned();
        }
        Ok(assignment)
    }

    /// Safe to retry. Returns the state after the command.
    pub async fn drive(&self, access: &Access, command: &MoveCommand) -> Result<Moves, TopologyError> {
        let command = serde_json::json!(command).to_string();
        let (member, outcome) = self.execute(access, "move", command.into(), TIMEOUT).await?;
        let Outcome::Moves(text) = outcome else { return Err(TopologyError::Unreadable { member }) };
        Moves::parse(&text).map_err(|_| TopologyError::Unreadable { member })
    }

    pub async fn overview(&self, access: &Access) -> Result<Overview, TopologyError> {
        let (member, body) = self.request(access, "overview", Bytes::new(), TIMEOUT).await?;
        let mut overview = Overview::decode(body).map_err(|_| TopologyError::Unreadable { member })?;
        for instance in overview.shards.values_mut().flat_map(|shard| &mut shard.instances) {
            instance.report.address = namespace::local(&instance.report.address).into_owned();
        }
        Ok(overview)
    }

    /// The records of these slots by their keys, or of all slots if `keys` is empty. None until all members support them.
    pub async fn slots(
        &self,
        access: &Access,
        keys: &[String],
    ) -> Result<Option<BTreeMap<String, Record>>, TopologyError> {
        let query = format!("{SLOTS_QUERY}{}", keys.join(" "));
        let (member, body) = self.request(access, "overview", query.into(), TIMEOUT).await?;
        let overview = Overview::decode(body).map_err(|_| TopologyError::Unreadable { member })?;
        Ok(overview.slots.map(|slots| slots.all.into_iter().map(|entry| (entry.key, entry.record)).collect()))
    }

    /// Safe to retry.
    pub async fn write_slot(&self, access: &Access, entry: &Entry) -> Result<(), TopologyError> {
        self.execute(access, "slot", entry.encode_to_vec(), TIMEOUT).await.map(drop)
    }

    /// Returns the member that has answered, and the outcome of the command unless it was refused.
    async fn execute(
        &self,
        access: &Access,
        path: &str,
        command: Vec<u8>,
        timeout: Duration,
    ) -> Result<(String, Outcome), TopologyError> {
        let (member, body) = self.request(access, path, command.into(), timeout).await?;
        match Answer::decode(body).map(|answer| answer.outcome) {
            Ok(Some(Outcome::Refused(message))) => {
                Err(TopologyError::Refused { member, status: 409, message })
            }
            Ok(Some(outcome)) => Ok((member, outcome)),
            Ok(None) | Err(_) => Err(TopologyError::Unreadable { member }),
        }
    }

    /// Returns the first successful response of any member. After an eighth of the timeout without a response, the
    /// request is also sent to the next member.
    async fn request(
        &self,
        access: &Access,
        path: &str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<(String, Bytes), TopologyError> {
        for member in &access.members {
            resolver::remember(member);
        }

        let count = access.members.len();
        let first = self.first.load(Ordering::Relaxed);
        let mut asked = FuturesUnordered::new();
        let mut failed = TopologyError::NoMembers;
        for turn in 0..=count {
            let wait = if turn < count {
                let number = (first + turn) % count;
                let answer =
                    self.request_from(&access.members[number], &access.token, path, body.clone(), timeout);
                asked.push(async move { (number, answer.await) });
                timeout / 8
            } else {
                timeout
            };
            let until = tokio::time::Instant::now() + wait;
            while let Ok(Some((number, answer))) = tokio::time::timeout_at(until, asked.next()).await {
                match answer {
                    Ok(answer) => {
                        self.first.store(number, Ordering::Relaxed);
                        return Ok((access.members[number].clone(), answer));
                    }
                    Err(error) => failed = error,
                }
            }
        }
        Err(failed)
    }

    async fn request_from(
        &self,
        member: &str,
        token: &str,
        path: &str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, TopologyError> {
        let no_response = |source| TopologyError::NoAnswer { member: member.to_owned(), source };
        let request = self
            .http
            .request(Method::POST, &format!("{member}/topology/{path}"))
            .bearer_auth(token)
            .timeout(timeout)
            .body(body);
        let answer = request.send().await.map_err(no_response)?;
        let status = answer.status();
        let body = answer.bytes().await.map_err(no_response)?;
        if status.is_success() {
            return Ok(body);
        }
        let message = refusal_message(&body);
        Err(TopologyError::Refused { member: member.to_owned(), status: status.as_u16(), message })
    }
}

/// The message of a JSON error, or else the start of the body.
fn refusal_message(body: &[u8]) -> String {
    let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let text = String::from_utf8_lossy(body);
    json["error"]["message"].as_str().unwrap_or(&text).chars().take(300).collect()
}

#[cfg(test)]
mod tests {
    use super::refusal_message;

    #[test]
    fn a_refusal_is_shown_without_its_json() {
        let body = br#"{"error":{"code":"no_leader","message":"there is no leader","retryable":true}}"#;
        assert_eq!(refusal_message(body), "there is no leader");
        assert_eq!(refusal_message(b"Bad Gateway"), "Bad Gateway");
    }
}
