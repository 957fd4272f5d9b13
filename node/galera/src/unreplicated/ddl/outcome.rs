//! A statement that fails in its session must fail on all members.
//!
//! It can fail for reasons that the other members do not share, such as `LOCK TABLES` or `max_statement_time`. So before
//! they run it, they ask the origin for its outcome. The origin answers when the statement ends, or after a *head start*:
//!
//! | on the origin, the statement | the other members |
//! |---|---|
//! | has failed without an effect | skip it, and vote with the origin's error |
//! | has succeeded, or has failed and may have had an effect | run it |
//! | is still being checked, or still runs and has a time limit | ask again |
//! | still runs, without a time limit | run it at the same time |
//! | is still being checked or still runs, and the origin is frozen or cut off | run it, although it may yet fail there |
//! | has not reached `Begin`, because the origin still applies earlier writes | ask again |
//! | has not reached `Begin`, and the origin is paused, cut off or waits for a vote | run it, although it may yet fail there |
//!
//! They also run it if the origin does not answer.
//!
//! If the results differ, Galera's vote decides. A member with another result than the majority gets a full copy.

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
use crate::server::status::Status;
use crate::unreplicated::{READ_TIMEOUT, TICK, Unreplicated, votes};

pub(crate) const PATH: &str = "/outcome";
/// How long the other members wait for a statement that has begun. A long statement blocks all writes for this much longer.
const HEAD_START: Duration = Duration::from_secs(5);
/// How many errors the origin keeps for members that lag behind. They run a statement whose error is forgotten.
const ERRORS_MAX: usize = 1024;
/// Errors with which any statement ends before it changes something. The library reports a refusal at `Begin` as 1227, so
/// that code must stay in the list.
const BEFORE_ANY_EFFECT: [u16; 10] = [
    1044, // ER_DBACCESS_DENIED_ERROR
    1142, // ER_TABLEACCESS_DENIED_ERROR
    1227, // ER_SPECIFIC_ACCESS_DENIED_ERROR
    1370, // ER_PROCACCESS_DENIED_ERROR
    1698, // ER_ACCESS_DENIED_NO_PASSWORD_ERROR
    1099, // ER_TABLE_NOT_LOCKED_FOR_WRITE
    1100, // ER_TABLE_NOT_LOCKED
    1192, // ER_LOCK_OR_ACTIVE_TRANSACTION
    1223, // ER_CANT_UPDATE_WITH_READLOCK
    1792, // ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION
];

/// Names a statement that Galera has ordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StatementId {
    /// The node UUID of the origin's server.
    pub(super) origin: Uuid,
    pub(super) seqno: u64,
}

/// What a member tells another one about a statement.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Outcome {
    /// This member is not its origin.
    NotMine,
    /// It has succeeded, may have had an effect, still runs without a time limit, or its origin cannot continue.
    Run,
    /// It has not had its head start, or may yet be refused or reach its time limit.
    AskAgain,
    /// It has failed without an effect. This is the error as Galera's vote has it.
    Skip(Vec<u8>),
}

/// How far this member is with DDL. Requests of other members wait for changes of it.
#[derive(Clone, Default)]
pub(crate) struct Outcomes(watch::Sender<Progress>);

#[derive(Default)]
struct Progress {
    /// The latest statement, of any origin, before which this member has applied all writes.
    next: Option<StatementId>,
    /// This member's own statement for whose end the others must wait, also after its head start.
    awaited: Option<StatementId>,
    /// The latest of this member's own statements that has ended.
    last_ended: Option<StatementId>,
    /// This member's own statements that have failed without an effect, each with its error. The oldest comes first.
    without_effect: VecDeque<(StatementId, Vec<u8>)>,
    /// The latest statement, of any origin, that has failed here. The server passes it when the members have voted.
    last_failed: Option<Position>,
}

impl Progress {
    fn has_begun(&self, id: StatementId) -> bool {
        self.next == Some(id) || self.has_ended(id)
    }

    fn has_ended(&self, id: StatementId) -> bool {
        self.last_ended.is_some_and(|last| last.origin == id.origin && last.seqno >= id.seqno)
    }
}

impl Outcomes {
    pub(super) fn record_next(&self, id: StatementId) {
        self.0.send_modify(|progress| progress.next = Some(id));
    }

    pub(super) fn set_awaited(&self, id: Option<StatementId>) {
        self.0.send_modify(|progress| progress.awaited = id);
    }

    /// `error` is set only if the statement has failed without an effect.
    pub(super) fn record_end(&self, id: StatementId, error: Option<Vec<u8>>) {
        self.0.send_modify(|progress| {
            if !progress.has_ended(id) {
                progress.last_ended = Some(id);
            }

            if let Some(error) = error {
                progress.without_effect.push_back((id, error));
            }
            if progress.without_effect.len() > ERRORS_MAX {
                progress.without_effect.pop_front();
            }
        });
    }

    /// Waits until this member has applied all writes before the statement.
    pub(super) async fn wait_until_next(&self, id: StatementId) {
        let _ = self.0.subscribe().wait_for(|progress| progress.next == Some(id)).await;
    }

    fn has_begun(&self, id: StatementId) -> bool {
        self.0.borrow().has_begun(id)
    }

