//! Brings shards into a transaction, so that all have its savepoints, settings, snapshot and time.
//!
//! A statement calls [`Transaction::enter`] with its shards:
//!
//! 1. [`Transaction::join`] gets a connection to each shard that is not a participant yet.
//! 2. [`Transaction::begin_on`] sends these the BEGIN, and the steps that they have missed.
//! 3. If the statement needs them, the participants get one snapshot (`snapshot.rs`) and one time (`clock.rs`).
//!
//! If no transaction is open, the statement only gets its connections, and no shard becomes a participant.

use std::collections::BTreeSet;

use futures::future::join_all;
use quartet_plan::Statement;

use super::{Kind, Open, Repeated, Transaction};
use crate::session::connections::{ConnectionKey, RunOn};
use crate::shards::connection::{Result, ServerConnection, on_each, transaction_lost};
use crate::shards::pool::Scope;

const ISOLATION: &str = "SHOW transaction_isolation";

pub(super) struct Participant {
    pub(crate) connection: ConnectionKey,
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
    fn new(instance: &ServerConnection) -> Self {
        Self {
            connection: ConnectionKey::to(&instance.target),
            is_used: false,
            has_only_drawn: false,
            has_time: false,
            relations: BTreeSet::new(),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Isolation {
    #[default]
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

/// The isolation level that a BEGIN has given, with the epoch of the session's settings. While both are the same, the
/// router need not ask for the level again.
pub(super) struct KnownBegin {
    sql: String,
    epoch: u64,
    isolation: Isolation,
}

/// What a statement needs from its transaction.
#[derive(Clone, Copy)]
pub(crate) struct Needs {
    /// False for LOCK, so that the snapshot can be taken after it.
    pub(crate) snapshot: bool,
    /// The statement may read `now()` or the like.
    pub(crate) time: bool,
}

impl Needs {
    /// LOCK and SET TRANSACTION may follow.
    pub(crate) const NOTHING: Self = Self { snapshot: false, time: false };
    pub(crate) const SNAPSHOT: Self = Self { snapshot: true, time: false };
}

impl Transaction {
    /// Returns a connection to each shard, inside the transaction if there is one.
    pub(crate) async fn enter(
        &mut self,
        shards: &[u16],
        run_on: RunOn,
        needs: Needs,
    ) -> Result<Vec<ConnectionKey>> {
        let connections = match (&self.open, shards) {
            (None, [shard]) => vec![self.connections.connection(*shard, run_on).await?],
            _ => self.join(shards, run_on).await?,
        };
        for connection in &connections {
            self.reach.add(connection.shard, connection.role);
        }

        let Some(transaction) = &mut self.open else { return Ok(connections) };
        for participant in &mut transaction.participants {
            if connections.contains(&participant.connection) {
                participant.is_used = true;
                participant.has_only_drawn = false;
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
    pub(crate) async fn any_participant(&mut self) -> Result<ConnectionKey> {
        let first = self.open.as_ref().and_then(|open| open.participants.first());
        let shard = first.map_or(self.context.any_shard(), |participant| participant.connection.shard);
        Ok(self.join(&[shard], RunOn::Primary).await?[0])
    }

    pub(super) fn note_relations(&mut self, connections: &[ConnectionKey], statement: &Statement) {
        let participants = self.open.iter_mut().flat_map(|open| &mut open.participants);
        for participant in participants.filter(|participant| connections.contains(&participant.connection)) {
            participant.relations.extend(statement.scan.relations.iter().map(|(_, name)| name.clone()));
        }
    }

    /// The lowest shard on which the transaction has used one of these relations.
    pub(crate) fn first_shard_with(&self, relations: &[String]) -> Option<u16> {
        let participants = self.open.iter().flat_map(|open| &open.participants);
        let users = participants
            .filter(|participant| relations.iter().any(|name| participant.relations.contains(name)));
        users.map(|participant| participant.connection.shard).min()
    }

    /// Whether the transaction has used all relations of the statement on this shard.
    pub(crate) fn has_used(&self, shard: u16, statement: &Statement) -> bool {
        self.participant(shard).is_some_and(|participant| {
            statement.scan.relations.iter().all(|(_, name)| participant.relations.contains(name))
        })
    }

    /// Whether shard 0 has at most drawn values of sequences.
    pub(crate) fn has_at_most_drawn(&self) -> bool {
        self.participant(0).is_none_or(|home| !home.is_used || home.has_only_drawn)
    }

    pub(crate) fn note_only_draws(&mut self) {
        for participant in self.open.iter_mut().flat_map(|open| &mut open.participants) {
            participant.has_only_drawn = participant.connection.shard == 0;
        }
    }

    pub(super) fn participant(&self, shard: u16) -> Option<&Participant> {
        self.open.as_ref()?.participants.iter().find(|participant| participant.connection.shard == shard)
    }

    /// It is known only once the transaction has a participant.
    pub(crate) fn is_read_committed(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.isolation == Isolation::ReadCommitted)
    }

    /// Records a statement that fixes the options of its transaction, such as the isolation level.
    pub(crate) fn note_query(&mut self) {
        self.open.iter_mut().for_each(|transaction| transaction.has_queried = true);
    }

    /// A participant that knows whether the options of the transaction can still be changed.
    pub(super) async fn for_options(&mut self) -> Result<ConnectionKey> {
        let first = self.any_participant().await?;
        if self.open.as_ref().is_some_and(|transaction| transaction.has_queried) {
            self.enter(&[first.shard], RunOn::Primary, Needs::SNAPSHOT).await?;
            self.connections.get(first)?.queue("SELECT")?;
        }
        Ok(first)
    }

    /// Returns a connection to each shard. New shards join at the same time. `run_on` counts only outside of a transaction.
    pub(super) async fn join(&mut self, shards: &[u16], run_on: RunOn) -> Result<Vec<ConnectionKey>> {
        self.context.handle.interrupts.check()?;
        if self.must_wait_for_hold() {
            Box::pin(self.wait_for_hold()).await?;
        }

        let (run_on, is_read) = match self.open.as_ref().map(|open| open.kind) {
            None => (run_on, false),
            Some(Kind::Read(run_on)) => (run_on, true),
            Some(_) => (RunOn::Primary, false),
        };

        let mut new: Vec<u16> =
            shards.iter().copied().filter(|shard| self.participant(*shard).is_none()).collect();
        new.dedup();
        if let Some(shard) = new.first().filter(|_| self.has_snapshot()) {
            let why = format!("shard {shard} had no primary when the snapshot was taken");
            return Err(transaction_lost(&why).into());
        }
        if new.len() > 1 {
            Box::pin(self.connections.connect_ahead(&new, run_on)).await?;
        }

        let mut connections = Vec::new();
        let mut joining = Vec::new();
        for shard in shards {
            if let Some(connection) = self.participant(*shard).map(|known| known.connection) {
                if !is_read && !self.connections.get(connection)?.is_still_primary().await {
                    return Err(transaction_lost(&format!("shard {shard} has lost its primary")).into());
                }
                connections.push(connection);
            } else {
                let connection = self.connections.connection_for(Scope::All, *shard, run_on).await?;
                connections.push(connection);
                joining.push(connection);
            }
        }

        if !joining.is_empty() {
            self.begin_on(&joining).await?;
        }
        Ok(connections)
    }

    /// A transaction waits only while it has no locks. A single statement takes them in the order of the shards, as DDL does.
    fn must_wait_for_hold(&self) -> bool {
        let is_new = |open: &Open| open.participants.is_empty() && !open.is_single_statement();
        self.open.as_ref().is_some_and(is_new)
            && self.context.router.sessions.holds.end(&self.context.database).is_some()
    }

    async fn wait_for_hold(&mut self) -> Result<()> {
        tokio::select! {
            () = self.context.router.sessions.holds.until_ended(&self.context.database) => Ok(()),
            error = self.context.handle.interrupts.raised() => Err(error.into()),
        }
    }

    /// Makes the connections participants, with the transaction's savepoints and settings.
    async fn begin_on(&mut self, connections: &[ConnectionKey]) -> Result<()> {
        let keep_open = self.may_limit_idle_time();
        let Some(transaction) = &mut self.open else { return Ok(()) };
        let epoch = self.connections.settings.epoch();
        let is_unchanged = transaction.steps.is_empty() && transaction.changes.is_empty();
        let mut instances = self.connections.several(connections);
        for instance in &mut instances {
            instance.keep_open = keep_open;
        }

        // With a known isolation level, the BEGIN can wait for the first statement. That saves a round trip.
        let known =
            self.last_begin.as_ref().filter(|last| last.epoch == epoch && last.sql == transaction.begin);
        if let Some(known) =
            known.filter(|_| is_unchanged && !instances.iter().any(|instance| instance.is_busy()))
        {
            transaction.isolation = known.isolation;
            for instance in instances {
                transaction.participants.push(Participant::new(instance));
                instance.queue_begin(&known.sql)?;
            }
            return Ok(());
        }

        let sql = transaction.sql_to_join();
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
    pub(super) async fn repeat(&mut self, sql: &str, done: ConnectionKey) -> Result<()> {
        self.on_participants(sql, Some(done)).await?;
        let Some(transaction) = &mut self.open else { return Ok(()) };
        if transaction.steps.last().is_none_or(|last| last.sql != sql) {
            transaction.steps.push(Repeated { sql: sql.to_owned(), savepoint: None });
        }

        // The statement may have been RESET ALL or SET TRANSACTION.
        transaction.participants.iter_mut().for_each(|participant| participant.has_time = false);
        if transaction.clock.is_none() {
            transaction.isolation = Isolation::of(&self.connections.get(done)?.value(ISOLATION).await?);
        }
        Ok(())
    }

    /// Runs a statement on the participants, all at the same time.
    pub(super) async fn on_participants(&mut self, sql: &str, except: Option<ConnectionKey>) -> Result<()> {
        let participants =
            self.open.iter().flat_map(|open| &open.participants).map(|participant| participant.connection);
        let connections: Vec<_> = participants.filter(|connection| Some(*connection) != except).collect();
        on_each(&mut self.connections.several(&connections), sql).await
    }

    /// Like [`Self::enter`], for a statement that may need other shards afterwards.
    pub(crate) async fn enter_for_more(&mut self, shards: &[u16], time: bool) -> Result<Vec<ConnectionKey>> {
        self.enter(shards, RunOn::Primary, Needs::NOTHING).await?;

        let needs = Needs { snapshot: true, time };
        let has_one_snapshot = |open: &Open| open.isolation != Isolation::ReadCommitted;
        if self.open.as_ref().is_some_and(|open| open.is_single_statement() && has_one_snapshot(open)) {
            let all: Vec<u16> = (0..self.context.router.shards.count()).collect();
            self.enter(&all, RunOn::Primary, Needs { time: false, ..needs }).await?;
        }
        self.enter(shards, RunOn::Primary, needs).await
    }

    /// A connection for what every shard can answer. In a transaction, it is the one whose time counts.
    pub(crate) async fn nearest(&mut self) -> Result<ConnectionKey> {
        let clock = self.open.as_ref().and_then(|open| open.clock.as_ref());
        let shard = clock.map_or(self.context.any_shard(), |(connection, _)| connection.shard);
        Ok(self.enter(&[shard], RunOn::Primary, Needs::SNAPSHOT).await?[0])
    }
}

impl Open {
    /// The BEGIN and all steps so far. Its result is the isolation level.
    fn sql_to_join(&self) -> String {
        let steps = self.steps.iter().map(|step| &step.sql[..]);
        let statements: Vec<&str> = [&self.begin[..]].into_iter().chain(steps).chain([ISOLATION]).collect();
        // A statement may end with a comment.
        statements.join("\n;")
    }
}
