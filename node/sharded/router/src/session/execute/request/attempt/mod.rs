//! Makes sure that a statement runs with the catalog that it was planned for, or is planned again.
//!
//! A router's catalog may be out of date: DDL can commit through another router, or while the statement waits for its locks.
//! So every commit of DDL gives the catalog a higher version on all shards (`catalogs.rs`), and a shard compares it with the
//! version of the plan *after* the statement has locked its tables there. DDL needs those locks on all shards, so one
//! primary speaks for the others.
//!
//! | statement | the check | if the version is newer |
//! |---|---|---|
//! | for several shards, views and cursors | runs on the first shard, before anything is read | it is planned again |
//! | for one shard, as its own transaction | is part of its request, and stops it | it is planned again |
//! | for one shard, in the client's transaction | is part of its request, and only reports | it has run. That counts if the new plan is the same |
//!
//! The last case sends the client's own text, so only its shard can be wrong. A read is then repeated, and a write fails.
//!
//! Replicas can also be behind the catalog: see `replicas`.
//!
//! A statement never starves beside a stream of DDL: once it keeps its locks, it takes the catalog that it reads next.

mod checks;
mod replicas;

use std::sync::Arc;

use pg_query::NodeEnum;
use quartet_pgwire::{SqlError, SqlState};
use quartet_plan::catalog::Catalog;
use quartet_plan::catalog::snapshot::{Relation, Snapshot};
use quartet_plan::{Effects, Parameters, Route, Statement};

use super::response::is_refusal;
use super::{Execution, Planned, Requester, may_commit};
use crate::schema::guard;
use crate::session::client::Mark;
use crate::session::connections::{ConnectionKey, RunOn};
use crate::session::transaction::Kind;
use crate::shards::connection::{QueryError, Result};

/// A statement that is its own transaction gives up its locks after each of these attempts. Then it keeps them, as it
/// would in a client's transaction.
const FREE_ATTEMPTS: usize = 2;
/// After the free attempts, one more confirms the statement's views, and the last one its tables.
pub(crate) const ATTEMPTS_MAX: usize = FREE_ATTEMPTS + 2;

/// What is known about a statement's catalog while it runs.
#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct CatalogAttempt {
    /// The statement is its own transaction, so the router can undo all of it.
    is_own: bool,
    /// The statement's tables are locked, and the catalog was current after that.
    is_confirmed: bool,
    has_confirmed_views: bool,
    /// A shard has been given the statement.
    has_started: bool,
    /// The version of the catalog that it was then planned for.
    version: Option<u64>,
    avoids_replicas: bool,
    /// A replica has just been found with other tables or columns.
    has_late_replica: bool,
    /// The catalog that was read for this statement.
    catalog: Option<Arc<Catalog>>,
    /// The statement has run whatever its check has found.
    run: Option<Run>,
}

/// One execution on one shard.
pub(crate) struct Run {
    /// What it was planned for.
    snapshot: Arc<Snapshot>,
    shard: u16,
    effects: Effects,
    pub(crate) only_reads: bool,
}

impl Run {
    fn new(planned: Planned<'_>, shard: u16) -> Self {
        let Planned { catalog, plan, .. } = planned;
        Self { snapshot: catalog.snapshot.clone(), shard, effects: plan.effects, only_reads: plan.reads }
    }
}

/// Why a plan must not be used.
#[derive(Clone, Copy)]
pub(crate) enum Mismatch {
    /// A primary has this version.
    Newer(u64),
    LateReplica,
}

/// The state before the first attempt.
#[derive(Clone, Copy)]
pub(crate) struct Start {
    output: Mark,
    is_described: bool,
}

