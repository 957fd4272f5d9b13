//! Lets a shard compare its catalog with that of a plan, at the right moment for each kind of statement.

use std::sync::Arc;

use quartet_plan::catalog::Catalog;

use super::{Run, outdated};
use crate::session::connections::ConnectionKey;
use crate::session::execute::request::{Execution, Planned, Requester};
use crate::shards::connection::{CatalogCheck, Result};
use crate::shards::topology::Role;

impl Requester<'_> {
    /// In a transaction: locks the tables of `sql` on shard 0, where DDL begins. Returns a catalog that is right for them.
    pub(crate) async fn lock_and_follow(&mut self, sql: &str) -> Result<Arc<Catalog>> {
        let catalog = self.catalog().await?;
        let Some(version) = catalog.snapshot.version() else { return Ok(catalog) };

        let home = self.transaction.enter_for_more(&[0], false).await?[0];
        let instance = self.transaction.connections.get(home)?;
        instance.queue_check(sql, Vec::new(), CatalogCheck { version, stops: false })?;
        instance.skip_responses().await?;

        let Some(version) = instance.newer_version.take() else { return Ok(catalog) };
        self.catalog_with(version).await
    }

    /// The check for the request of a statement on one shard. `None` if it needs none.
    pub(crate) fn check_in_request(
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

    /// In a transaction, before a statement does anything on these connections.
    pub(crate) async fn confirm_catalog(
        &mut self,
        planned: Planned<'_>,
        connections: &[ConnectionKey],
    ) -> Result<()> {
        let is_due = self.version_to_check(planned).is_some();
        let Some(primary) = connections.iter().find(|it| is_due && it.role == Role::Primary) else {
            return Ok(());
        };

        self.queue_check(planned, *primary).await?;
        self.instance(*primary)?.skip_responses().await?;
        self.stop_if_outdated()
    }

    /// Checks the catalog together with the next request, which must change nothing. [`Self::stop_if_outdated`] follows it.
    pub(crate) async fn queue_check(
        &mut self,
        planned: Planned<'_>,
        connection: ConnectionKey,
    ) -> Result<()> {
        let Some(version) = self.version_to_check(planned) else { return Ok(()) };
        let Execution { prepared, statement, .. } = planned.execution;

        let oids = self.context.oids(planned.catalog, connection.shard).await?;
        let types = prepared.types().into_iter().map(|oid| oids.to_shard(oid)).collect();
        let check = CatalogCheck { version, stops: false };
        Ok(self.instance(connection)?.queue_check(&statement.text, types, check)?)
    }

    /// Like [`Self::queue_check`], but locks only a view and its tables, and only for reading.
    pub(crate) fn queue_check_of_view(
        &mut self,
        catalog: &Catalog,
        path: &str,
        connection: ConnectionKey,
    ) -> Result<()> {
        let is_due = self.attempt.as_ref().is_some_and(|it| !it.is_confirmed && !it.has_confirmed_views);
        let Some(version) = catalog.snapshot.version().filter(|_| is_due) else { return Ok(()) };
        let check = CatalogCheck { version, stops: false };
        Ok(self.instance(connection)?.queue_check(&format!("SELECT FROM {path}"), Vec::new(), check)?)
    }

    /// The error leads to another attempt.
    pub(crate) fn stop_if_outdated(&mut self) -> Result<()> {
        if self.has_mismatch() { Err(outdated()) } else { Ok(()) }
    }

    /// Also records that the statement is about to reach a shard.
    fn version_to_check(&mut self, planned: Planned<'_>) -> Option<u64> {
        let attempt = self.attempt.as_mut()?;
        attempt.has_started = true;
        attempt.version = planned.catalog.snapshot.version();

        let scan = &planned.execution.statement.scan;
        let names_something = !scan.relations.is_empty() || !scan.functions.is_empty();
        attempt.version.filter(|_| names_something && !attempt.is_confirmed)
    }
}
