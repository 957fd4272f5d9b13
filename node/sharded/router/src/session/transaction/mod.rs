//! The start of transactions, and their savepoints.

mod clock;
pub(super) mod cursors;
mod end;
mod listen;
pub(super) mod participants;
mod settings;
mod status;
mod tenant;
pub(super) mod timers;

use std::sync::Arc;
use std::time::Instant;

use quartet_pgwire::{SqlError, SqlState};
use quartet_plan::catalog::Catalog;
use quartet_plan::{Statement, Step};

use self::cursors::Cursors;
use self::listen::Listening;
use self::participants::{Isolation, Participant};
use self::timers::Timers;
use super::client::Client;
use super::connections::settings::Changes;
use super::connections::{Access, Connection, Connections};
use super::context::Context;
use crate::instance::QueryError;
use crate::metrics::Reach;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Started by the client with BEGIN.
    Block,
    /// The statements of one Query message.
    Message,
    /// The statements up to Sync.
    Pipeline,
    /// One statement that needs several requests.
    Statement,
    /// One statement that only reads, maybe from replicas.
    Read(Access),
}

/// The state that begins, ends or is rolled back with a session's transactions.
pub(super) struct Transaction {
    context: Arc<Context>,
    pub(super) connections: Connections,
    pub(super) cursors: Cursors,
    pub(super) listening: Listening,
    /// The reach of the current statement.
    pub(super) reach: Reach,
    /// Those that the session has begun with.
    pub(super) timers_of_login: Timers,
    open: Option<Open>,
    last_begin: Option<participants::KnownBegin>,
    /// The number of the session's last savepoint.
    counter: u64,
    /// The session has lost a part of its state, and ends with this error.
    fatal_error: Option<SqlError>,
}

/// A transaction that has begun.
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
    clock: Option<(Connection, Option<String>)>,
    /// When it began, until the router tries to begin it on a shard without a statement.
    untimed_since: Option<Instant>,
    /// The connection on which that has succeeded. It becomes the clock.
    begun_on: Option<Connection>,
    changes: Changes,
    /// Trigger functions of reference tables, if it has changed one.
    copied_triggers: Vec<String>,
    /// It has begun with AND CHAIN.
    is_chained: bool,
    tenant: Option<tenant::Tenant>,
    /// Names of the cursors with stored rows that a cursor or portal of the client may still read.
    kept: Vec<Arc<str>>,
    /// The catalog with uncommitted definitions.
    catalog: Option<Arc<Catalog>>,
    /// `None` while those of the session apply.
    timers: Option<Timers>,
}

struct Repeated {
    sql: String,
    savepoint: Option<Savepoint>,
}

struct Savepoint {
    name: String,
    /// A number from the session's counter.
    number: u64,
    catalog: Option<Arc<Catalog>>,
    timers: Option<Timers>,
}

impl Open {
    pub(super) fn is_single_statement(&self) -> bool {
        matches!(self.kind, Kind::Statement | Kind::Read(_))
    }

    fn connections(&self, which: impl Fn(&Participant) -> bool) -> Vec<Connection> {
        self.participants.iter().filter(|it| which(it)).map(|participant| participant.connection).collect()
    }

