//! Typed client of the naming service.

use std::time::{Duration, Instant};

use axum::http::StatusCode;
use bytes::Bytes;
use jiff::Timestamp;
use prost::Message;
use quartet_client::storage::{QueueItem, QueueStatus, node_name};
use quartet_member::Shell;
use quartet_replica::GroupId;
use quartet_replica::wire::Failure;
use quartet_serve::Refusal;
use uuid::Uuid;

use crate::naming::message::{
    self, Answer, Copy, Damaged, Failed, ObjectQuery, ObjectRead, Objects, Query, Reason, Records, Refused,
    Row, RowStatus, SummaryList, answer, command, query,
};
use crate::naming::{File, KnownNode};

pub(crate) const GROUP: GroupId = GroupId(0);
/// Enough for an election and one retry.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Longer, because a failure wastes a whole upload.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(15);
const REGISTER_PAUSE: Duration = Duration::from_millis(50);

pub(crate) fn file(message: message::File) -> Result<File, NamingError> {
    File::read(message).ok_or_else(|| NamingError::Unreadable("a file's record is incomplete".into()))
}

pub(crate) fn queue_item(row: Row) -> QueueItem {
    let status = match row.status() {
        RowStatus::Pending => QueueStatus::Pending,
        RowStatus::Failed => QueueStatus::Failed,
        RowStatus::Completed => QueueStatus::Completed,
    };
    let name = |node: u32| node_name(u16::try_from(node).unwrap_or(u16::MAX));
    QueueItem {
        file_key: Uuid::from_slice(&row.key).unwrap_or_default(),
        node: name(row.node),
        status,
        retry_count: row.retries,
        created_at: timestamp(row.created_ms),
        last_attempt: (row.last_attempt_ms > 0).then(|| timestamp(row.last_attempt_ms)),
        error_message: Some(row.error).filter(|error| !error.is_empty() && status != QueueStatus::Completed),
        source_node: row.source.map(name),
    }
}

/// Why a command or query failed.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum NamingError {
    #[error("{0}")]
    Failed(Failure),
    #[error("{}", .0.message)]
    Refused(Refused),
    #[error("unexpected response of the naming service: {0}")]
    Unreadable(String),
}

impl NamingError {
    /// Whether the command may have been applied, or may still be.
    pub(crate) fn is_unknown(&self) -> bool {
        matches!(self, Self::Failed(Failure::Unknown) | Self::Unreadable(_))
    }

    pub(crate) fn reason(&self) -> Option<Reason> {
        if let Self::Refused(refused) = self { Some(refused.reason()) } else { None }
    }
}

impl From<NamingError> for Refusal {
    fn from(why: NamingError) -> Self {
        let message = why.to_string();
        match (&why, why.reason()) {
            (NamingError::Failed(Failure::NoSpace), _) => crate::refusals::disk_full(&message),
            (NamingError::Failed(failure), _) => quartet_member::refusal(*failure),
            (_, Some(Reason::Invalid)) => Self::bad_request(message),
            (_, Some(Reason::TooFewCopies)) => Self::unavailable("too_few_copies", message),
            (_, Some(Reason::KeyTaken)) => Self::conflict("key_taken", message, false),
            (_, Some(Reason::TooManyFiles)) => Self::full("too_many_files", message),
            (_, Some(Reason::LastCopy | Reason::Replaced)) => Self::conflict("conflict", message, false),
            (_, Some(Reason::NoSuchBucket)) => Self::new(StatusCode::NOT_FOUND, "not_found", message, false),
            _ => Self::unavailable("other_version", message),
        }
    }
}

#[derive(Clone)]
pub(crate) struct NamingClient(pub(crate) Shell);

impl NamingClient {
    pub(crate) async fn execute(&self, command: command::Kind) -> Result<answer::Kind, NamingError> {
        self.execute_within(&command, TIMEOUT).await
    }

    async fn execute_within(
        &self,
        command: &command::Kind,
        timeout: Duration,
    ) -> Result<answer::Kind, NamingError> {
        // A message that has only a `oneof` is encoded like that field.
        let mut encoded = Vec::with_capacity(command.encoded_len());
        command.encode(&mut encoded);
        let answer = self.0.execute(GROUP, encoded.into(), None, timeout).await;
        self.record(&answer, "writes to the naming service");
        read(answer.map_err(NamingError::Failed)?)
    }

    /// Background work also uses the naming service, so a failure counts only while a client is being served.
    fn record(&self, answer: &Result<Bytes, Failure>, scope: &str) {
        if answer.is_ok() || !self.0.is_quiet(Duration::ZERO) {
            self.0.record_outcome(answer.as_ref().err().copied(), || scope);
        }
    }

