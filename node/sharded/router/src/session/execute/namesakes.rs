//! Finds out which table a name means if several schemas have it, so that its fetch can be filtered like any other.

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_plan::Schema;

use super::{Executor, Planned};
use crate::session::connections::ConnectionKey;
use crate::shards::connection::QueryError;

impl Executor<'_> {
    /// The schema for a statement with such names. They are unsharded, so `first` must be shard 0.
    pub(super) async fn resolve_namesakes(
        &mut self,
        planned: Planned<'_>,
        first: ConnectionKey,
    ) -> Result<Option<Schema>, QueryError> {
        let Planned { execution, catalog, .. } = planned;
        let names = Vec::from_iter(catalog.schema.namesakes(&execution.statement.scan));
        if names.is_empty() || first.shard != 0 {
            return Ok(None);
        }

        let mut found = Vec::new();
        let oids = self.relation_oids(&names, first).await?;
        for ((schema, name), oid) in names.into_iter().zip(oids) {
            if let Some(relation) = oid.and_then(|oid| catalog.snapshot.relation(oid))
                && relation.name == *name
            {
                found.push((&schema[..], relation));
            }
        }

        let tables: Vec<_> = found.iter().map(|(_, relation)| *relation).collect();
        self.confirm_columns(catalog, &tables, &[first]).await?;
        Ok(Some(catalog.schema_with(execution.statement, &found)))
    }

    /// What the session's search path finds on this connection for each schema and name. It takes no lock.
    pub(super) async fn relation_oids(
        &mut self,
        names: &[&(String, String)],
        connection: ConnectionKey,
    ) -> Result<Vec<Option<u32>>, QueryError> {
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
