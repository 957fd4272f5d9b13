//! Starts a statement on several shards at the same time, with snapshots that contain the same commits.
//!
//! 1. Parse locks the tables, and the gate is closed.
//! 2. Bind plans the statement, which locks indexes and partitions, and takes the snapshots.
//! 3. The gate is opened.
//!
//! Steps 1 and 2 are tried on all shards at once. If something is locked, the gate is opened again, because it must not wait for
//! DDL. The statement then takes its locks in the order of the shards, as DDL does, and is bound a second time.

use std::sync::Arc;

use futures::future::join_all;
use quartet_plan::catalog::{Catalog, Oids};

use super::response::Request;
use super::{Planned, Requester};
use crate::commit::gate::Gate;
use crate::session::connections::ConnectionKey;
use crate::shards::connection::{Result, end_try};

/// One request for each connection, in the order of the shards.
#[derive(Clone, Copy)]
pub(crate) struct Spread<'a> {
    pub(crate) catalog: &'a Catalog,
    pub(crate) requests: &'a [Request<'a>],
    pub(crate) connections: &'a [ConnectionKey],
    /// The statement, if its catalog must still be checked. The first connection must be a primary.
    pub(crate) unchecked: Option<Planned<'a>>,
}

impl<'a> Spread<'a> {
    pub(crate) fn new(
        catalog: &'a Catalog,
        requests: &'a [Request<'a>],
        connections: &'a [ConnectionKey],
    ) -> Self {
        Self { catalog, requests, connections, unchecked: None }
    }
}

impl<'a> Requester<'a> {
    /// Binds the requests. With `executes`, it also starts them, and the caller reads the responses.
    pub(crate) async fn bind_together(&mut self, spread: Spread<'_>, executes: bool) -> Result<()> {
        let (gate, _) = self.bind_and_close_gate(spread).await?;

        let mut outcome = Ok(());
        for instance in self.instances(spread.connections) {
            if executes && outcome.is_ok() {
                outcome = Request::execute(instance).await;
            }
        }
        gate.open().await.and(outcome)
    }

    /// The caller opens the gate when the statement has its snapshots. A SELECT has them already.
    pub(crate) async fn bind_and_close_gate(
        &mut self,
        spread: Spread<'_>,
    ) -> Result<(Gate<'a>, Vec<Arc<Oids>>)> {
        let context = self.context;
        let oids = self.oids_for(spread).await?;
        let database = &context.database;
        let interrupts = &context.handle.interrupts;
        let needs_gate = !self.transaction.has_snapshot();
        let instances = self.instances(spread.connections);
        let targets: Vec<_> =
            instances.iter().filter(|_| needs_gate).map(|instance| instance.target.clone()).collect();

        if spread.connections.len() > 1 {
            // A try cannot undo an error of the router.
            for (request, oids) in spread.requests.iter().zip(&oids) {
                oids.parameters(request.bind, request.types)?;
            }

            let mut gate = Gate::connect(&context.router.shards, database, &targets, interrupts).await?;
            let (mut outcome, tried) = tokio::join!(self.begin_try(spread, &oids), gate.try_to_close());
            tried?;
            if outcome.is_ok() && !self.is_outdated(spread) {
                gate.close_rest().await?;
                outcome = self.bind_each(spread, &oids).await;
            }

            match self.end_try(spread, outcome).await {
                Ok(true) => return Ok((gate, oids)),
                failed => gate.open().await.and(failed)?,
            };
        }

        self.lock_in_order(spread, &oids, true).await?;
        let gate = Gate::close(&context.router.shards, database, &targets, interrupts).await?;
        if gate.has_shards() {
            for (connection, request) in spread.connections.iter().zip(spread.requests) {
                self.instance(*connection)?.close_portal(request.bind.server_portal())?;
            }
            self.bind_each(spread, &oids).await?;
        }
        Ok((gate, oids))
    }

    /// Only locks the tables.
    pub(crate) async fn parse_together(&mut self, spread: Spread<'_>) -> Result<()> {
        let oids = self.oids_for(spread).await?;
        if spread.connections.len() > 1 {
            let outcome = self.begin_try(spread, &oids).await;
            if self.end_try(spread, outcome).await? {
                return Ok(());
            }
        }
        self.lock_in_order(spread, &oids, false).await
    }

    /// Also makes each connection forget the plans for older catalogs.
    async fn oids_for(&mut self, spread: Spread<'_>) -> Result<Vec<Arc<Oids>>> {
        let mut reads = Vec::new();
        for connection in spread.connections {
            self.instance(*connection)?.forget_old_plans(spread.catalog.snapshot.fingerprint);
            reads.push(self.context.oids(spread.catalog, connection.shard));
        }
        join_all(reads).await.into_iter().collect()
    }

    /// Parses the requests without waiting for a lock. [`Self::end_try`] must follow.
    async fn begin_try(&mut self, spread: Spread<'_>, oids: &[Arc<Oids>]) -> Result<()> {
        for instance in self.instances(spread.connections) {
            instance.begin_try()?;
        }
        if let Some(planned) = spread.unchecked {
            self.queue_check(planned, spread.connections[0]).await?;
        }

        let mut instances = self.instances(spread.connections);
        let mut parses = Vec::new();
        for ((instance, request), oids) in instances.iter_mut().zip(spread.requests).zip(oids) {
            parses.push(request.parse(instance, oids));
        }
        join_all(parses).await.into_iter().collect()
    }

    async fn bind_each(&mut self, spread: Spread<'_>, oids: &[Arc<Oids>]) -> Result<()> {
        let mut instances = self.instances(spread.connections);
        let mut binds = Vec::new();
        for ((instance, request), oids) in instances.iter_mut().zip(spread.requests).zip(oids) {
            binds.push(request.bind(instance, oids));
        }
        join_all(binds).await.into_iter().collect()
    }

    /// False if it holds no new locks, and [`Self::lock_in_order`] must follow.
    async fn end_try(&mut self, spread: Spread<'_>, outcome: Result<()>) -> Result<bool> {
        let has_locks = end_try(&mut self.instances(spread.connections), outcome).await?;
        if has_locks && spread.unchecked.is_some() {
            self.stop_if_outdated()?;
        }
        Ok(has_locks)
    }

    fn is_outdated(&mut self, spread: Spread<'_>) -> bool {
        spread.unchecked.is_some() && self.has_mismatch()
    }

    async fn lock_in_order(&mut self, spread: Spread<'_>, oids: &[Arc<Oids>], binds: bool) -> Result<()> {
        if let Some(planned) = spread.unchecked {
            self.confirm_catalog(planned, spread.connections).await?;
        }
        for ((connection, request), oids) in spread.connections.iter().zip(spread.requests).zip(oids) {
            let instance = self.transaction.connections.get(*connection)?;
            request.parse(instance, oids).await?;
            if binds {
                request.bind(instance, oids).await?;
            }
        }
        Ok(())
    }
}
