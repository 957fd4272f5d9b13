//! Brings shards into a transaction, so that all have its savepoints, settings, snapshot and time.

use std::collections::BTreeSet;

use futures::future::join_all;
use postgres_protocol::escape::escape_literal;
use quartet_plan::Statement;

use super::{Kind, Open, Repeated, Transaction};
use crate::commit::gate::Gate;
use crate::instance::{Instance, QueryError, lock_on_each, on_each, transaction_lost};
use crate::pool::Scope;
use crate::session::connections::{Access, Connection};

const ISOLATION: &str = "SHOW transaction_isolation";
/// Proves that the router has set the time, because the request begins with that. A replica may lack the function.
const CONFIRM_TIME: &str = "DO $$ BEGIN IF pg_catalog.to_regproc('quartet.confirm_time') IS NOT NULL \
    THEN PERFORM quartet.confirm_time(); END IF; END $$";

pub(super) struct Participant {
    pub(in crate::session) connection: Connection,
    /// It has run a statement, not only settings.
    pub(super) is_used: bool,
    /// Its statements have only drawn values of sequences for other shards.
    pub(super) has_only_drawn: bool,
    /// `quartet.now` is set there.
    pub(super) has_time: bool,
    /// The names of the relations that its statements have used, and probably locked.
    pub(super) relations: BTreeSet<String>,
}

