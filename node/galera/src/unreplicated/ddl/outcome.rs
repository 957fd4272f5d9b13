//! A statement that fails in its session must fail on all members.
//!
//! It can fail for reasons that the others do not share, such as `LOCK TABLES` or `max_statement_time`. So they give the
//! origin a head start. If it fails without an effect, they skip the statement and vote with its error. If it takes
//! longer, they run the statement beside it, and a member with another result than the majority gets a full copy.
//! For a statement with a time limit, they wait until it has ended.

use std::collections::VecDeque;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use mysql_async::prelude::Queryable;
use quartet_client::galera::Position;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;
use uuid::Uuid;

use super::statement::Statement;
use super::write_set::WriteSet;
use crate::server::sql::{SqlError, disconnect, within};
use crate::unreplicated::{READ_TIMEOUT, Unreplicated, votes};

pub(crate) const PATH: &str = "/outcome";
/// A long statement holds up all writes by this much more.
const HEAD_START: Duration = Duration::from_secs(5);
/// How many errors the origin keeps for members that lag behind.
const ERRORS_MAX: usize = 1024;
/// Errors with which any statement ends before it changes something: access is denied, or the session has locked tables
/// or is read-only.
const BEFORE_ANY_EFFECT: [u16; 10] = [1044, 1142, 1227, 1370, 1698, 1099, 1100, 1192, 1223, 1792];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StatementId {
    /// The node UUID of the origin's server.
    pub(super) origin: Uuid,
    pub(super) seqno: u64,
}

/// What a member tells another one about a statement.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Outcome {
    NotMine,
    /// It has succeeded, may have had an effect, or is still running.
    Run,
    /// It is still running, and may yet be refused or reach its time limit.
    AskAgain,
    /// It has failed without an effect. This is the error as Galera's vote has it.
    Skip(Vec<u8>),
}

/// The outcomes of this member's own statements.
#[derive(Clone, Default)]
pub(crate) struct Outcomes(watch::Sender<Ended>);

#[derive(Default)]
struct Ended {
    last: Option<StatementId>,
    /// The statement whose end the others wait for.
    extended: Option<StatementId>,
    /// The last statement, of any member, before which this one has applied all writes.
    next: Option<StatementId>,
    without_effect: VecDeque<(StatementId, Vec<u8>)>,
}

impl Ended {
    fn has(&self, id: StatementId) -> bool {
        self.last.is_some_and(|last| last.origin == id.origin && last.seqno >= id.seqno)
    }
}

impl Outcomes {
    /// `error`: the statement has failed without an effect.
    pub(super) fn note(&self, id: StatementId, error: Option<Vec<u8>>) {
        self.0.send_modify(|ended| {
            if !ended.has(id) {
                ended.last = Some(id);
            }
            ended.without_effect.extend(error.map(|error| (id, error)));
            if ended.without_effect.len() > ERRORS_MAX {
                ended.without_effect.pop_front();
            }
        });
    }

    pub(super) fn extend_head_start(&self, id: Option<StatementId>) {
        self.0.send_modify(|ended| ended.extended = id);
    }

    pub(super) fn note_next(&self, id: StatementId) {
        self.0.send_modify(|ended| ended.next = Some(id));
    }

    pub(super) async fn reaches(&self, id: StatementId) {
        let _ = self.0.subscribe().wait_for(|ended| ended.next == Some(id)).await;
    }

    /// None if the statement still runs after its head start.
    async fn wait_for(&self, id: StatementId) -> Option<Outcome> {
        let mut ended = self.0.subscribe();
        let _ = timeout(HEAD_START, ended.wait_for(|ended| ended.has(id))).await;

        let ended = self.0.borrow();
        if ended.next == Some(id) && !ended.has(id) {
            return (ended.extended == Some(id)).then_some(Outcome::AskAgain);
        }
        let failed = ended.without_effect.iter().find(|(failed, _)| *failed == id);
        Some(failed.map_or(Outcome::Run, |(_, error)| Outcome::Skip(error.clone())))
    }
}

impl Unreplicated {
    /// Answers another member.
    pub(crate) async fn outcome(&self, id: StatementId) -> Outcome {
        if !self.is_origin(id) {
            return Outcome::NotMine;
        }
        match self.outcomes.wait_for(id).await {
            Some(outcome) => outcome,
            None if self.has_time_limit().await.unwrap_or(false) => Outcome::AskAgain,
            None => Outcome::Run,
        }
    }

    /// Whether the server limits the time of all statements.
    async fn has_time_limit(&self) -> Result<bool, SqlError> {
        let mut connection = self.sql.connect().await?;
        let found: Option<bool> =
            within(READ_TIMEOUT, connection.query_first("SELECT @@global.max_statement_time > 0")).await?;
        disconnect(connection).await;
        Ok(found == Some(true))
    }

    /// The error with which this member must skip the statement. An origin of an earlier release names none.
    pub(super) async fn error_of_origin(&self, id: StatementId) -> Option<Vec<u8>> {
        self.outcomes.note_next(id);
        loop {
            match self.ask_origin(id).await? {
                Outcome::AskAgain => {}
                Outcome::Skip(error) => return Some(error),
                Outcome::Run | Outcome::NotMine => return None,
            }
        }
    }

    async fn ask_origin(&self, id: StatementId) -> Option<Outcome> {
        let group = self.published.borrow().status.clone()?;
        // As tasks, the slower requests finish too, and their connections can be used again.
        let ask = |address| {
            let client = self.client.clone();
            tokio::spawn(async move {
                client.post::<Outcome>(address, PATH, &id, HEAD_START + READ_TIMEOUT).await
            })
        };
        let mut requests: FuturesUnordered<_> =
            group.members().filter(|address| *address != self.options.address).map(ask).collect();

        while let Some(answer) = requests.next().await {
            match answer.ok()? {
                Ok(Some(Outcome::NotMine) | None) | Err(_) => {}
                Ok(outcome) => return outcome,
            }
        }
        None
    }

    /// Returns whether the failure is recorded.
    pub(super) async fn note_failure(
        &self,
        id: StatementId,
        history: Uuid,
        events: &[u8],
        error: Vec<u8>,
    ) -> bool {
        let is_without_effect = is_without_effect(events, &error);
        if self.is_origin(id) {
            self.outcomes.note(id, is_without_effect.then_some(error));
        }
        is_without_effect || self.require_copies(Position { cluster: history, seqno: id.seqno }).await
    }

    fn is_origin(&self, id: StatementId) -> bool {
        self.published.borrow().peer.node == Some(id.origin)
    }
}

fn is_without_effect(events: &[u8], error: &[u8]) -> bool {
    let codes = votes::error_codes(&String::from_utf8_lossy(error));
    let is_early = !codes.is_empty() && codes.iter().all(|code| BEFORE_ANY_EFFECT.contains(code));
    let is_atomic = |write_set: WriteSet| {
        let query = write_set.statement;
        Statement::parse(&query.text, query.quoting).is_atomic()
    };
    is_early || WriteSet::parse(events).is_some_and(is_atomic)
}
