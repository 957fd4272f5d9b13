//! Decides whether a replica can run a plan. It may be an hour behind on purpose, or ahead of the router's catalog.
//!
//! | the replica's catalog is | then |
//! |---|---|
//! | newer | the statement is planned again, as for a primary |
//! | older, and each name means the same table | it answers the client's own text as of its own time. For any other plan, the tables must also have the same columns |
//! | older otherwise | the primary is read: the name may have stood for rows of other shards |

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_pgwire::{Reader, SqlError};
use quartet_plan::Strategy;
use quartet_plan::catalog::Catalog;
use quartet_plan::catalog::snapshot::Relation;

use super::outdated;
use crate::session::connections::ConnectionKey;
use crate::session::execute::request::prepared::Description;
use crate::session::execute::request::{Planned, Requester};
use crate::shards::connection::{QueryError, Result};
use crate::shards::topology::Role;

impl Requester<'_> {
    /// Like [`Self::confirm_catalog`], for the replicas among the connections of a query.
    pub(crate) async fn confirm_replicas(
        &mut self,
        planned: Planned<'_>,
        strategy: &Strategy,
        connections: &[ConnectionKey],
    ) -> Result<()> {
        if self.attempt.is_none() || !self.transaction.uses_replica() {
            return Ok(());
        }

        // Each is at its own time, so none speaks for the others.
        let replicas: Vec<ConnectionKey> =
            connections.iter().copied().filter(|it| it.role == Role::Replica).collect();
        for replica in &replicas {
            self.confirm_names(planned, *replica).await?;
            self.queue_check(planned, *replica).await?;
        }
        let mut checks = Vec::new();
        for instance in self.instances(&replicas) {
            checks.push(instance.skip_responses());
        }
        futures::future::join_all(checks).await.into_iter().collect::<Result<(), _>>()?;
        self.stop_if_outdated()?;

        let (catalog, named) = (planned.catalog, &planned.execution.statement.scan.relations);
        if matches!(strategy, Strategy::Rows) && named.len() == 1 {
            return Ok(());
        }
        let is_named = |it: &&Relation| {
            named.iter().any(|(_, name)| *name == it.name) && catalog.schema.shapes.contains_key(&it.name)
        };
        let tables: Vec<&Relation> = catalog.snapshot.relations.iter().filter(is_named).collect();
        self.confirm_columns(catalog, &tables, &replicas).await
    }

    /// Fails if the replica lacks DDL, unless all names of the statement mean tables that the catalog has under them.
    pub(crate) async fn confirm_names(&mut self, planned: Planned<'_>, replica: ConnectionKey) -> Result<()> {
        let catalog = planned.catalog;
        let names = Vec::from_iter(&planned.execution.statement.scan.relations);
        if self.attempt.is_none() || names.is_empty() || self.has_replayed(replica, catalog).await? {
            return Ok(());
        }

        let oids = self.context.oids(catalog, replica.shard).await?;
        let found = self.relation_oids(&names, replica).await?;
        let is_same_table = |((_, name), own): (&(String, String), Option<u32>)| {
            let oid = own.map(|own| oids.to_client(own)).filter(|oid| Some(oids.to_shard(*oid)) == own);
            let relation = oid.and_then(|oid| catalog.snapshot.relation(oid));
            relation.is_some_and(|relation| relation.name == *name && !relation.view)
        };
        if names.into_iter().zip(found).all(is_same_table) { Ok(()) } else { Err(self.late_replica()) }
    }

    /// Fails if one of the replicas among the connections has other columns in these tables.
    pub(crate) async fn confirm_columns(
        &mut self,
        catalog: &Catalog,
        tables: &[&Relation],
        connections: &[ConnectionKey],
    ) -> Result<()> {
        let items: Vec<String> =
            tables.iter().enumerate().map(|(at, table)| format!("{} AS t{at}", table.path)).collect();
        let sql = format!("SELECT * FROM {}", items.join(", "));

        for replica in connections.iter().filter(|it| it.role == Role::Replica && !tables.is_empty()) {
            let is_current = match self.ask_at(*replica, &sql, &[], catalog).await {
                Ok(description) => has_columns_of(&description, tables)?,
                Err(QueryError::Postgres(_)) if self.context.handle.interrupts.reason().is_none() => false,
                Err(error) => return Err(error),
            };
            if !is_current {
                return Err(self.late_replica());
            }
        }
        Ok(())
    }

    /// Whether the replica has all DDL of the catalog. It is asked only until it has.
    pub(crate) async fn has_replayed(&mut self, replica: ConnectionKey, catalog: &Catalog) -> Result<bool> {
        let needed = catalog.snapshot.version();
        let instance = self.transaction.connections.get(replica)?;
        if instance.replayed_version < needed {
            instance.replayed_version =
                instance.value("SELECT quartet.catalog_version()").await?.parse().ok();
        }
        Ok(instance.replayed_version >= needed)
    }

    /// The error leads to an attempt on the primaries.
    fn late_replica(&mut self) -> QueryError {
        self.attempt().has_late_replica = true;
        outdated()
    }

    /// What the session's search path finds on this connection for each schema and name. It takes no lock.
    pub(crate) async fn relation_oids(
        &mut self,
        names: &[&(String, String)],
        connection: ConnectionKey,
    ) -> Result<Vec<Option<u32>>> {
        let mut list = Vec::new();
        for (schema, name) in names {
            let name = escape_identifier(name);
            let path = if schema.is_empty() { name } else { format!("{}.{name}", escape_identifier(schema)) };
            list.push(format!("(pg_catalog.to_regclass({})::pg_catalog.oid)", escape_literal(&path)));
        }

        let instance = self.transaction.connections.get(connection)?;
        let oids = instance.query(&format!("VALUES {}", list.join(", "))).await?.concat();
        Ok(oids.iter().map(|oid| oid.parse().ok()).collect())
    }
}

/// Whether the result has the columns of exactly these tables.
fn has_columns_of(description: &Description, tables: &[&Relation]) -> Result<bool, SqlError> {
    let sources = Reader::new(description.rows.clone().unwrap_or_default()).list(|column| {
        column.text()?;
        let table = column.u32()?;
        column.take(14)?;
        Ok(table)
    })?;

    let expected: Vec<_> =
        tables.iter().flat_map(|table| table.columns.iter().map(|it| (table.oid, it))).collect();
    let mut pairs = expected.iter().zip(sources.iter().zip(&description.columns));
    // A result shows the type that a domain is based on.
    Ok(expected.len() == sources.len()
        && pairs.all(|((table, own), (source, found))| {
            table == source && own.name == found.name && (own.domain || own.oid == found.oid)
        }))
}
