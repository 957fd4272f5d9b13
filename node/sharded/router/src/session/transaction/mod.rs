//! Makes the transactions on several shards look like one.
//!
//! [`Transaction::begin`] uses no shard. A shard joins when a statement needs it, and is then a *participant*. It gets
//! the BEGIN, and the savepoints and settings that it has missed. This file has the state, and runs the client's
//! transaction commands ([`Transaction::step`]).
//!
//! | file | job |
//! |---|---|
//! | `participants` | brings the shards of a statement into the transaction |
//! | `snapshot`, `clock`, `settings` | give all participants the same snapshot, `now()` and settings |
//! | `savepoints` | keeps the savepoints, and rolls back to one |
//! | `definitions` | the catalog with the transaction's own DDL |
//! | `end` | commits or rolls back |
//! | `cursors`, `listen` | cursors and LISTEN, which can outlast a transaction |
//! | `tenant` | the shard that `SET LOCAL quartet.key` has chosen |
//! | `timers` | the timeout for an idle transaction, and the check for a client that has gone |
//! | `status` | what other parts can ask about the transaction |

mod clock;
pub(super) mod cursors;
mod definitions;
mod end;
mod listen;
pub(super) mod participants;
mod savepoints;
mod settings;
mod snapshot;
mod status;
mod tenant;
pub(super) mod timers;

use std::sync::Arc;
use std::time::Instant;

use quartet_pgwire::{SqlError, SqlState};
use quartet_plan::{Statement, Step};

use self::cursors::Cursors;
use self::definitions::Definitions;
use self::listen::Listening;
use self::participants::{Isolation, Participant};
use self::timers::Timers;
use super::client::Client;
use super::connections::settings::Changes;
use super::connections::{ConnectionKey, Connections, RunOn};
use super::context::Context;
use crate::shards::connection::Result;
use crate::shards::metrics::Reach;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Started by the client with BEGIN.
    #[default]
    Block,
    /// The statements of one Query message.
    Message,
    /// The statements up to Sync.
    Pipeline,
    /// One statement that needs several requests to the shards.
    Statement,
    /// One statement that only reads, maybe from replicas.
    Read(RunOn),
}

/// The state that begins, ends or is rolled back with a session's transactions.
pub(crate) struct Transaction {
    context: Arc<Context>,
    pub(super) connections: Connections,
    pub(super) cursors: Cursors,
    pub(super) listening: Listening,
    /// For the metrics: which instances the current statement has used.
    pub(super) reach: Reach,
    /// The timers that the session has begun with.
    pub(super) timers_of_login: Timers,
    /// `None` between transactions, and while a shard runs a single statement without BEGIN.
    open: Option<Open>,
    last_begin: Option<participants::KnownBegin>,
    /// The number of the session's last savepoint.
    counter: u64,
    /// The session has lost a part of its state, and ends with this error.
    fatal_error: Option<SqlError>,
}

/// A transaction that has begun.
#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
struct Open {
    kind: Kind,
    failed: bool,
    /// The BEGIN statement for each shard.
    begin: String,
    /// The shards in the transaction, in the order in which they joined.
    participants: Vec<Participant>,
    /// Savepoints and settings, repeated on shards that join later.
    steps: Vec<Repeated>,
    /// Known when a shard has joined.
    isolation: Isolation,
    /// It has one snapshot for all its statements, so no more shards can join.
    has_snapshot: bool,
    /// On one server, its first query would have run. The router may have answered that without a shard.
    has_queried: bool,
    /// The connection whose `now()` counts, and that time once another shard has needed it.
    clock: Option<(ConnectionKey, Option<String>)>,
    /// When it began, until the router tries to begin it on a shard without a statement.
    untimed_since: Option<Instant>,
    /// The connection on which that has succeeded. It becomes the clock.
    begun_on: Option<ConnectionKey>,
    changes: Changes,
    /// Trigger functions of reference tables, if it has changed one.
    copied_triggers: Vec<String>,
    /// It has begun with AND CHAIN.
    is_chained: bool,
    tenant: Option<tenant::Tenant>,
    /// Names of the cursors with stored rows that a cursor or portal of the client may still read.
    kept: Vec<Arc<str>>,
    /// `None` until it has run DDL.
    definitions: Option<Definitions>,
    /// See [`Transaction::plans_epoch`].
    plans_epoch: Option<u64>,
    /// `None` while the session's timers apply.
    timers: Option<Timers>,
}

