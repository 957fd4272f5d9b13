//! Finds out which table a name means if several schemas have it, so that its fetch can be filtered like any other.

use quartet_plan::Schema;

use crate::session::connections::ConnectionKey;
use crate::session::execute::request::{Planned, Requester};
use crate::shards::connection::Result;

/// The schema for a statement with such names. They are unsharded, so `first` must be shard 0.
pub(super) async fn resolve_ambiguous_tables(
    requester: &mut Requester<'_>,
    planned: Planned<'_>,
    first: ConnectionKey,
) -> Result<Option<Schema>> {
    let Planned { execution, catalog, .. } = planned;
    let names = Vec::from_iter(catalog.schema.namesakes(&execution.statement.scan));
    if names.is_empty() || first.shard != 0 {
        return Ok(None);
    }

    let mut found = Vec::new();
    let oids = requester.relation_oids(&names, first).await?;
    for ((schema, name), oid) in names.into_iter().zip(oids) {
        if let Some(relation) = oid.and_then(|oid| catalog.snapshot.relation(oid))
            && relation.name == *name
        {
            found.push((&schema[..], relation));
        }
    }

    let tables: Vec<_> = found.iter().map(|(_, relation)| *relation).collect();
    requester.confirm_columns(catalog, &tables, &[first]).await?;
    Ok(Some(catalog.schema_with(execution.statement, &found)))
}
