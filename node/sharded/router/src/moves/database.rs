//! One database on both sides of a move, and where the rows of each table come from and go.

use std::collections::HashMap;

use postgres_protocol::escape::escape_identifier;
use quartet_plan::Placement;
use quartet_plan::catalog::snapshot::Relation;

use super::run::{Run, Stop};
use crate::catalogs::DATABASES;
use crate::guard;
use crate::instance::{Instance, QueryError};

pub(super) struct Database {
    pub(super) name: String,
    /// The primaries, in the order of their shards.
    pub(super) old: Vec<Instance>,
    pub(super) new: Vec<Instance>,
    pub(super) tables: Vec<Table>,
}

/// A table that has rows of its own, such as a partition.
pub(super) struct Table {
    pub(super) path: String,
    /// Returns the number of its rows, and the sum of their hashes.
    pub(super) digest: String,
    was_sharded: bool,
    pub(super) was_distributed: bool,
    /// On the new shards.
    pub(super) placement: Option<Placement>,
}

impl Table {
    pub(super) fn new(old: &Relation, placement: Option<Placement>) -> Self {
        let columns: Vec<_> = old.columns.iter().map(|column| escape_identifier(&column.name)).collect();
        let digest = format!(
            "SELECT count(*), coalesce(sum(hashtextextended(textin(record_out(ROW({}))) COLLATE \"C\", 0)), 0) FROM ONLY {}",
            columns.join(", "),
            old.path
        );
        let was_sharded = old.placement().is_some_and(|it| it.sharding.is_some());
        Self {
            path: old.path.clone(),
            digest,
            was_sharded,
            was_distributed: old.placement().is_some(),
            placement,
        }
    }

    pub(super) fn comes_from(&self, old: &Instance) -> bool {
        self.was_sharded || old.target.shard == 0
    }

    pub(super) fn is_sharded(&self) -> bool {
        self.placement.as_ref().is_some_and(|it| it.sharding.is_some())
    }

    /// Its entry in the publication for a new shard.
    pub(super) fn publication(&self, shard: u16) -> Option<String> {
        let Some(rule) = self.placement.as_ref().and_then(|it| it.sharding.as_ref()) else {
            return (shard == 0 || self.placement.is_some()).then(|| format!("ONLY {}", self.path));
        };
        // A row that the rule has no shard for goes to shard 0, whose guard then stops the move.
        let others: Vec<_> = (1..rule.shards).map(|other| rule.condition(other)).collect();
        let filter =
            if shard == 0 { format!("NOT ({})", others.join(" OR ")) } else { rule.condition(shard) };
        Some(format!("ONLY {} WHERE ({filter})", self.path))
    }
}

/// Those that move.
pub(super) async fn names(server: &mut Instance) -> Result<Vec<String>, QueryError> {
    Ok(server
        .query(&format!("{DATABASES} AND datname <> 'postgres' AND datconnlimit <> -2 ORDER BY 1"))
        .await?
        .concat())
}

impl Run<'_> {
    /// After the schema was copied.
    pub(super) async fn databases(&self) -> Result<Vec<Database>, Stop> {
        let mut databases = Vec::new();
        for name in names(&mut self.connect(&self.new, "postgres", 0).await?).await? {
            let (mut old, mut new) =
                (self.connect_all(&self.old, &name).await?, self.connect_all(&self.new, &name).await?);
            let (before, after) = (guard::snapshot(&mut old[0]).await?, guard::snapshot(&mut new[0]).await?);
            let mut placements: HashMap<_, _> =
                after.relations.iter().map(|it| (&it.path, it.placement())).collect();
            let tables = before.relations.iter().filter(|it| it.table && !it.partitioned);
            let tables = tables.map(|it| Table::new(it, placements.remove(&it.path).flatten())).collect();
            databases.push(Database { name, old, new, tables });
        }
        Ok(databases)
    }
}
