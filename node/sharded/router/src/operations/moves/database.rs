//! One database on both sides of a move, and where the rows of each table come from and go.

use std::collections::{BTreeSet, HashMap};

use postgres_protocol::escape::escape_identifier;
use quartet_client::database::INTERNAL_USER;
use quartet_plan::catalog::snapshot::Relation;
use quartet_plan::{Placement, Sharding};

use super::run::{Run, Stop};
use super::{extensions, roles, unlogged};
use crate::schema::catalogs::DATABASES;
use crate::schema::guard;
use crate::shards::connection::{QueryError, ServerConnection};

/// The OIDs of `bigint`, `smallint` and `integer`.
const INTEGERS: [u32; 3] = [20, 21, 23];

pub(super) struct Database {
    pub(super) name: String,
    /// The primaries, in the order of their shards.
    pub(super) old: Vec<ServerConnection>,
    pub(super) new: Vec<ServerConnection>,
    /// The tables that logical replication copies, and the others.
    pub(super) tables: Vec<Table>,
    pub(super) unlogged: Vec<Table>,
    /// The owners of `tables`, in the order of their streams. There is at least one.
    pub(super) owners: Vec<String>,
}

/// A table that has rows of its own, such as a partition.
pub(super) struct Table {
    pub(super) path: String,
    /// The name of its owner.
    pub(super) owner: String,
    /// The quoted name and the type of each column.
    columns: Vec<(String, u32)>,
    /// The quoted names of the columns that are not generated.
    pub(super) stored: Vec<String>,
    was_sharded: bool,
    pub(super) was_distributed: bool,
    /// The table's placement on the new shards.
    pub(super) placement: Option<Placement>,
}

impl Table {
    pub(super) fn new(old: &Relation, owner: &str, placement: Option<Placement>) -> Self {
        let was_sharded = old.placement().is_some_and(|placement| placement.sharding.is_some());
        Self {
            path: old.path.clone(),
            owner: owner.to_owned(),
            columns: old.columns.iter().map(|column| (escape_identifier(&column.name), column.oid)).collect(),
            stored: old
                .columns
                .iter()
                .filter(|column| !column.generated)
                .map(|column| escape_identifier(&column.name))
                .collect(),
            was_sharded,
            was_distributed: old.placement().is_some(),
            placement,
        }
    }

    /// A query for the number of rows, and the sum of their hashes.
    pub(super) fn digest(&self) -> String {
        format!("SELECT count(*), coalesce(sum({}), 0) FROM ONLY {}", self.row_hash(|text| text), self.path)
    }

    /// The hash of a row. `convert`: an expression around the text of each value.
    pub(super) fn row_hash(&self, convert: impl Fn(String) -> String) -> String {
        // The text of a whole row takes several times as long. A type's own hash ignores differences such as 1.0 and 1.00.
        let hash = |(at, (name, oid)): (usize, &(String, u32))| {
            if INTEGERS.contains(oid) {
                return format!("coalesce(hashint4extended({at}, {name}), 0)");
            }
            let text = convert(format!("concat({name})"));
            format!("hashtextextended({text} COLLATE \"C\", 2 * {at} + num_nulls({name}))")
        };
        let hashes: Vec<_> = self.columns.iter().enumerate().map(hash).collect();
        // Parentheses limit the depth of the expression.
        let groups: Vec<_> = hashes.chunks(40).map(|group| group.join(" # ")).collect();
        let row = if groups.is_empty() { "0".into() } else { groups.join(") # (") };
        format!("hashint4extended(0, ({row}))")
    }

    pub(super) fn comes_from(&self, old: &ServerConnection) -> bool {
        self.was_sharded || old.target.shard == 0
    }

    /// How its rows are spread over the new shards. None if they are not.
    pub(super) fn rule(&self) -> Option<&Sharding> {
        self.placement.as_ref()?.sharding.as_ref()
    }

    pub(super) fn is_sharded(&self) -> bool {
        self.sharding_column().is_some()
    }

    /// The name of the column that decides about a row's new shard.
    pub(super) fn sharding_column(&self) -> Option<&str> {
        Some(&self.rule()?.column)
    }

    /// The `WHERE` clause for a new shard's rows, if one is needed. None if the shard gets no rows.
    pub(super) fn filter(&self, shard: u16) -> Option<String> {
        let Some(rule) = self.rule() else {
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
pub(super) async fn names(server: &mut ServerConnection) -> Result<Vec<String>, QueryError> {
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
            databases.push(self.database(name).await?);
        }
        Ok(databases)
    }

    async fn database(&self, name: String) -> Result<Database, Stop> {
        let mut old = self.connect_all(&self.old, &name).await?;
        let mut new = self.connect_all(&self.new, &name).await?;

        let before = guard::snapshot(&mut old[0]).await?;
        let after = guard::snapshot(&mut new[0]).await?;
        let mut placements: HashMap<_, _> =
            after.relations.iter().map(|relation| (&relation.path, relation.placement())).collect();
        let owner_by_oid = roles::owners(&mut old[0]).await?;
        let unlogged_paths = old[0].query(unlogged::TABLES).await?.concat();
        let of_extensions = old[0].query(extensions::MEMBERS).await?.concat();

        let mut tables = Vec::new();
        let mut unlogged = Vec::new();
        let with_rows = before.relations.iter().filter(|relation| relation.table && !relation.partitioned);
        for relation in with_rows.filter(|relation| !of_extensions.contains(&relation.oid.to_string())) {
            let unknown = || Stop::error(format!("Table {} has changed.", relation.path));
            let owner = owner_by_oid.get(&relation.oid).ok_or_else(unknown)?;
            let table = Table::new(relation, owner, placements.remove(&relation.path).flatten());
            if unlogged_paths.contains(&table.path) {
                unlogged.push(table);
            } else {
                tables.push(table);
            }
        }

        // The marks need a stream, also if there is no table.
        let mut owners: Vec<_> = owners_of(&tables).into_iter().map(str::to_owned).collect();
        if owners.is_empty() {
            owners.push(INTERNAL_USER.into());
        }
        Ok(Database { name, old, new, tables, unlogged, owners })
    }
}

pub(super) fn owners_of(tables: &[Table]) -> BTreeSet<&str> {
    tables.iter().map(|table| table.owner.as_str()).collect()
}
