//! Sends commands and queries to the partition that they belong to, for all kinds of state.

use std::time::Duration;

use axum::http::StatusCode;
use bytes::Bytes;
use prost::Message;
use quartet_client::partition_of;
use quartet_member::Shell;
use quartet_replica::GroupId;
use quartet_replica::wire::{Failure, Key};
use quartet_serve::Refusal;

use crate::partition::{Answer, Command, Query, Reserve, answer, command, query};

/// Timeout of a request, in addition to its wait for a lock or a message. Enough for an election and one retry.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// Whether a command is accepted even if the disk is almost full, as far as can be decided without the state.
fn is_urgent(command: &command::Kind) -> bool {
    match command {
        command::Kind::Lock(command) => !command.may_grow(),
        command::Kind::Durable(command) => command.put.is_none(),
        command::Kind::Writes(writes) => writes.bytes_max.is_none() && writes.probe.is_none(),
        command::Kind::Reserve(Reserve { urgent }) => *urgent,
        command::Kind::Queue(command) => !command.may_grow(),
        command::Kind::Declared(command) => !command.may_grow(),
        command::Kind::Level(_) => true,
    }
}

/// Requests that fail together, whatever their protocol.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    Reads(u32),
    Writes(u32),
}

impl Scope {
    /// Tells the member's findings how a request has ended.
    pub(super) fn record(self, shell: &Shell, failure: Option<Failure>) {
        shell.record_outcome(failure, || match self {
            Self::Reads(partition) => format!("reads from partition {partition}"),
            Self::Writes(partition) => format!("writes to partition {partition}"),
        });
    }
}

/// Access to the replicated partitions through this member.
#[derive(Clone)]
pub(super) struct Replicated {
    pub(super) shell: Shell,
}

impl Replicated {
    /// Uses the number of partitions that the cluster was created with, never this member's settings. Otherwise members
    /// could map a name to different partitions, and each would grant its lock.
    pub(super) fn group_of(&self, name: &str) -> Result<GroupId, NotExecuted> {
        Ok(GroupId(partition_of(name, self.partitions()?)))
    }

    pub(super) fn groups(&self) -> Result<impl Iterator<Item = GroupId> + use<>, NotExecuted> {
        Ok((0..self.partitions()?).map(GroupId))
    }

    pub(super) fn partitions(&self) -> Result<u16, NotExecuted> {
        self.shell.groups().ok_or_else(|| {
            self.shell
                .pending_restore()
                .map_or(NotExecuted::Failed(Failure::Unavailable), NotExecuted::Restoring)
        })
    }

    /// With an idempotency key, first claims the key in the key's own partition, so that it cannot be reused for a
    /// request to another partition.
    pub(super) async fn execute(
        &self,
        group: GroupId,
        command: command::Kind,
        key: Option<Key>,
        timeout: Duration,
    ) -> Result<answer::Kind, NotExecuted> {
        if let Some(key) = &key {
            self.reserve(key, group, Reserve { urgent: is_urgent(&command) }).await?;
        }
        let answer = self.send(group, command, key, timeout).await;
        read(&answer.map_err(NotExecuted::Failed)?)
    }

    async fn send(
        &self,
        group: GroupId,
        command: command::Kind,
        key: Option<Key>,
        timeout: Duration,
    ) -> Result<Bytes, Failure> {
        let answer = self.shell.execute(group, encode(command), key, timeout).await;
        Scope::Writes(group.0.into()).record(&self.shell, answer.as_ref().err().copied());
        answer
    }

    async fn reserve(&self, key: &Key, group: GroupId, reserve: Reserve) -> Result<(), NotExecuted> {
        if self.group_of(&key.name)? == group { Ok(()) } else { self.claim(key, reserve).await }
    }

    /// Binds the key to this request, in the key's own partition.
    pub(super) async fn claim(&self, key: &Key, reserve: Reserve) -> Result<(), NotExecuted> {
        let home = self.group_of(&key.name)?;
        let reserved = self.send(home, command::Kind::Reserve(reserve), Some(key.clone()), TIMEOUT).await;
        reserved.map(|_| ()).map_err(|failure| match failure {
            // The request itself has not been sent.
            Failure::Unknown => NotExecuted::Failed(Failure::Unavailable),
            other => NotExecuted::Failed(other),
        })
    }

    pub(super) async fn query(
        &self,
        group: GroupId,
        query: query::Kind,
    ) -> Result<answer::Kind, NotExecuted> {
        let query = Query { kind: Some(query) }.encode_to_vec().into();
        // A read changes nothing, so its outcome is never unknown.
        let answer = self.shell.query(group, query, TIMEOUT).await.map_err(|failure| match failure {
            Failure::Unknown => Failure::Unavailable,
            other => other,
        });
        Scope::Reads(group.0.into()).record(&self.shell, answer.as_ref().err().copied());
        read(&answer.map_err(NotExecuted::Failed)?)
    }
}

/// Why a command or query has no answer.
#[derive(Clone, Debug)]
pub(super) enum NotExecuted {
    Failed(Failure),
    /// The leader runs another version and does not support the request, or this member cannot decode the answer.
    Unreadable(String),
    /// Not all members support the command yet. It was not applied.
    NotYet,
    /// The cluster waits for its restore from a backup, for this reason.
    Restoring(String),
}

impl NotExecuted {
    pub(super) fn later_version() -> Self {
        Self::Unreadable("the answer is from a later version".into())
    }

    /// Whether the command may have been applied, or may still be.
    pub(super) fn is_unknown(&self) -> bool {
        matches!(self, Self::Failed(Failure::Unknown) | Self::Unreadable(_))
    }
}

impl From<NotExecuted> for Refusal {
    fn from(why: NotExecuted) -> Self {
        match why {
            NotExecuted::Failed(failure) => quartet_member::refusal(failure),
            NotExecuted::Restoring(why) => Refusal::unavailable("unavailable", why),
            NotExecuted::NotYet => Refusal::unavailable(
                "upgrading",
                "not all members of the cluster support this request yet: retry after the upgrade",
            ),
            // The command may have been applied.
            NotExecuted::Unreadable(what) => {
                Refusal::new(StatusCode::GATEWAY_TIMEOUT, "outcome_unknown", what, true)
            }
        }
    }
}

fn encode(kind: command::Kind) -> Bytes {
    Command { kind: Some(kind) }.encode_to_vec().into()
}

fn read(answer: &[u8]) -> Result<answer::Kind, NotExecuted> {
    match Answer::decode(answer).map_err(|error| NotExecuted::Unreadable(error.to_string()))?.kind {
        Some(answer::Kind::Unsupported(what)) => Err(NotExecuted::Unreadable(what)),
        Some(kind) => Ok(kind),
        None => Err(NotExecuted::later_version()),
    }
}