impl Participant {
    fn new(instance: &Instance) -> Self {
        Self {
            connection: Connection::to(&instance.target),
            is_used: false,
            has_only_drawn: false,
            has_time: false,
            relations: BTreeSet::new(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Isolation {
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

impl Isolation {
    fn of(name: &str) -> Self {
        match name {
            "serializable" => Self::Serializable,
            "repeatable read" => Self::RepeatableRead,
            _ => Self::ReadCommitted,
        }
    }
}

/// The isolation level that a BEGIN has given, with the epoch of the session's settings.
pub(super) struct KnownBegin {
    sql: String,
    epoch: u64,
    isolation: Isolation,
}

/// What a statement needs from its transaction.
#[derive(Clone, Copy)]
pub(in crate::session) struct Needs {
    /// LOCK does not, so that a snapshot can be taken after it.
    pub(in crate::session) snapshot: bool,
    pub(in crate::session) time: bool,
}

impl Transaction {
    /// Returns a connection to each shard, inside the transaction if there is one.
    pub(in crate::session) async fn enter(
        &mut self,
        shards: &[u16],
        access: Access,
        needs: Needs,
    ) -> Result<Vec<Connection>, QueryError> {
        let connections = match (&self.open, shards) {
            (None, [shard]) => vec![self.connections.connection(*shard, access).await?],
            _ => self.join(shards, access).await?,
        };
        for connection in &connections {
            self.reach.add(connection.shard, connection.role);
        }
        let Some(transaction) = &mut self.open else { return Ok(connections) };
        for participant in &mut transaction.participants {
            if connections.contains(&participant.connection) {
                (participant.is_used, participant.has_only_drawn) = (true, false);
            }
        }
        if let Some(first) = connections.first() {
            transaction.clock.get_or_insert((transaction.begun_on.unwrap_or(*first), None));
        }
        let is_alone = transaction.is_single_statement() && shards.len() == 1;
        if needs.snapshot && !is_alone {
            self.take_snapshot().await?;
        }
        if needs.time {
            self.share_time(&connections).await?;
        }
        Ok(connections)
    }

    /// The first participant. One joins if there is none.
    pub(in crate::session) async fn any_participant(&mut self) -> Result<Connection, QueryError> {
        let first = self.open.as_ref().and_then(|it| it.participants.first());
        let shard = first.map_or(self.context.any_shard(), |participant| participant.connection.shard);
        Ok(self.join(&[shard], Access::Write).await?[0])
    }

    pub(super) fn note_relations(&mut self, connections: &[Connection], statement: &Statement) {
        let participants = self.open.iter_mut().flat_map(|it| &mut it.participants);
        for participant in participants.filter(|it| connections.contains(&it.connection)) {
            participant.relations.extend(statement.scan.relations.iter().map(|(_, name)| name.clone()));
        }
    }

    /// The lowest shard on which the transaction has used one of these relations.
    pub(in crate::session) fn first_shard_with(&self, relations: &[String]) -> Option<u16> {
        let participants = self.open.iter().flat_map(|it| &it.participants);
        let users = participants.filter(|it| relations.iter().any(|name| it.relations.contains(name)));
        users.map(|it| it.connection.shard).min()
    }

    /// Whether the transaction has used all relations of the statement on this shard.
    pub(in crate::session) fn has_used(&self, shard: u16, statement: &Statement) -> bool {
        self.participant(shard).is_some_and(|participant| {
            statement.scan.relations.iter().all(|(_, name)| participant.relations.contains(name))
        })
    }

    /// Whether shard 0 has at most drawn values of sequences.
    pub(in crate::session) fn has_at_most_drawn(&self) -> bool {
        self.participant(0).is_none_or(|home| !home.is_used || home.has_only_drawn)
    }

    pub(in crate::session) fn note_only_draws(&mut self) {
        for participant in self.open.iter_mut().flat_map(|it| &mut it.participants) {
            participant.has_only_drawn = participant.connection.shard == 0;
        }
    }

    fn participant(&self, shard: u16) -> Option<&Participant> {
        self.open.as_ref()?.participants.iter().find(|participant| participant.connection.shard == shard)
    }

    /// Records a statement that fixes the options of its transaction, such as the isolation level.
    pub(in crate::session) fn note_query(&mut self) {
        self.open.iter_mut().for_each(|transaction| transaction.has_queried = true);
    }

    /// A participant that knows whether the options of the transaction can still be changed.
    pub(super) async fn for_options(&mut self) -> Result<Connection, QueryError> {
        let first = self.any_participant().await?;
        if self.open.as_ref().is_some_and(|transaction| transaction.has_queried) {
            self.enter(&[first.shard], Access::Write, Needs { snapshot: true, time: false }).await?;
            self.connections.get(first)?.queue("SELECT")?;
        }
        Ok(first)
    }

    /// New shards join at the same time. `access` counts only outside of a transaction.
    async fn join(&mut self, shards: &[u16], access: Access) -> Result<Vec<Connection>, QueryError> {
        self.context.handle.interrupts.check()?;
        let (access, is_read) = match self.open.as_ref().map(|it| it.kind) {
            None => (access, false),
            Some(Kind::Read(access)) => (access, true),
            Some(_) => (Access::Write, false),
        };

        let mut new: Vec<u16> =
            shards.iter().copied().filter(|shard| self.participant(*shard).is_none()).collect();
        new.dedup();
        if let Some(shard) = new.first().filter(|_| self.has_snapshot()) {
            let why = format!("shard {shard} had no primary when the snapshot was taken");
            return Err(transaction_lost(&why).into());
        }
        if new.len() > 1 {
            Box::pin(self.connections.connect_ahead(&new, access)).await?;
        }

        let (mut connections, mut joining) = (Vec::new(), Vec::new());
        for shard in shards {
            if let Some(connection) = self.participant(*shard).map(|known| known.connection) {
                if !is_read && !self.connections.get(connection)?.is_still_primary().await {
                    return Err(transaction_lost(&format!("shard {shard} has lost its primary")).into());
                }
                connections.push(connection);
            } else {
                let connection = self.connections.connection_for(Scope::All, *shard, access).await?;
                connections.push(connection);
                joining.push(connection);
            }
        }

        if !joining.is_empty() {
            self.begin_on(&joining).await?;
        }
        Ok(connections)
    }

    /// Makes the connections participants, with the transaction's savepoints and settings.
    async fn begin_on(&mut self, connections: &[Connection]) -> Result<(), QueryError> {
        let keep_open = self.may_limit_idle_time();
        let Some(transaction) = &mut self.open else { return Ok(()) };
        let epoch = self.connections.settings.epoch();
        let is_unchanged = transaction.steps.is_empty() && transaction.changes.is_empty();
        let mut instances = self.connections.several(connections);
        for instance in &mut instances {
            instance.keep_open = keep_open;
        }

        let known = self.last_begin.as_ref().filter(|it| it.epoch == epoch && it.sql == transaction.begin);
        if let Some(known) = known.filter(|_| is_unchanged && !instances.iter().any(|it| it.is_busy())) {
            transaction.isolation = known.isolation;
            for instance in instances {
                transaction.participants.push(Participant::new(instance));
                instance.queue_begin(&known.sql)?;
            }
            return Ok(());
        }

        // A statement may end with a comment.
        let steps = transaction.steps.iter().map(|step| &step.sql[..]);
        let sql = [&transaction.begin[..]]
            .into_iter()
            .chain(steps)
            .chain([ISOLATION])
            .collect::<Vec<_>>()
            .join("\n;");
        let answers = join_all(instances.iter_mut().map(|instance| instance.value(&sql))).await;

        let mut outcome = Ok(());
        for (instance, answer) in instances.into_iter().zip(answers) {
            match answer {
                Ok(isolation) => {
                    transaction.isolation = Isolation::of(&isolation);
                    transaction.participants.push(Participant::new(instance));
                }
                Err(error) => {
                    // It may lack savepoints, so the transaction cannot continue there.
                    instance.abandon().await;
                    outcome = outcome.and(Err(error));
                }
            }
        }
        if is_unchanged && outcome.is_ok() {
            self.last_begin =
                Some(KnownBegin { sql: transaction.begin.clone(), epoch, isolation: transaction.isolation });
        }
        outcome
    }

    /// Runs a statement that has changed the transaction on one shard on the others, too, and on those that join later.
    pub(super) async fn repeat(&mut self, sql: &str, done: Connection) -> Result<(), QueryError> {
        self.on_participants(sql, Some(done)).await?;
        let Some(transaction) = &mut self.open else { return Ok(()) };
        if transaction.steps.last().is_none_or(|last| last.sql != sql) {
            transaction.steps.push(Repeated { sql: sql.to_owned(), savepoint: None });
        }
        // It may have been RESET ALL or SET TRANSACTION.
        transaction.participants.iter_mut().for_each(|participant| participant.has_time = false);
        if transaction.clock.is_none() {
            transaction.isolation = Isolation::of(&self.connections.get(done)?.value(ISOLATION).await?);
        }
        Ok(())
    }

    pub(super) async fn on_participants(
        &mut self,
        sql: &str,
        except: Option<Connection>,
    ) -> Result<(), QueryError> {
        let participants = self.open.iter().flat_map(|it| &it.participants).map(|it| it.connection);
        let connections: Vec<_> = participants.filter(|connection| Some(*connection) != except).collect();
        on_each(&mut self.connections.several(&connections), sql).await
    }

    /// Gives all requests of a transaction with one query the same snapshot, which [`Self::enter`] then takes.
    ///
    /// As in PostgreSQL, the locks come first: an earlier snapshot would find a table empty that was rewritten meanwhile.
    pub(in crate::session) async fn lock_for_snapshot(
        &mut self,
        shards: &[u16],
        access: Access,
        tables: &str,
    ) -> Result<(), QueryError> {
        let connections = self.enter(shards, access, Needs { snapshot: false, time: false }).await?;
        let mut level = "";
        if let Some(transaction) = self.open.as_mut().filter(|it| it.isolation == Isolation::ReadCommitted) {
            transaction.isolation = Isolation::RepeatableRead;
            level = "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; ";
        }
        // The estimates for fetched rows are too rough to decide on compiling.
        let first = format!("{level}SET LOCAL jit = off");
        let lock = format!("LOCK {tables} IN ACCESS SHARE MODE");
        lock_on_each(&mut self.connections.several(&connections), &first, &lock).await
    }

    /// For REPEATABLE READ and SERIALIZABLE: takes the snapshot on all shards at once, because any may be used later.
    async fn take_snapshot(&mut self) -> Result<(), QueryError> {
        let (router, shards) = (self.context.router.clone(), self.context.router.shards.count());
        let is_due =
            self.open.as_ref().is_some_and(|it| !it.has_snapshot && it.isolation != Isolation::ReadCommitted);
        if !is_due || self.context.direct.is_some() || shards == 1 {
            return Ok(());
        }
        let may_spread = self.open.as_ref().is_some_and(|it| !it.is_single_statement());
        let is_included = |shard: &u16| {
            self.participant(*shard).is_some()
                || (may_spread && router.shards.topology.primary(*shard).is_some())
        };
        let included: Vec<u16> = (0..shards).filter(is_included).collect();
        let connections = self.join(&included, Access::Write).await?;

        let mut instances = self.connections.several(&connections);
        let targets: Vec<_> = instances.iter().map(|instance| instance.target.clone()).collect();
        let gate =
            Gate::close(&router.shards, &self.context.database, &targets, &self.context.handle.interrupts)
                .await?;
        let taken = on_each(&mut instances, "SELECT").await.and(gate.open().await);
        if let Some(transaction) = &mut self.open {
            transaction.has_snapshot = true;
            if taken.is_err() {
                // A savepoint must not bring back snapshots that may not belong together.
                transaction.steps.clear();
            }
        }
        taken
    }

    async fn share_time(&mut self, connections: &[Connection]) -> Result<(), QueryError> {
        for connection in connections {
            let mut participants = self.open.iter().flat_map(|it| &it.participants);
            if self.has_own_time(*connection)
                || participants.any(|it| it.connection == *connection && it.has_time)
            {
                continue;
            }
            let time = escape_literal(&self.transaction_time().await?);
            self.connections
                .get(*connection)?
                .queue(&format!("SET LOCAL quartet.now = {time}; {CONFIRM_TIME}"))?;
            for participant in self.open.iter_mut().flat_map(|it| &mut it.participants) {
                participant.has_time |= participant.connection == *connection;
            }
        }
        Ok(())
    }

    /// The time at which the transaction began, in the format of ISO 8601. Empty before the first statement.
    pub(in crate::session) async fn transaction_time(&mut self) -> Result<String, QueryError> {
        let Some((clock, time)) = self.open.as_mut().and_then(|it| it.clock.as_mut()) else {
            return Ok(String::new());
        };
        let now = "SELECT pg_catalog.to_json(pg_catalog.now()) OPERATOR(pg_catalog.#>>) '{}'";
        match time {
            Some(time) => Ok(time.clone()),
            None => Ok(time.insert(self.connections.get(*clock)?.value(now).await?).clone()),
        }
    }

    /// Whether PostgreSQL's own `now()` is the time of the transaction on this connection.
    pub(in crate::session) fn has_own_time(&self, connection: Connection) -> bool {
        self.open.as_ref().and_then(|it| it.clock.as_ref()).is_none_or(|(clock, _)| *clock == connection)
    }

    /// Like [`Self::enter`], for a statement that may need other shards afterwards.
    pub(in crate::session) async fn enter_for_more(
        &mut self,
        shards: &[u16],
        time: bool,
    ) -> Result<Vec<Connection>, QueryError> {
        self.enter(shards, Access::Write, Needs { snapshot: false, time: false }).await?;
        let needs = Needs { snapshot: true, time };
        let has_one_snapshot = |it: &Open| it.isolation != Isolation::ReadCommitted;
        if self.open.as_ref().is_some_and(|it| it.is_single_statement() && has_one_snapshot(it)) {
            let all: Vec<u16> = (0..self.context.router.shards.count()).collect();
            self.enter(&all, Access::Write, Needs { time: false, ..needs }).await?;
        }
        self.enter(shards, Access::Write, needs).await
    }

    /// A connection for what every shard can answer. In a transaction, it is the one whose time counts.
    pub(in crate::session) async fn nearest(&mut self) -> Result<Connection, QueryError> {
        let clock = self.open.as_ref().and_then(|it| it.clock.as_ref());
        let shard = clock.map_or(self.context.any_shard(), |(connection, _)| connection.shard);
        Ok(self.enter(&[shard], Access::Write, Needs { snapshot: true, time: false }).await?[0])
    }
}