    async fn wait_until_begun(&self, id: StatementId) {
        let _ = self.0.subscribe().wait_for(|progress| progress.has_begun(id)).await;
    }

    fn record_vote(&self, failed: Position) {
        self.0.send_modify(|progress| progress.last_failed = Some(failed));
    }

    fn awaits_vote(&self, applied: Position) -> bool {
        let last_failed = self.0.borrow().last_failed;
        last_failed.is_some_and(|failed| failed.cluster == applied.cluster && failed.seqno > applied.seqno)
    }

    /// `None` if the statement still runs after its head start, and the others need not wait for it.
    async fn wait_for(&self, id: StatementId) -> Option<Outcome> {
        let mut changes = self.0.subscribe();
        let _ = timeout(HEAD_START, changes.wait_for(|progress| progress.has_ended(id))).await;

        let progress = self.0.borrow();
        let is_running = progress.next == Some(id) && !progress.has_ended(id);
        if is_running {
            return (progress.awaited == Some(id)).then_some(Outcome::AskAgain);
        }

        match progress.without_effect.iter().find(|(failed, _)| *failed == id) {
            Some((_, error)) => Some(Outcome::Skip(error.clone())),
            None => Some(Outcome::Run),
        }
    }
}

impl Unreplicated {
    /// Answers another member.
    pub(crate) async fn outcome(&self, id: StatementId) -> Outcome {
        if !self.is_origin(id) {
            return Outcome::NotMine;
        }
        if !self.outcomes.has_begun(id) {
            return self.outcome_before_begin(id).await;
        }

        match self.outcomes.wait_for(id).await {
            Some(Outcome::AskAgain) | None if self.has_left_component() => Outcome::Run,
            Some(outcome) => outcome,
            None if self.has_time_limit().await.unwrap_or(false) => Outcome::AskAgain,
            None => Outcome::Run,
        }
    }

    /// If the statement begins meanwhile, its head start comes with the next request.
    async fn outcome_before_begin(&self, id: StatementId) -> Outcome {
        let beginning = self.outcomes.wait_until_begun(id);
        if self.is_catching_up(id) {
            let _ = timeout(TICK, beginning).await;
            return Outcome::AskAgain;
        }

        // The statement may be about to begin, and most pauses and votes are short.
        let has_begun = timeout(HEAD_START, beginning).await.is_ok();
        if has_begun || self.is_catching_up(id) { Outcome::AskAgain } else { Outcome::Run }
    }

    /// Whether this member is in the Primary component, and applies the writes before the statement. All writes of the
    /// cluster wait while this holds, so it needs proof.
    fn is_catching_up(&self, id: StatementId) -> bool {
        let status = self.published.borrow().status.clone().filter(Status::is_primary);
        let Some(applied) = status.and_then(|status| status.position()) else { return false };

        // A member needs a free applier to vote, and all of them may be waiting for this statement.
        let is_held = self.is_paused().unwrap_or(true) || self.outcomes.awaits_vote(applied);
        !is_held && applied.seqno + 1 < id.seqno
    }

    /// Whether the Primary component continues without this member. The others cannot tell that themselves: their servers
    /// learn who has left only after the statement.
    fn has_left_component(&self) -> bool {
        let own = self.published.borrow();
        match &own.status {
            Some(status) => !status.is_primary(),
            // The status has been missing for as long as Galera waits for a silent member. But a busy server still works.
            None => !own.peer.prompt,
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

    /// The error with which this member must skip the statement.
    pub(super) async fn error_of_origin(&self, id: StatementId) -> Option<Vec<u8>> {
        self.outcomes.record_next(id);

        loop {
            match self.ask_origin(id).await? {
                Outcome::AskAgain => {}
                Outcome::Skip(error) => return Some(error),
                Outcome::Run | Outcome::NotMine => return None,
            }
        }
    }

    /// Asks all other members, because a statement does not name its origin's address. Only the origin has an outcome.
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
                Ok(Outcome::NotMine) | Err(_) => {}
                Ok(outcome) => return Some(outcome),
            }
        }
        None
    }

    /// Answers [`super::Question::Failed`]. If the statement may have had an effect, members that have missed it need a full
    /// copy: see [`votes`]. Returns false if that could not be recorded.
    pub(super) async fn record_failure(
        &self,
        id: StatementId,
        history: Uuid,
        events: &[u8],
        error: Vec<u8>,
    ) -> bool {
        let position = Position { cluster: history, seqno: id.seqno };
        self.outcomes.record_vote(position);

        let is_without_effect = is_without_effect(events, &error);
        if self.is_origin(id) {
            self.outcomes.record_end(id, is_without_effect.then_some(error));
        }

        is_without_effect || self.require_copies(position).await
    }

    fn is_origin(&self, id: StatementId) -> bool {
        self.published.borrow().peer.node == Some(id.origin)
    }
}

fn is_without_effect(events: &[u8], error: &[u8]) -> bool {
    let codes = votes::error_codes(&String::from_utf8_lossy(error));
    let has_failed_early = !codes.is_empty() && codes.iter().all(|code| BEFORE_ANY_EFFECT.contains(code));
    if has_failed_early {
        return true;
    }

    let Some(write_set) = WriteSet::parse(events) else { return false };
    let query = write_set.statement;
    Statement::parse(&query.text, query.quoting).is_atomic()
}
