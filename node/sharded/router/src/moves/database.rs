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
    /// The tables that logical replication copies, and the others.
    pub(super) tables: Vec<Table>,
    pub(super) unlogged: Vec<Table>,
}

/// A table that has rows of its own, such as a partition.
pub(super) struct Table {
    pub(super) path: String,
    /// The quoted names of all columns, and of those that are not generated.
    columns: String,
    pub(super) stored: Vec<String>,
    was_sharded: bool,
    pub(super) was_distributed: bool,
    /// The table's placement on the new shards.
    pub(super) placement: Option<Placement>,
}

impl Table {
    pub(super) fn new(old: &Relation, placement: Option<Placement>) -> Self {
        let columns: Vec<_> = old.columns.iter().map(|column| escape_identifier(&column.name)).collect();
        let was_sharded = old.placement().is_some_and(|it| it.sharding.is_some());
        Self {
            path: old.path.clone(),
            columns: columns.join(", "),
            stored: old
                .columns
                .iter()
                .filter(|it| !it.generated)
                .map(|it| escape_identifier(&it.name))
                .collect(),
            was_sharded,
            was_distributed: old.placement().is_some(),
            placement,
        }
    }

    /// A query for the number of rows, and the sum of their hashes.
    pub(super) fn digest(&self) -> String {
        self.digest_of(|row| row)
    }

    /// Like [`Self::digest`], with an expression around the text of each row.
    pub(super) fn digest_of(&self, convert: impl Fn(String) -> String) -> String {
        let row = convert(format!("textin(record_out(ROW({})))", self.columns));
        format!(
            "SELECT count(*), coalesce(sum(hashtextextended({row} COLLATE \"C\", 0)), 0) FROM ONLY {}",
            self.path
        )
    }

    pub(super) fn comes_from(&self, old: &Instance) -> bool {
        self.was_sharded || old.target.shard == 0
    }

    pub(super) fn is_sharded(&self) -> bool {
        self.placement.as_ref().is_some_and(|it| it.sharding.is_some())
    }

    /// The `WHERE` clause for a new shard's rows, if one is needed. None if the shard gets no rows.
    pub(super) fn filter(&self, shard: u16) -> Option<String> {
        let Some(rule) = self.placement.as_ref().and_then(|it| it.sharding.as_ref()) else {
            return (shard == 0 || self.placement.is_some()).then(String::new);
        };
        // A row that the rule has no shard for goes to shard 0, whose guard then stops the move.
        let others: Vec<_> = (1..rule.shards).map(|other| rule.condition(other)).collect();
        let filter =
            if shard == 0 { format!("NOT ({})", others.join(" OR ")) } else { rule.condition(shard) };
        Some(format!(" WHERE ({filter})"))
    }
}

/// The names of the databases that move.
pub(super) async fn names(server: &mut Instance) -> Result<Vec<String>, QueryError> {
    Ok(server
        .query(&format!("{DATABASES} AND datname <> 'postgres' AND datconnlimit <> -2 ORDER BY 1"))
        .await?
        .concat())
}

impl Run<'_> {
    /// Connects to all databases on both sides, after the schema was copied.
    pub(super) async fn databases(&self) -> Result<Vec<Database>, Stop> {
        let mut databases = Vec::new();
        for name in names(&mut self.connect(&self.new, "postgres", 0).await?).await? {
            let (mut old, mut new) =
                (self.connect_all(&self.old, &name).await?, self.connect_all(&self.new, &name).await?);
            let (before, after) = (guard::snapshot(&mut old[0]).await?, guard::snapshot(&mut new[0]).await?);
            let mut placements: HashMap<_, _> =
                after.relations.iter().map(|it| (&it.path, it.placement())).collect();
            let unlogged = old[0].query(super::unlogged::TABLES).await?.concat();
            let tables = before.relations.iter().filter(|it| it.table && !it.partitioned);
            let (unlogged, tables) = tables
                .map(|it| Table::new(it, placements.remove(&it.path).flatten()))
                .partition(|it| unlogged.contains(&it.path));
            databases.push(Database { name, old, new, tables, unlogged });
        }
        Ok(databases)
    }
}
