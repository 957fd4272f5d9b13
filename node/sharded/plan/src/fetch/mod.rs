//! The plan for any statement that needs rows of several shards in one place.
//!
//! Each shard returns the needed rows of all tables, and the results of the subqueries that it can compute, with one
//! query, so that they come from one snapshot. The statement then runs with these rows in their places. They are in
//! PostgreSQL's binary format, so their values, types and collations do not depend on any setting.

mod decorrelate;
mod index;
mod mentions;
mod pushdown;
mod subqueries;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use pg_query::{Node, NodeEnum};
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::{SqlError, Type};

use super::expression::{is_system_column, multi_shard_error};
use super::schema::{Location, Schema};
use super::shape::Shape;
use super::statement::{Statement, read_one};
use crate::moved::{Carrier, Stored, weighted};
use crate::shape::Column;
use mentions::{Mention, Mentions};
use pushdown::Findings;

/// GROUP BY cannot compare them.
const WITHOUT_EQUALITY: [Type; 5] = [Type::JSON, Type::JSON_ARRAY, Type::XML, Type::POINT, Type::POLYGON];

/// Planning begins again after each subquery that has become a join.
const JOINS_MAX: usize = 16;

#[derive(Debug, Default)]
pub struct Fetch {
    /// The plan is valid only if there are none. Add these queries to [`Site::described`], and plan again.
    pub undescribed: Vec<String>,
    pub sources: Vec<Source>,
    /// The statement with one more parameter for each carrier.
    pub sql: String,
    /// Quoted names of the tables that it updates or deletes from.
    pub changed: Vec<String>,
}

/// The rows for one mention of a table, or for a subquery.
#[derive(Debug)]
pub struct Source {
    /// False if the first of the statement's shards has all rows.
    pub is_sharded: bool,
    pub carriers: Vec<Carrier>,
    /// An item for each column of the table, NULL if it is not needed.
    values: Vec<String>,
    /// From FROM to the end of the query.
    rest: String,
}

/// Where and how the statement will run.
#[derive(Clone, Copy)]
pub struct Site<'a> {
    /// The number of the statement's own parameters.
    pub parameters: usize,
    /// It runs on shard 0 with the snapshot of the fetched rows, so it can read the tables there itself.
    pub sees_first_shard: bool,
    /// Names of the session's temporary relations.
    pub temporary: &'a BTreeSet<String>,
    /// The columns of queries, as PostgreSQL describes them.
    pub described: &'a HashMap<String, Vec<crate::Column>>,
    /// The array type in which values of a type can move.
    pub array_of: &'a (dyn Fn(u32) -> Option<u32> + Sync),
    /// For each source, once the rows have been fetched.
    pub stored: &'a [Stored],
}

impl Fetch {
    pub fn new(schema: &Schema, text: &str, site: Site<'_>) -> Result<Self, SqlError> {
        let (mut text, mut joins) = (text.to_owned(), 0);
        loop {
            let (statement, mut fetch) = (read_one(&text)?, Self::default());
            let mut mentions = statement.depth.with_stack(|| Mentions::of(&text, &statement));
            match statement.depth.with_stack(|| fetch.add_subqueries(schema, &statement, &mut mentions, site))
            {
                Some(better) if joins < JOINS_MAX => (text, joins) = (better, joins + 1),
                _ => {
                    return statement
                        .depth
                        .with_stack(|| fetch.add_tables(schema, &statement, mentions, site));
                }
            }
        }
    }

    /// The number of its first parameter, and where its rows are.
    fn next_source(&self, site: Site<'_>) -> (usize, Stored) {
        let used: usize = self.sources.iter().map(|source| source.carriers.len()).sum();
        (site.parameters + used + 1, site.stored.get(self.sources.len()).copied().unwrap_or_default())
    }

    fn add_tables(
        mut self,
        schema: &Schema,
        statement: &Statement,
        mut mentions: Mentions<'_>,
        site: Site<'_>,
    ) -> Result<Self, SqlError> {
        let findings = pushdown::findings(schema, statement);
        let (locks, indexes) = (statement.scan.locks, index::indexes(schema, statement));
        if locks && !locks_while_fetching(&statement.node, &mentions, &findings) {
            return Err(multi_shard_error("FOR UPDATE or FOR SHARE in this kind of query"));
        }
        for table in mentions.tables.clone() {
            let is_sharded = match schema.location(&table.schema, &table.name) {
                Location::Sharded(_) => true,

                Location::Catalog => continue,
                _ if site.sees_first_shard || site.temporary.contains(&table.name) => continue,
                Location::Reference | Location::FirstShard => false,
            };
            let (found, shape) = (findings.get(&table.position), schema.shapes.get(&table.name));
            let (parameter, stored) = self.next_source(site);
            let by_key =
                indexes.get(&table.position).and_then(|index| index.table(shape?, parameter, stored));
            let path = shape.map_or(&table.path, |shape| &shape.path);
            let rows = by_key.unwrap_or_else(|| stored.table(path, parameter));
            let values = replace(&mut mentions, &table, shape, found, &rows, locks)?;
            let carriers = vec![Carrier::Rows(path.clone())];
            self.sources.push(Source { is_sharded, carriers, values, rest: rest(&table, found) });
        }
        if self.next_source(site).0 > usize::from(u16::MAX) {
            return Err(multi_shard_error("this number of parameters"));
        }
        Ok(Self { changed: std::mem::take(&mut mentions.changed), sql: mentions.edited(), ..self })
    }