/// A statement that a shard must run when it joins later.
struct Repeated {
    sql: String,
    savepoint: Option<Savepoint>,
}

struct Savepoint {
    name: String,
    /// A number from the session's counter.
    number: u64,
    definitions: Option<Definitions>,
    timers: Option<Timers>,
}

impl Open {
    pub(super) fn is_single_statement(&self) -> bool {
        matches!(self.kind, Kind::Statement | Kind::Read(_))
    }

    fn connections(&self, which: impl Fn(&Participant) -> bool) -> Vec<ConnectionKey> {
        let chosen = self.participants.iter().filter(|participant| which(participant));
        chosen.map(|participant| participant.connection).collect()
    }
}

impl Transaction {
    pub(super) fn new(context: Arc<Context>, application_name: Option<String>) -> Self {
        Self {
            connections: Connections::new(context.clone(), application_name),
            context,
            cursors: Cursors::default(),
            listening: Listening::default(),
            reach: Reach::default(),
            timers_of_login: Timers::default(),
            open: None,
            last_begin: None,
            counter: 0,
            fatal_error: None,
        }
    }

    pub(super) async fn discard_all(&mut self, client: &mut Client) -> Result<()> {
        if self.open.is_some() {
            let why = "DISCARD ALL cannot run inside a transaction block";
            return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, why).into());
        }

        self.connections.discard_state(client).await?;
        (self.cursors, self.listening) = Default::default();
        Ok(())
    }

    /// Commits a transaction that the router has begun for one statement.
    pub(super) async fn end_statement(&mut self, client: &mut Client) -> Result<()> {
        if self.is_single_statement() { Box::pin(self.commit(client)).await } else { Ok(()) }
    }

    /// Starts a transaction unless there is one. Shards join it when they are needed.
    pub(super) fn begin(&mut self, kind: Kind) {
        if self.open.is_some() {
            return;
        }
        self.context.handle.activity().began_us = jiff::Timestamp::now().as_microsecond();
        self.open = Some(Open {
            kind,
            begin: "BEGIN".into(),
            untimed_since: Some(Instant::now()),
            ..Open::default()
        });
    }

    /// Runs BEGIN, COMMIT, ROLLBACK or a command for savepoints. Returns the command tag.
    pub(super) async fn step(
        &mut self,
        client: &mut Client,
        step: &Step,
        statement: &Statement,
    ) -> Result<String> {
        let in_block = self.open.as_ref().is_some_and(|open| open.kind == Kind::Block);
        let tag = match step {
            Step::Begin => {
                if in_block {
                    let why = "there is already a transaction in progress";
                    client.warn(SqlState::ACTIVE_SQL_TRANSACTION, why);
                }
                self.begin_block(&statement.text).await?;
                if statement.is_start_transaction() { "START TRANSACTION" } else { "BEGIN" }
            }
            Step::Commit | Step::Rollback => {
                let next = if statement.chains() { Some(self.next_in_chain().await?) } else { None };
                if !in_block {
                    client.warn(SqlState::NO_ACTIVE_SQL_TRANSACTION, "there is no transaction in progress");
                }

                let commits = *step == Step::Commit && self.open.as_ref().is_none_or(|open| !open.failed);
                if commits {
                    Box::pin(self.commit(client)).await?;
                } else {
                    self.roll_back(client).await;
                }
                self.chain(next);
                if commits { "COMMIT" } else { "ROLLBACK" }
            }
            Step::Prepare => self.refuse_to_prepare(client).await?,
            Step::Savepoint(_) | Step::Release(_) | Step::RollbackTo(_) if !in_block => {
                let why = "savepoints can only be used in transaction blocks";
                return Err(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, why).into());
            }
            Step::Savepoint(name) => {
                self.on_participants(&statement.text, None).await?;
                self.add_savepoint(name, &statement.text);
                "SAVEPOINT"
            }
            Step::Release(name) => {
                let Some(transaction) = &mut self.open else { return Ok(String::new()) };
                transaction.release(name)?;
                self.on_participants(&statement.text, None).await?;
                "RELEASE"
            }
            Step::RollbackTo(name) => {
                self.roll_back_to(client, name).await?;
                self.open.iter_mut().for_each(|transaction| transaction.failed = false);
                "ROLLBACK"
            }
        };

        // After AND CHAIN, an error would hide that the last transaction has ended. The first statement reports it.
        let started = self.start_only_clock().await;
        if *step == Step::Begin {
            started?;
        }
        Ok(tag.to_owned())
    }

    /// As in PostgreSQL, a transaction that cannot be prepared is rolled back.
    async fn refuse_to_prepare(&mut self, client: &mut Client) -> Result<&'static str, SqlError> {
        let has_failed = self.check_usable().is_err();
        self.roll_back(client).await;
        if has_failed {
            return Ok("ROLLBACK");
        }

        let why = "PREPARE TRANSACTION is not supported by ShardedDatabase";
        Err(SqlError::unsupported(why, "The transaction was rolled back. COMMIT is atomic over all shards."))
    }

    /// The BEGIN of a transaction with the options of the open one.
    async fn next_in_chain(&mut self) -> Result<String> {
        let Some(open) = self.open.as_ref().filter(|open| open.kind == Kind::Block) else {
            let why = "AND CHAIN can only be used in transaction blocks";
            return Err(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, why).into());
        };
        let begin = open.begin.clone();
        let Some(first) = self.first_participant() else { return Ok(begin) };

        let sql = "SHOW transaction_isolation; SHOW transaction_read_only; SHOW transaction_deferrable";
        let [isolation, read_only, deferrable] = &self.connections.get(first)?.query(sql).await?.concat()[..]
        else {
            return Ok(begin);
        };

        let access = if read_only == "on" { "ONLY" } else { "WRITE" };
        let not = if deferrable == "on" { "" } else { "NOT " };
        Ok(format!("BEGIN ISOLATION LEVEL {isolation}, READ {access}, {not}DEFERRABLE"))
    }

    /// For AND CHAIN: starts the next transaction with this BEGIN, if there is one.
    fn chain(&mut self, begin: Option<String>) {
        let Some(begin) = begin else { return };
        self.begin(Kind::Block);
        if let Some(open) = &mut self.open {
            open.begin = begin;
            open.is_chained = true;
        }
    }

    async fn begin_block(&mut self, sql: &str) -> Result<()> {
        let is_new = self
            .open
            .as_ref()
            .is_none_or(|open| open.kind != Kind::Block && open.participants.is_empty() && !open.has_queried);
        self.begin(Kind::Block);

        if !is_new {
            // PostgreSQL applies its options to the open transaction.
            let first = self.for_options().await?;
            self.connections.get(first)?.query(sql).await?;
            self.repeat(sql, first).await?;
        }

        if let Some(transaction) = &mut self.open {
            transaction.kind = Kind::Block;
            if is_new {
                sql.clone_into(&mut transaction.begin);
            }
        }
        Ok(())
    }

    /// After an error. As PostgreSQL does, it undoes the work since the last savepoint at once, to release its locks.
    pub(super) async fn abort(&mut self, client: &mut Client) {
        // A procedure may have committed its DDL before the error.
        if self.take_defined() {
            self.context.router.catalogs.finish_change(&self.context.database).await;
        }

        let Some(transaction) = self.open.as_ref().filter(|open| !open.failed) else { return };
        let is_block = transaction.kind == Kind::Block;
        let chained = transaction.is_chained.then(|| transaction.begin.clone());
        let last_savepoint =
            transaction.steps.iter().rev().find_map(|step| Some(step.savepoint.as_ref()?.name.clone()));
        if let Some(name) = last_savepoint {
            // The client's own ROLLBACK TO reports a lost shard.
            self.roll_back_to(client, &name).await.ok();
        } else {
            self.roll_back(client).await;
            self.chain(chained);
        }

        if is_block {
            self.begin(Kind::Block);
            self.open.iter_mut().for_each(|transaction| transaction.failed = true);
        }
    }
}
