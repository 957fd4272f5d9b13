//! Sends a statement's requests to the shards. It knows no strategy, and not what becomes of the result.

pub(crate) mod attempt;
pub(crate) mod consistent_snapshot;
mod describe;
pub(crate) mod prepared;
pub(crate) mod response;
mod temporary;

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use pg_query::NodeEnum;
use postgres_protocol::escape::escape_literal;
use quartet_pgwire::{Bind, SqlState};
use quartet_plan::catalog::{Catalog, Oids};
use quartet_plan::{Effects, Plan, Statement, shared_time};

use self::attempt::CatalogAttempt;
use self::prepared::Prepared;
use self::response::{Describe, Request, Until, relay};
use crate::session::client::Client;
use crate::session::connections::{ConnectionKey, RunOn};
use crate::session::context::Context;
use crate::session::transaction::Transaction;
use crate::session::transaction::participants::Needs;
use crate::shards::connection::{QueryError, Result, ServerConnection, on_each};

/// A sequence writes its advance to the WAL once for many values, maybe in another transaction that never commits. This
/// makes the transaction one that has written on shard 0, so its commit waits until all earlier WAL is safe there.
pub(crate) const WRITE_WAL: &str = "SELECT pg_catalog.pg_logical_emit_message(true, 'quartet', '')";

/// The parts of a session with which a statement sends requests to the shards, and answers the client.
pub(crate) struct Requester<'a> {
    pub(crate) context: &'a Context,
    pub(crate) client: &'a mut Client,
    pub(crate) transaction: &'a mut Transaction,
    /// Names of the temporary relations that the session may have on shard 0.
    pub(crate) temporary: &'a mut BTreeSet<String>,
    /// The portals that the statement leaves open, for a result that is read in parts.
    pub(crate) shard_portals: &'a mut Vec<ShardPortal>,
    /// While a statement runs whose catalog must be checked.
    pub(crate) attempt: Option<CatalogAttempt>,
}

/// One execution of a prepared statement.
#[derive(Clone, Copy)]
pub(crate) struct Execution<'a> {
    pub(crate) prepared: &'a Prepared,
    pub(crate) statement: &'a Statement,
    pub(crate) bind: &'a Bind,
    pub(crate) describe: Describe,
}

impl<'a> Execution<'a> {
    /// For a statement inside of the client's, which gets no description of it.
    pub(crate) fn inner(prepared: &'a Prepared, statement: &'a Statement, bind: &'a Bind) -> Self {
        Self { prepared, statement, bind, describe: Describe::Nothing }
    }

    /// The client already has the description of a statement without a result.
    pub(crate) fn of_command(self) -> Self {
        if self.statement.returns_result() { self } else { Self { describe: Describe::Nothing, ..self } }
    }
}

/// An execution with its plan.
#[derive(Clone, Copy)]
pub(crate) struct Planned<'a> {
    pub(crate) execution: Execution<'a>,
    pub(crate) catalog: &'a Catalog,
    pub(crate) plan: &'a Plan,
}

impl Planned<'_> {
    pub(crate) fn needs(self) -> Needs {
        Needs { snapshot: true, time: self.execution.statement.scan.timed || self.catalog.timed }
    }
}

/// A portal of one shard. It is closed after this was dropped.
pub(crate) struct ShardPortal {
    pub(crate) connection: ConnectionKey,
    pub(crate) name: Arc<str>,
    pub(crate) oids: Arc<Oids>,
}