impl Requester<'_> {
    pub(crate) fn begin_attempts(&mut self, execution: Execution<'_>) -> Start {
        self.attempt =
            Some(CatalogAttempt { is_own: !self.transaction.is_open(), ..CatalogAttempt::default() });
        Start { output: self.client.mark(), is_described: execution.prepared.is_described() }
    }

    pub(crate) async fn use_current_catalog(&mut self) -> Result<()> {
        self.attempt().catalog = Some(self.current_catalog().await?);
        Ok(())
    }

    pub(crate) fn take_run(&mut self) -> Option<Run> {
        self.attempt().run.take()
    }

    /// Returns `done`, the result of a batch, unless the catalog has changed so that a statement would run differently.
    pub(crate) async fn confirm_batch(
        &mut self,
        batch: &[Planned<'_>],
        shard: u16,
        done: Result<String>,
    ) -> Result<String> {
        let Some(mismatch) = self.take_mismatch() else { return done };
        let tag = done.map_err(|error| self.after_failed_run(error))?;

        self.follow(mismatch).await?;
        for planned in batch {
            if !self.would_run_alike(planned.execution, &Run::new(*planned, shard)).await {
                return Err(outdated());
            }
        }
        Ok(tag)
    }

    /// The error for a statement that has run with an old plan.
    pub(crate) fn after_failed_run(&self, error: QueryError) -> QueryError {
        self.context.router.catalogs.forget(&self.context.database);
        // A guard has rejected what the old plan has sent to its shard.
        if error.code() == SqlState::ASSERT_FAILURE { outdated() } else { error }
    }

    /// Decides what attempt `number` must still check.
    pub(crate) fn prepare_attempt(&mut self, execution: Execution<'_>, number: usize) {
        let attempt = self.attempt.get_or_insert_default();
        let had_started = std::mem::take(&mut attempt.has_started);

        if !attempt.is_own {
            // Before the start, only views are checked.
            attempt.has_confirmed_views = true;
            attempt.is_confirmed = had_started;
        } else if number > FREE_ATTEMPTS {
            attempt.is_own = false;
            // Code that commits cannot fail afterwards. It runs on shard 0 with any catalog.
            attempt.is_confirmed = may_commit(execution.statement);
            self.transaction.begin(Kind::Statement);
        }
    }

    /// Whether the statement was refused before its check, without effect, and maybe for a reason that is gone.
    pub(crate) async fn may_be_refused_in_vain(
        &mut self,
        execution: Execution<'_>,
        done: &Result<String>,
    ) -> bool {
        let CatalogAttempt { is_own, has_started, version, .. } = *self.attempt();
        match done {
            Err(error) if is_refusal(error) => !has_started,
            // A guard can object while its shard plans the statement.
            Err(error)
                if error.code() == SqlState::ASSERT_FAILURE && is_own && !may_commit(execution.statement) =>
            {
                self.current_catalog().await.is_ok_and(|current| current.snapshot.version() > version)
            }
            _ => false,
        }
    }

    /// False if the client has got a part of the result.
    pub(crate) async fn undo_attempt(&mut self, execution: Execution<'_>, start: Start) -> bool {
        if !self.client.withdraw(start.output) {
            return false;
        }
        if self.attempt().is_own {
            self.transaction.roll_back(self.client).await;
        }
        execution.prepared.doubt_description(start.is_described);
        self.shard_portals.clear();
        true
    }

    /// Makes the next attempt fit the instance that has reported the mismatch.
    pub(crate) async fn follow(&mut self, mismatch: Mismatch) -> Result<()> {
        match mismatch {
            Mismatch::LateReplica => self.attempt().avoids_replicas = true,
            Mismatch::Newer(version) => self.attempt().catalog = Some(self.catalog_with(version).await?),
        }
        Ok(())
    }

    /// Whether a new plan has the same shard as `run`, and no other effects.
    pub(crate) async fn would_run_alike(&mut self, execution: Execution<'_>, run: &Run) -> bool {
        let Ok((catalog, plan)) = self.choose_plan(execution).await else { return false };
        let Ok(types) = self.parameter_types(execution).await else { return false };

        let shards = match &plan.route {
            Route::FirstShard => vec![0],
            Route::Sharded { keys, .. } => {
                keys.shards(&catalog.schema, Parameters { bind: execution.bind, types: &types })
            }
            Route::AllShards(_) => return false,
            // Its views were locked and checked before, so only a table beside them can have been replaced.
            Route::Views => {
                let is_named = |relation: &&Relation| {
                    execution.statement.scan.relations.iter().any(|(_, name)| *name == relation.name)
                };
                let named = |snapshot: &Snapshot| {
                    snapshot
                        .relations
                        .iter()
                        .filter(is_named)
                        .map(|relation| relation.oid)
                        .collect::<Vec<_>>()
                };
                return named(&run.snapshot) == named(&catalog.snapshot);
            }
        };
        shards == [run.shard] && run.effects | plan.effects == run.effects
    }

    /// The catalog with all DDL that has been confirmed so far, unless a transaction with DDL keeps its snapshot.
    pub(crate) async fn current_catalog(&mut self) -> Result<Arc<Catalog>> {
        if self.context.direct.is_some() || self.transaction.has_definitions() {
            self.update_own_catalog().await?;
            return self.catalog().await;
        }
        self.context.router.catalogs.current(&self.context.database).await
    }

    /// Gives a transaction with DDL the definitions that others have committed since it has read its catalog.
    pub(crate) async fn update_own_catalog(&mut self) -> Result<()> {
        let Some(own) = self.transaction.changeable_catalog().and_then(|own| own.snapshot.version()) else {
            return Ok(());
        };

        let current = guard::visible_version(self.instance(ConnectionKey::primary(0))?).await?;
        if let Some(version) = current.filter(|current| *current > own) {
            Box::pin(self.read_uncommitted_catalog(version)).await?;
        }
        Ok(())
    }

    /// Like [`Self::update_own_catalog`], but without a request if nothing suggests a change.
    pub(crate) async fn follow_commits(&mut self, statement: &Statement) -> Result<()> {
        if self.may_lack_commits(statement) {
            Box::pin(self.update_own_catalog()).await?;
        }
        Ok(())
    }

    /// Whether the transaction has its own catalog, and that lacks a relation of the statement or may be outdated.
    pub(crate) fn may_lack_commits(&self, statement: &Statement) -> bool {
        self.transaction.changeable_catalog().is_some_and(|own| !own.schema.knows(&statement.scan))
            || self.has_heard_of_commits()
    }

    /// Whether the router has learned of DDL that the transaction's own catalog may lack.
    pub(super) fn has_heard_of_commits(&self) -> bool {
        let Some(own) = self.transaction.changeable_catalog() else { return false };
        let shared = self.context.router.catalogs.cached(&self.context.database);
        shared.is_none_or(|shared| shared.snapshot.version() > own.snapshot.version())
    }

    /// The session's catalog with this version, or a later one.
    async fn catalog_with(&mut self, version: u64) -> Result<Arc<Catalog>> {
        match self.transaction.last_catalog() {
            None => self.context.router.catalogs.at_least(&self.context.database, Some(version)).await,
            Some(own) if own.snapshot.version() >= Some(version) => self.catalog().await,
            Some(_) => self.read_uncommitted_catalog(version).await,
        }
    }

    async fn read_uncommitted_catalog(&mut self, version: u64) -> Result<Arc<Catalog>> {
        let settings = self.context.router.shards.settings.borrow().clone();
        let readings = self.transaction.read_definitions().await?;

        let first = &readings[0].whole.snapshot;
        // The snapshot of REPEATABLE READ hides the definitions that others have committed.
        if first.version() < Some(version) {
            return Err(guard::concurrent_change().into());
        }

        let catalog = Catalog::new(first.clone(), guard::in_effect(first, &settings), settings.shards);
        self.transaction.note_definition(catalog, readings);
        self.catalog().await
    }

    /// The rest of the statement needs no check.
    pub(crate) fn trust_catalog(&mut self) {
        if let Some(attempt) = &mut self.attempt {
            attempt.is_confirmed = true;
        }
    }

    /// The catalog that was read for the running statement, after another one had turned out to be too old.
    pub(super) fn catalog_of_attempt(&self) -> Option<Arc<Catalog>> {
        self.attempt.as_ref()?.catalog.clone()
    }

    pub(crate) fn run_on(&self, only_reads: bool) -> RunOn {
        let avoids_replicas = self.attempt.as_ref().is_some_and(|attempt| attempt.avoids_replicas);
        let suits_replicas = only_reads || self.context.observed_replica().is_some();
        if suits_replicas && !avoids_replicas { RunOn::ReplicaAllowed } else { RunOn::Primary }
    }

    fn attempt(&mut self) -> &mut CatalogAttempt {
        self.attempt.get_or_insert_default()
    }

    pub(crate) fn has_mismatch(&mut self) -> bool {
        self.attempt.as_ref().is_some_and(|attempt| attempt.has_late_replica)
            || self.transaction.connections.all().any(|instance| instance.newer_version.is_some())
    }

    pub(crate) fn take_mismatch(&mut self) -> Option<Mismatch> {
        if std::mem::take(&mut self.attempt().has_late_replica) {
            return Some(Mismatch::LateReplica);
        }
        self.transaction
            .connections
            .all()
            .filter_map(|instance| instance.newer_version.take())
            .max()
            .map(Mismatch::Newer)
    }
}

/// Whether a statement with fetched rows may lock its targets against other writers. Its check must come after that: two
/// statements that already held the usual locks would wait for each other.
pub(crate) fn may_lock_targets(planned: Planned<'_>) -> bool {
    let statement = planned.execution.statement;
    statement.scan.changes > usize::from(matches!(statement.node, NodeEnum::InsertStmt(_)))
}

pub(crate) fn outdated() -> QueryError {
    let why = "another transaction has changed the schema while this statement was running";
    SqlError::new(SqlState::T_R_SERIALIZATION_FAILURE, why).hint("Run the transaction again.").into()
}
