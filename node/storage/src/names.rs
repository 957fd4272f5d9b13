//! Typed client of the naming service.

use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use quartet_member::Shell;
use quartet_replica::GroupId;
use quartet_replica::wire::Failure;
use quartet_serve::Refusal;
use uuid::Uuid;

use crate::naming::message::{
    self, Answer, Command, Copy, Damaged, Failed, Query, Reason, Refused, Register, answer, command, query,
};
use crate::naming::{File, KnownNode};

const GROUP: GroupId = GroupId(0);
/// Enough for an election and one retry.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Longer, because a failure wastes a whole upload.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(15);
const REGISTER_PAUSE: Duration = Duration::from_millis(50);

impl File {
    pub(crate) fn checksum(&self) -> String {
        hex(&self.sha256)
    }
}

pub(crate) fn file(message: message::File) -> Result<File, NamingError> {
    File::read(message).ok_or_else(|| NamingError::Unreadable("a file's record is incomplete".into()))
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    use std::fmt::Write;
    bytes.iter().fold(String::with_capacity(2 * bytes.len()), |mut text, byte| {
        // Writing to a string never fails.
        let _ = write!(text, "{byte:02x}");
        text
    })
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
            _ => Self::unavailable("other_version", message),
        }
    }
}

#[derive(Clone)]
pub(crate) struct NamingClient(pub(crate) Shell);

impl NamingClient {
    pub(crate) async fn execute(&self, command: command::Kind) -> Result<answer::Kind, NamingError> {
        self.execute_within(command, TIMEOUT).await
    }

    async fn execute_within(
        &self,
        command: command::Kind,
        timeout: Duration,
    ) -> Result<answer::Kind, NamingError> {
        let command = Command { kind: Some(command) }.encode_to_vec().into();
        let answer = self.0.execute(GROUP, command, None, timeout).await.map_err(NamingError::Failed)?;
        read(answer)
    }

    /// Repeats the command only if it was certainly not applied. Otherwise the file may have been listed and deleted since,
    /// and would return without its blocks.
    pub(crate) async fn register(&self, register: Register) -> Result<File, NamingError> {
        let deadline = Instant::now() + REGISTER_TIMEOUT;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.execute_within(command::Kind::Register(register.clone()), left).await {
                Ok(answer::Kind::File(registered)) => return file(registered),
                Ok(_) => return Err(unexpected_answer()),
                Err(NamingError::Failed(Failure::Unavailable | Failure::Full))
                    if Instant::now() + 2 * REGISTER_PAUSE < deadline => {}
                Err(error) => return Err(error),
            }
            tokio::time::sleep(REGISTER_PAUSE).await;
        }
    }

    pub(crate) async fn query(&self, query: query::Kind) -> Result<answer::Kind, NamingError> {
        let query = Query { kind: Some(query) }.encode_to_vec().into();
        let answer = self.0.query(GROUP, query, TIMEOUT).await.map_err(|failure| match failure {
            // A query changes nothing, so it can always be repeated.
            Failure::Unknown => NamingError::Failed(Failure::Unavailable),
            other => NamingError::Failed(other),
        })?;
        read(answer)
    }

    pub(crate) async fn file(&self, key: Uuid) -> Result<Option<File>, NamingError> {
        match self.query(query::Kind::Get(key.as_bytes().to_vec())).await? {
            answer::Kind::File(found) => file(found).map(Some),
            answer::Kind::NotFound(()) => Ok(None),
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

    /// Reports a missing or damaged copy, which is then replaced.
    pub(crate) async fn damaged(&self, node: u16, key: Uuid, error: &str) -> Result<(), NamingError> {
        let copy = failed(node, key, error);
        self.execute(command::Kind::Damaged(Damaged { copy: Some(copy), at_ms: now_ms() })).await.map(|_| ())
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

/// For display and backoff only. Clocks of members may differ.
pub(crate) fn now_ms() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}