impl Requester<'_> {
    pub(crate) fn instance(&mut self, connection: ConnectionKey) -> std::io::Result<&mut ServerConnection> {
        self.transaction.connections.get(connection)
    }

    pub(crate) fn instances(&mut self, connections: &[ConnectionKey]) -> Vec<&mut ServerConnection> {
        self.transaction.connections.several(connections)
    }

    /// Brings the shard's primary into the transaction, if one is open.
    pub(crate) async fn enter_primary(&mut self, shard: u16, needs: Needs) -> Result<ConnectionKey> {
        Ok(self.transaction.enter(&[shard], RunOn::Primary, needs).await?[0])
    }

    /// Sends a request with the OIDs of the connection's shard, and returns those.
    pub(crate) async fn send(
        &mut self,
        catalog: &Catalog,
        to: ConnectionKey,
        request: Request<'_>,
    ) -> Result<Arc<Oids>> {
        let oids = self.context.oids(catalog, to.shard).await?;
        request.send(self.instance(to)?, &oids).await?;
        Ok(oids)
    }

    /// Forwards rows whose columns the client already knows, and returns the command tag.
    pub(crate) async fn relay_rows(&mut self, from: ConnectionKey, oids: &Oids) -> Result<String> {
        let instance = self.transaction.connections.get(from)?;
        relay(Until::EndOfResponse, self.client, instance, oids, None, Describe::Nothing).await
    }

    pub(crate) fn queue_on_each(&mut self, connections: &[ConnectionKey], sql: &str) -> std::io::Result<()> {
        self.instances(connections).into_iter().try_for_each(|instance| instance.queue(sql))
    }

    pub(crate) fn before_code(&mut self, connections: &[ConnectionKey], planned: Planned<'_>) {
        let Planned { execution, catalog, plan } = planned;
        self.transaction.before_code(connections, execution.statement, execution.bind, catalog, plan.effects);
    }

    /// `quartet.activity` shows who has filled the pool, and a cancel frees a place. So both must work when it is full.
    pub(crate) fn allow_reserve_for(&mut self, statement: &Statement) {
        let helps_with_full_pool =
            statement.scan.functions.contains("quartet.activity") || statement.only_cancels();
        if helps_with_full_pool && !self.transaction.is_open() {
            self.transaction.connections.allow_reserve();
        }
    }

    /// Returns to a savepoint of the router, after an error that [`may_be_avoidable`].
    pub(crate) async fn roll_back_to(
        &mut self,
        savepoint: &str,
        connections: &[ConnectionKey],
    ) -> Result<()> {
        let mut instances = self.instances(connections);
        for instance in &mut instances {
            match instance.skip_responses().await {
                Err(error) if !may_be_avoidable(&error) => return Err(error),
                _ => {}
            }
        }
        on_each(&mut instances, &format!("ROLLBACK TO {savepoint}")).await
    }

    /// Before a statement that may use a sequence, on shard 0 and inside a transaction.
    pub(crate) fn secure_sequences(&mut self, effects: Effects, first: ConnectionKey) -> Result<()> {
        if effects.has_any(Effects::SEQUENCE) {
            self.instance(first)?.queue(WRITE_WAL)?;
        }
        Ok(())
    }

    /// A function that makes SQL for a shard read the same time on all shards.
    pub(crate) fn with_shared_time(&self, statement: &Statement) -> impl Fn(String) -> String + use<> {
        let is_alone = self.transaction.is_single_statement();
        let sent =
            escape_literal(&if is_alone { "-infinity".into() } else { jiff::Timestamp::now().to_string() });
        let timed = statement.scan.timed;
        move |sql| timed.then(|| shared_time(&sql, Some(&sent))).flatten().unwrap_or(sql)
    }
}

/// Whether a binary value cannot be read without a description of the statement.
pub(crate) fn lacks_types(Execution { prepared, bind, .. }: Execution<'_>) -> bool {
    let types = LazyCell::new(|| prepared.types());
    (0..bind.values.len()).any(|at| bind.is_binary(at) && types.get(at).is_none_or(|oid| *oid == 0))
}

/// Whether the statement can end transactions, if it runs outside of a transaction block.
pub(crate) fn may_commit(statement: &Statement) -> bool {
    matches!(statement.node, NodeEnum::DoStmt(_) | NodeEnum::CallStmt(_))
}

/// Whether another way to fetch the rows might not get this error.
pub(crate) fn may_be_avoidable(error: &QueryError) -> bool {
    match error {
        // All classes but those of connections, rollbacks, resources, locks, cancellations and the system.
        QueryError::Postgres(_) => !is_in_class(error, &["08", "40", "5"]),
        QueryError::Router(error) => error.code == SqlState::FEATURE_NOT_SUPPORTED,
        QueryError::ConnectionLost(_) | QueryError::Client(_) => false,
    }
}

pub(crate) fn is_in_class(error: &QueryError, classes: &[&str]) -> bool {
    classes.iter().any(|class| error.code().code().starts_with(class))
}