    /// Repeats the command only if it was certainly not applied. Otherwise the file may have been listed and deleted since,
    /// and would return without its blocks.
    pub(crate) async fn commit(&self, command: command::Kind) -> Result<answer::Kind, NamingError> {
        let deadline = Instant::now() + REGISTER_TIMEOUT;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.execute_within(&command, left).await {
                Err(NamingError::Failed(Failure::Unavailable | Failure::Full))
                    if Instant::now() + 2 * REGISTER_PAUSE < deadline => {}
                outcome => return outcome,
            }
            tokio::time::sleep(REGISTER_PAUSE).await;
        }
    }

    pub(crate) async fn query(&self, query: query::Kind) -> Result<answer::Kind, NamingError> {
        let query = Query { kind: Some(query) }.encode_to_vec().into();
        let answer = self.0.query(GROUP, query, TIMEOUT).await.map_err(|failure| match failure {
            // A query changes nothing, so it can always be repeated.
            Failure::Unknown => Failure::Unavailable,
            other => other,
        });
        self.record(&answer, "reads from the naming service");
        read(answer.map_err(NamingError::Failed)?)
    }

    pub(crate) async fn file(&self, key: Uuid) -> Result<Option<File>, NamingError> {
        match self.query(query::Kind::Get(key.as_bytes().to_vec())).await? {
            answer::Kind::File(found) => file(found).map(Some),
            answer::Kind::NotFound(()) => Ok(None),
            _ => Err(unexpected_answer()),
        }
    }

    pub(crate) async fn summary(&self) -> Result<SummaryList, NamingError> {
        match self.query(query::Kind::Summary(())).await? {
            answer::Kind::Summary(summary) => Ok(summary),
            _ => Err(unexpected_answer()),
        }
    }

    /// None if the subject of the query is not known.
    pub(crate) async fn count(&self, query: query::Kind) -> Result<Option<u64>, NamingError> {
        match self.query(query).await? {
            answer::Kind::Count(count) => Ok(Some(count)),
            answer::Kind::NotFound(()) => Ok(None),
            _ => Err(unexpected_answer()),
        }
    }

    /// None if the changes that the query asks for are no longer known.
    pub(crate) async fn records(&self, query: query::Kind) -> Result<Option<Records>, NamingError> {
        match self.query(query).await? {
            answer::Kind::Records(records) => Ok(Some(records)),
            answer::Kind::NotFound(()) => Ok(None),
            _ => Err(unexpected_answer()),
        }
    }

    pub(crate) async fn lost(&self, limit: u32) -> Result<Vec<File>, NamingError> {
        match self.query(query::Kind::Lost(limit)).await? {
            answer::Kind::Files(found) => found.files.into_iter().map(file).collect(),
            _ => Err(unexpected_answer()),
        }
    }

    pub(crate) async fn objects(&self, read: ObjectRead) -> Result<Objects, NamingError> {
        match self.query(query::Kind::Object(ObjectQuery { read: Some(read) })).await? {
            answer::Kind::Objects(found) => Ok(found),
            _ => Err(unexpected_answer()),
        }
    }

    /// Returns false if there is no such file.
    pub(crate) async fn delete(&self, key: Uuid) -> Result<bool, NamingError> {
        match self.execute(command::Kind::Delete(key.as_bytes().to_vec())).await? {
            answer::Kind::Done(()) => Ok(true),
            answer::Kind::NotFound(()) => Ok(false),
            _ => Err(unexpected_answer()),
        }
    }

    /// Reports a missing or damaged copy, which is then replaced. Returns false if the copy was no longer listed.
    pub(crate) async fn damaged(&self, node: u16, key: Uuid, error: &str) -> Result<bool, NamingError> {
        let copy = failed(node, key, error);
        let answer =
            self.execute(command::Kind::Damaged(Damaged { copy: Some(copy), at_ms: now_ms() })).await?;
        Ok(answer == answer::Kind::Done(()))
    }
}

pub(crate) fn failed(node: u16, key: Uuid, error: &str) -> Failed {
    Failed { node: node.into(), key: key.as_bytes().to_vec(), error: error.to_owned() }
}

pub(crate) fn copy_on(node: &KnownNode) -> Copy {
    Copy { node: node.ordinal.into(), incarnation: node.incarnation.as_bytes().to_vec() }
}

pub(crate) fn unexpected_answer() -> NamingError {
    NamingError::Unreadable("the response does not match the request".into())
}

fn read(answer: Bytes) -> Result<answer::Kind, NamingError> {
    match Answer::decode(answer).map(|answer| answer.kind) {
        Ok(Some(answer::Kind::Refused(refused))) => Err(NamingError::Refused(refused)),
        Ok(Some(answer)) => Ok(answer),
        Ok(None) => Err(NamingError::Unreadable("it was sent by a newer version".into())),
        Err(error) => Err(NamingError::Unreadable(error.to_string())),
    }
}

pub(crate) fn timestamp(unix_ms: u64) -> Timestamp {
    i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or_default()
}

/// The current time, for display and schedules only. Clocks of members may differ.
pub(crate) fn now_ms() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}
