//! Starts a statement on several shards at the same time, with snapshots that contain the same commits.
//!
//! 1. Parse locks the tables, and the gate is closed.
//! 2. Bind takes the snapshots.
//! 3. The gate is opened.
//!
//! Step 1 is tried on all shards at once. If a table is locked, the gate is opened again, because it must not wait for DDL.
//! The statement then takes its locks in the order of the shards, as DDL does.

use std::sync::Arc;

use futures::future::join_all;
use quartet_plan::catalog::{Catalog, Oids};

use super::response::Request;
use super::{Executor, Planned};
use crate::commit::gate::Gate;
use crate::instance::{QueryError, end_try};
use crate::session::connections::Connection;
use crate::session::shared::Shared;

/// One request for each connection, in the order of the shards.
#[derive(Clone, Copy)]
pub(super) struct Spread<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) requests: &'a [Request<'a>],
    pub(super) connections: &'a [Connection],
    /// The statement, if its catalog must still be checked. The first connection must be a primary.
    pub(super) unchecked: Option<Planned<'a>>,
}

impl<'a> Spread<'a> {
    pub(super) fn new(
        catalog: &'a Catalog,
        requests: &'a [Request<'a>],
        connections: &'a [Connection],
    ) -> Self {
        Self { catalog, requests, connections, unchecked: None }
    }
}

impl Executor<'_> {
    /// Binds the requests. With `executes`, it also starts them, and the caller reads the responses.
    pub(super) async fn bind_together(
        &mut self,
        spread: Spread<'_>,
        executes: bool,
    ) -> Result<(), QueryError> {
        let router = self.context.router.clone();
        let (gate, oids) = self.parse_and_close_gate(&router, spread).await?;

        let mut instances = self.transaction.connections.several(spread.connections);
        let mut binds = Vec::new();
        for ((instance, request), oids) in instances.iter_mut().zip(spread.requests).zip(&oids) {
            binds.push(request.bind(instance, oids));
        }
        let mut outcome: Result<(), QueryError> = join_all(binds).await.into_iter().collect();

        for instance in instances {
            if executes && outcome.is_ok() {
                outcome = Request::execute(instance).await;
            }
        }
        gate.open().await.and(outcome)
    }

    /// The caller then takes the snapshots, and opens the gate.
    pub(super) async fn parse_and_close_gate<'a>(
        &mut self,
        router: &'a Shared,
        spread: Spread<'_>,
    ) -> Result<(Gate<'a>, Vec<Arc<Oids>>), QueryError> {
        let (context, oids) = (self.context, self.oids_for(spread).await?);
        let (database, interrupts) = (&context.database, &context.handle.interrupts);
        let needs_gate = !self.transaction.has_snapshot();
        let instances = self.transaction.connections.several(spread.connections);
        let targets: Vec<_> = instances.iter().filter(|_| needs_gate).map(|it| it.target.clone()).collect();

        let mut gate = Gate::connect(&router.shards, database, &targets, interrupts).await?;
        let (parsed, tried) = tokio::join!(self.try_to_parse(spread, &oids), gate.try_to_close());
        tried?;
        if matches!(parsed, Ok(true)) {
            gate.close_rest().await?;
            return Ok((gate, oids));
        }

        gate.open().await?;
        parsed?;
        self.parse_in_order(spread, &oids).await?;
        Ok((Gate::close(&router.shards, database, &targets, interrupts).await?, oids))
    }

    /// Only locks the tables.
    pub(super) async fn parse_together(&mut self, spread: Spread<'_>) -> Result<(), QueryError> {
        let oids = self.oids_for(spread).await?;
        if !self.try_to_parse(spread, &oids).await? {
            self.parse_in_order(spread, &oids).await?;
        }
        Ok(())
    }

    /// Also makes each connection forget the plans for older catalogs.
    async fn oids_for(&mut self, spread: Spread<'_>) -> Result<Vec<Arc<Oids>>, QueryError> {
        let mut reads = Vec::new();
        for connection in spread.connections {
            self.transaction
                .connections
                .get(*connection)?
                .forget_old_plans(spread.catalog.snapshot.fingerprint);
            reads.push(self.context.oids(spread.catalog, connection.shard));
        }
        join_all(reads).await.into_iter().collect()
    }

    /// False if it holds no new locks, and [`Self::parse_in_order`] must follow.
    async fn try_to_parse(&mut self, spread: Spread<'_>, oids: &[Arc<Oids>]) -> Result<bool, QueryError> {
        let [first, _, ..] = *spread.connections else { return Ok(false) };
        for instance in self.transaction.connections.several(spread.connections) {
            instance.begin_try()?;
        }
        if let Some(planned) = spread.unchecked {
            self.queue_check(planned, first).await?;
        }

        let mut instances = self.transaction.connections.several(spread.connections);
        let mut parses = Vec::new();
        for ((instance, request), oids) in instances.iter_mut().zip(spread.requests).zip(oids) {
            parses.push(request.parse(instance, oids));
        }
        let outcome = join_all(parses).await.into_iter().collect();

        let is_parsed = end_try(&mut instances, outcome).await?;
        if is_parsed && spread.unchecked.is_some() {
            self.stop_if_outdated()?;
        }
        Ok(is_parsed)
    }

    async fn parse_in_order(&mut self, spread: Spread<'_>, oids: &[Arc<Oids>]) -> Result<(), QueryError> {
        if let Some(planned) = spread.unchecked {
            self.confirm_catalog(planned, spread.connections).await?;
        }
        for ((connection, request), oids) in spread.connections.iter().zip(spread.requests).zip(oids) {
            request.parse(self.transaction.connections.get(*connection)?, oids).await?;
        }
        Ok(())
    }
}