    fn savepoint(&self, name: &str) -> Result<usize, SqlError> {
        let at =
            self.steps.iter().rposition(|step| step.savepoint.as_ref().is_some_and(|it| it.name == name));
        at.ok_or_else(|| {
            SqlError::new(SqlState::S_E_INVALID_SPECIFICATION, format!("savepoint \"{name}\" does not exist"))
        })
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

    pub(super) async fn discard_all(&mut self, client: &mut Client) -> Result<(), QueryError> {
        if self.open.is_some() {
            return Err(SqlError::new(
                SqlState::ACTIVE_SQL_TRANSACTION,
                "DISCARD ALL cannot run inside a transaction block",
            )
            .into());
        }
        self.connections.discard_state(client).await?;
        (self.cursors, self.listening) = Default::default();
        Ok(())
    }

    /// Commits a transaction that the router has begun for one statement.
    pub(super) async fn end_statement(&mut self, client: &mut Client) -> Result<(), QueryError> {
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
            failed: false,
            begin: "BEGIN".into(),
            participants: Vec::new(),
            steps: Vec::new(),
            isolation: Isolation::ReadCommitted,
            has_snapshot: false,
            has_queried: false,
            clock: None,
            untimed_since: Some(Instant::now()),
            begun_on: None,
            changes: Changes::default(),
            copied_triggers: Vec::new(),
            catalog: None,
            timers: None,
            is_chained: false,
            tenant: None,
            kept: Vec::new(),
        });
    }

    pub(super) async fn step(
        &mut self,
        client: &mut Client,
        step: &Step,
        statement: &Statement,
    ) -> Result<String, QueryError> {
        let in_block = self.open.as_ref().is_some_and(|it| it.kind == Kind::Block);
        let tag = match step {
            Step::Begin => {
                if in_block {
                    client
                        .warn(SqlState::ACTIVE_SQL_TRANSACTION, "there is already a transaction in progress");
                }
                self.begin_block(&statement.text).await?;
                if statement.is_start_transaction() { "START TRANSACTION" } else { "BEGIN" }
            }
            Step::Commit | Step::Rollback => {
                let next = if statement.chains() { Some(self.next_in_chain().await?) } else { None };
                if !in_block {
                    client.warn(SqlState::NO_ACTIVE_SQL_TRANSACTION, "there is no transaction in progress");
                }
                let commits = *step == Step::Commit && self.open.as_ref().is_none_or(|it| !it.failed);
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
                return Err(SqlError::new(
                    SqlState::NO_ACTIVE_SQL_TRANSACTION,
                    "savepoints can only be used in transaction blocks",
                )
                .into());
            }
            Step::Savepoint(name) => {
                self.on_participants(&statement.text, None).await?;
                self.counter += 1;
                if let Some(transaction) = &mut self.open {
                    let savepoint = Some(Savepoint {
                        name: name.clone(),
                        number: self.counter,
                        catalog: transaction.catalog.clone(),
                        timers: transaction.timers,
                    });
                    transaction.steps.push(Repeated { sql: statement.text.clone(), savepoint });
                }
                "SAVEPOINT"
            }
            Step::Release(name) => {
                let Some(transaction) = &mut self.open else { return Ok(String::new()) };
                let later = transaction.steps.split_off(transaction.savepoint(name)?);
                transaction.steps.extend(later.into_iter().filter(|step| step.savepoint.is_none()));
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
        self.start_only_clock()
            .await
            .or_else(|error| if *step == Step::Begin { Err(error) } else { Ok(()) })?;
        Ok(tag.to_owned())
    }

    /// As in PostgreSQL, a transaction that cannot be prepared is rolled back.
    async fn refuse_to_prepare(&mut self, client: &mut Client) -> Result<&'static str, SqlError> {
        let has_failed = self.check_usable().is_err();
        self.roll_back(client).await;
        let why = "PREPARE TRANSACTION is not supported by ShardedDatabase";
        has_failed.then_some("ROLLBACK").ok_or_else(|| {
            SqlError::unsupported(why, "The transaction was rolled back. COMMIT is atomic over all shards.")
        })
    }

    /// The BEGIN of a transaction with the options of the open one.
    async fn next_in_chain(&mut self) -> Result<String, QueryError> {
        let Some(open) = self.open.as_ref().filter(|it| it.kind == Kind::Block) else {
            return Err(SqlError::new(
                SqlState::NO_ACTIVE_SQL_TRANSACTION,
                "AND CHAIN can only be used in transaction blocks",
            )
            .into());
        };
        let (begin, Some(first)) = (open.begin.clone(), self.first_participant()) else {
            return Ok(open.begin.clone());
        };
        let sql = "SHOW transaction_isolation; SHOW transaction_read_only; SHOW transaction_deferrable";
        let [isolation, read_only, deferrable] = &self.connections.get(first)?.query(sql).await?.concat()[..]
        else {
            return Ok(begin);
        };
        let (access, not) =
            (if read_only == "on" { "ONLY" } else { "WRITE" }, if deferrable == "on" { "" } else { "NOT " });
        Ok(format!("BEGIN ISOLATION LEVEL {isolation}, READ {access}, {not}DEFERRABLE"))
    }

    fn chain(&mut self, begin: Option<String>) {
        let Some(begin) = begin else { return };
        self.begin(Kind::Block);
        if let Some(open) = &mut self.open {
            (open.begin, open.is_chained) = (begin, true);
        }
    }

    async fn begin_block(&mut self, sql: &str) -> Result<(), QueryError> {
        let is_new = self
            .open
            .as_ref()
            .is_none_or(|it| it.kind != Kind::Block && it.participants.is_empty() && !it.has_queried);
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

    async fn roll_back_to(&mut self, client: &mut Client, name: &str) -> Result<(), QueryError> {
        let Some(transaction) = &mut self.open else { return Ok(()) };
        let at = transaction.savepoint(name)?;
        transaction.steps.truncate(at + 1);
        let savepoint = transaction.steps[at].savepoint.as_ref();
        let number = savepoint.map_or(0, |it| it.number);
        transaction.catalog = savepoint.and_then(|it| it.catalog.clone());
        transaction.timers = savepoint.and_then(|it| it.timers);
        transaction.participants.iter_mut().for_each(|participant| participant.has_time = false);
        let first = transaction.participants.first().map(|participant| participant.connection);
        self.connections.settings.note_change();
        self.cursors.roll_back_to(number);
        self.listening.roll_back_to(number);
        let name = postgres_protocol::escape::escape_identifier(name);
        self.on_participants(&format!("ROLLBACK TO {name}"), None).await?;
        if let Some(first) = first {
            client.report(&self.connections.get(first)?.parameters);
        }
        Ok(())
    }

    /// After an error. As PostgreSQL does, it undoes the work since the last savepoint at once, to release its locks.
    pub(super) async fn abort(&mut self, client: &mut Client) {
        // A procedure may have committed it.
        if self.take_defined() {
            self.context.router.catalogs.announce_change(&self.context.database).await;
        }
        let Some(transaction) = self.open.as_ref().filter(|it| !it.failed) else { return };
        let is_block = transaction.kind == Kind::Block;
        let chained = transaction.is_chained.then(|| transaction.begin.clone());
        let last =
            transaction.steps.iter().rev().find_map(|step| Some(step.savepoint.as_ref()?.name.clone()));
        if let Some(name) = last {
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
