//! Lets a shard compare its catalog with that of a plan, at the right moment for each kind of statement.

use std::sync::Arc;

use quartet_plan::Strategy;
use quartet_plan::catalog::Catalog;

use super::{Run, may_lock_targets, outdated};
use crate::session::connections::{ConnectionKey, RunOn};
use crate::session::execute::modify::is_broadcast_with_rows;
use crate::session::execute::{Execution, Executor, Planned};
use crate::session::transaction::Kind;
use crate::shards::connection::{CatalogCheck, QueryError};
use crate::shards::topology::Role;

impl Executor<'_> {
    /// In a transaction: locks the tables of `sql` on shard 0, where DDL begins. Returns a catalog that is right for them.
    pub(in crate::session::execute) async fn lock_and_follow(
        &mut self,
        sql: &str,
    ) -> Result<Arc<Catalog>, QueryError> {
        let catalog = self.catalog().await?;
        let Some(version) = catalog.snapshot.version() else { return Ok(catalog) };

        let home = self.transaction.enter_for_more(&[0], false).await?[0];
        let instance = self.transaction.connections.get(home)?;
        instance.queue_check(sql, Vec::new(), version)?;
        instance.skip_responses().await?;

        let Some(version) = instance.newer_version.take() else { return Ok(catalog) };
        self.catalog_with(version).await
    }

    /// The check for the request of a statement on one shard. `None` if it needs none.
    pub(in crate::session::execute) fn check_in_request(
        &mut self,
        planned: Planned<'_>,
        connection: ConnectionKey,
    ) -> Option<CatalogCheck> {
        let version = self.version_to_check(planned)?;
        let attempt = self.attempt();
        if !attempt.is_own {
            attempt.run = Some(Run::new(planned, connection.shard));
        }
        Some(CatalogCheck { version, stops: attempt.is_own })
    }

    /// Before a statement changes rows on several shards.
    pub(in crate::session::execute) async fn confirm_for_change(
        &mut self,
        planned: Planned<'_>,
        strategy: &Strategy,
        shards: &[u16],
    ) -> Result<(), QueryError> {
        let is_evaluated = matches!(strategy, Strategy::Evaluated)
            || (matches!(strategy, Strategy::Local(_)) && planned.plan.effects.changes_session());
        let fetches = is_evaluated || is_broadcast_with_rows(planned, strategy);
        if fetches && may_lock_targets(planned) {
            return Ok(());
        }

        self.transaction.begin(Kind::Statement);
        let connections = if is_evaluated {
            // Its rows may need no other shard than one where the transaction has locked their table. DDL may be waiting
            // for that lock, and have those of the shards before it.
            let shard = self.transaction.first_shard_with(&planned.execution.statement.scan.targets);
            self.transaction.enter_for_more(&[shard.unwrap_or(0)], false).await?
        } else {
            let mut shards = shards.to_vec();
            shards.sort_unstable();
            shards.dedup();
            self.transaction.enter(&shards, RunOn::Primary, planned.needs()).await?
        };
        self.confirm_catalog(planned, &connections).await
    }

    /// In a transaction, before a statement does anything on these connections.
    pub(in crate::session::execute) async fn confirm_catalog(
        &mut self,
        planned: Planned<'_>,
        connections: &[ConnectionKey],
    ) -> Result<(), QueryError> {
        let is_due = self.version_to_check(planned).is_some();
        let Some(primary) = connections.iter().find(|it| is_due && it.role == Role::Primary) else {
            return Ok(());
        };

        self.queue_check(planned, *primary).await?;
        self.transaction.connections.get(*primary)?.skip_responses().await?;
        self.stop_if_outdated()
    }

    /// Checks the catalog together with the next request, which must change nothing. [`Self::stop_if_outdated`] follows it.
    pub(in crate::session::execute) async fn queue_check(
        &mut self,
        planned: Planned<'_>,
        connection: ConnectionKey,
    ) -> Result<(), QueryError> {
        let Some(version) = self.version_to_check(planned) else { return Ok(()) };
        let Execution { prepared, statement, .. } = planned.execution;

        let oids = self.context.oids(planned.catalog, connection.shard).await?;
        let types = prepared.types().into_iter().map(|oid| oids.to_shard(oid)).collect();
        Ok(self.transaction.connections.get(connection)?.queue_check(&statement.text, types, version)?)
    }

    /// Like [`Self::queue_check`], but locks only a view and its tables, and only for reading.
    pub(in crate::session::execute) fn queue_check_of_view(
        &mut self,
        catalog: &Catalog,
        path: &str,
        connection: ConnectionKey,
    ) -> Result<(), QueryError> {
        let is_due = self.attempt.as_ref().is_some_and(|it| !it.is_confirmed && !it.has_confirmed_views);
        let Some(version) = catalog.snapshot.version().filter(|_| is_due) else { return Ok(()) };
        Ok(self.transaction.connections.get(connection)?.queue_check(
            &format!("SELECT FROM {path}"),
            Vec::new(),
            version,
        )?)
    }

    /// The error leads to another attempt.
    pub(in crate::session::execute) fn stop_if_outdated(&mut self) -> Result<(), QueryError> {
        if self.has_mismatch() { Err(outdated()) } else { Ok(()) }
    }

    /// Also records that the statement is about to reach a shard.
    fn version_to_check(&mut self, planned: Planned<'_>) -> Option<u64> {
        let attempt = self.attempt.as_mut()?;
        attempt.has_started = true;
        attempt.version = planned.catalog.snapshot.version();

        let scan = &planned.execution.statement.scan;
        let names_something = !scan.relations.is_empty() || !scan.functions.is_empty();
        planned.catalog.snapshot.version().filter(|_| names_something && !attempt.is_confirmed)
    }
}