    /// The query for a shard. Each of its rows has the index of a source, and one row of that. `None` if it has none.
    pub fn query(&self, is_first: bool) -> Option<String> {
        let own = self.sources.iter().enumerate().filter(|(_, source)| source.is_sharded || is_first);
        let query = |(at, Source { values, rest, .. }): (usize, &Source)| {
            format!("(SELECT {at}, pg_catalog.record_send(ROW({})) {rest})", values.join(", "))
        };
        let query = own.map(query).collect::<Vec<_>>().join(" UNION ALL ");
        (!query.is_empty()).then(|| format!("SELECT {}", weighted(&query)))
    }
}

impl Source {
    /// For EXPLAIN.
    pub fn shown(&self) -> String {
        let needed = self.values.iter().filter(|value| !value.starts_with("CAST(NULL"));
        format!("SELECT {} {}", needed.cloned().collect::<Vec<_>>().join(", "), self.rest)
    }
}

/// Replaces views with their queries, which are given by the views' names.
pub fn inline(text: &str, queries: &BTreeMap<String, String>) -> Result<String, SqlError> {
    let statement = read_one(text)?;
    let mut mentions = statement.depth.with_stack(|| Mentions::of(text, &statement));
    for table in mentions.tables.clone() {
        if let Some(query) = queries.get(&table.name) {
            mentions.replace(&table, &format!("({query})"))?;
        }
    }
    Ok(mentions.edited())
}

/// Only a query on one table is certain to need exactly the rows that are fetched.
fn locks_while_fetching(
    statement: &NodeEnum,
    mentions: &Mentions<'_>,
    findings: &HashMap<i32, Findings>,
) -> bool {
    let (NodeEnum::SelectStmt(select), [table]) = (statement, &mentions.tables[..]) else { return false };
    let is_own =
        |item: &Node| matches!(&item.node, Some(NodeEnum::RangeVar(it)) if it.location == table.position);
    !select.locking_clause.is_empty()
        && select.from_clause.iter().any(is_own)
        && findings.get(&table.position).is_some_and(|found| !found.first_rows.is_empty())
}

/// Makes the statement read the table's rows from the item `rows`. Returns the values to fetch.
fn replace(
    mentions: &mut Mentions<'_>,
    table: &Mention,
    shape: Option<&Shape>,
    found: Option<&Findings>,
    rows: &str,
    locks: bool,
) -> Result<Vec<String>, SqlError> {
    let alias = escape_identifier(table.alias());
    let qualified = |column: &Column| format!("{alias}.{}", escape_identifier(&column.name));
    let named = names(mentions, table)?;
    let Some((shape, found)) = shape.zip(found) else {
        mentions.replace(table, rows)?;
        return Ok(vec![format!("{alias}.*")]);
    };
    // Any other name after the alias is the whole row, or a function of it.
    let is_whole = found.star
        || named
            .iter()
            .any(|(name, is_own)| shape.column(name).is_none() && (*is_own || name == table.alias()));
    let is_needed = |column: &Column| is_whole || named.iter().any(|(name, _)| *name == column.name);
    let needed = || shape.columns.iter().filter(|column| is_needed(column));
    if let Some(position) = found.grouped_at {
        // PostgreSQL knows only of a real table that these columns depend on the primary key.
        let comparable = needed().filter(|it| WITHOUT_EQUALITY.iter().all(|kind| kind.oid() != it.oid));
        mentions.insert(position, comparable.map(|column| qualified(column) + ", ").collect());
    }
    // FOR UPDATE OF can name a subquery, but no function.
    if is_whole && !locks {
        mentions.replace(table, rows)?;
        return Ok(vec![format!("{alias}.*")]);
    }
    let list = needed().map(|column| escape_identifier(&column.name)).collect::<Vec<_>>().join(", ");
    mentions.replace(table, &format!("(SELECT {list} FROM {})", shape.named(rows)))?;
    // A domain may reject NULL.
    let value = |it: &Column| if is_needed(it) || it.domain { qualified(it) } else { it.cast_sql("NULL") };
    Ok(shape.columns.iter().map(value).collect())
}

/// The names that may be columns of the table, each with whether the table's alias qualifies it.
fn names(mentions: &Mentions<'_>, table: &Mention) -> Result<BTreeSet<(String, bool)>, SqlError> {
    let mut names = BTreeSet::new();
    for (words, _) in &mentions.columns {
        let (name, is_own) = match &words[..] {
            [name] => (name, false),
            [.., alias, name] if alias == table.alias() => (name, true),
            _ => continue,
        };
        if is_system_column(name) {
            return Err(multi_shard_error(&format!("column {name}")));
        }
        names.insert((name.clone(), is_own));
    }
    Ok(names)
}

fn rest(table: &Mention, found: Option<&Findings>) -> String {
    let only = if table.only { "ONLY " } else { "" };
    let from = format!("FROM {only}{} AS {}", table.path, escape_identifier(table.alias()));
    match found {
        None => from,
        Some(found) if found.conditions.is_empty() => from + &found.first_rows,
        Some(found) => format!("{from} WHERE ({}){}", found.conditions.join(") AND ("), found.first_rows),
    }
}
