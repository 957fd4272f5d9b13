//! The plan for any statement that needs rows of several shards in one place.
//!
//! Each shard returns the needed rows of all tables with one query, so that they come from one snapshot. The statement
//! then runs with an array parameter in the place of each table. The rows are in PostgreSQL's binary format of the
//! table's row type, so their values, types and collations do not depend on any setting.

mod mentions;
mod pushdown;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use mentions::{Mention, Mentions};
use pg_query::{Node, NodeEnum};
use postgres_protocol::escape::escape_identifier;
use pushdown::Findings;
use quartet_pgwire::{SqlError, Type};

use super::expression::{is_system_column, multi_shard_error};
use super::schema::{Location, Schema};
use super::shape::Shape;
use super::statement::{Statement, read_one};
use crate::shape::Column;

/// GROUP BY cannot compare them.
const WITHOUT_EQUALITY: [Type; 5] = [Type::JSON, Type::JSON_ARRAY, Type::XML, Type::POINT, Type::POLYGON];

#[derive(Debug)]
pub struct Fetch {
    pub sources: Vec<Source>,
    /// The statement with one more parameter for each source.
    pub sql: String,
    /// Quoted names of the tables that it updates or deletes from.
    pub changed: Vec<String>,
}

/// The rows for one mention of a table.
#[derive(Debug)]
pub struct Source {
    /// False if the first of the statement's shards has all rows.
    pub is_sharded: bool,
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
}

impl Fetch {
    pub fn new(schema: &Schema, text: &str, site: Site<'_>) -> Result<Self, SqlError> {
        let statement = read_one(text)?;
        statement.depth.with_stack(|| Self::of(schema, text, &statement, site))
    }

    fn of(schema: &Schema, text: &str, statement: &Statement, site: Site<'_>) -> Result<Self, SqlError> {
        let (mut mentions, mut sources) = (Mentions::of(text, statement), Vec::new());
        let findings = pushdown::findings(schema, statement);
        let locks = statement.scan.locks;
        if locks && !locks_while_fetching(&statement.node, &mentions, &findings) {
            return Err(multi_shard_error("FOR UPDATE or FOR SHARE in this kind of query"));
        }
        for table in mentions.tables.clone() {
            let is_sharded = match schema.location(&table.schema, &table.name) {
                Location::Sharded(_) => true,
                _ if schema.is_view(&table.schema, &table.name) => true,
                Location::Catalog => continue,
                _ if site.sees_first_shard || site.temporary.contains(&table.name) => continue,
                Location::Reference | Location::FirstShard => false,
            };
            let parameter = site.parameters + sources.len() + 1;
            if parameter > usize::from(u16::MAX) {
                return Err(multi_shard_error("this number of parameters"));
            }
            let found = findings.get(&table.position);
            let values =
                replace(&mut mentions, &table, schema.shapes.get(&table.name), found, parameter, locks)?;
            sources.push(Source { is_sharded, values, rest: rest(&table, found) });
        }
        Ok(Self { sources, changed: std::mem::take(&mut mentions.changed), sql: mentions.edited() })
    }

    /// The query for a shard. Each of its rows has the index of a source, and one row of that. `None` if it has none.
    pub fn query(&self, is_first: bool) -> Option<String> {
        let own = self.sources.iter().enumerate().filter(|(_, source)| source.is_sharded || is_first);
        let query = |(at, Source { values, rest, .. }): (usize, &Source)| {
            format!("(SELECT {at}, pg_catalog.record_send(ROW({})) {rest})", values.join(", "))
        };
        Some(own.map(query).collect::<Vec<_>>().join(" UNION ALL ")).filter(|query| !query.is_empty())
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

/// Makes the statement read the table's rows from a parameter. Returns the values to fetch.
fn replace(
    mentions: &mut Mentions<'_>,
    table: &Mention,
    shape: Option<&Shape>,
    found: Option<&Findings>,
    parameter: usize,
    locks: bool,
) -> Result<Vec<String>, SqlError> {
    let alias = escape_identifier(table.alias());
    let qualified = |column: &Column| format!("{alias}.{}", escape_identifier(&column.name));
    let named = names(mentions, table)?;
    let Some((shape, found)) = shape.zip(found) else {
        let path = shape.map_or(&table.path, |shape| &shape.path);
        mentions.replace(table, &format!("pg_catalog.unnest(${parameter}::{path}[])"))?;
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
        mentions.replace(table, &format!("pg_catalog.unnest(${parameter}::{}[])", shape.path))?;
        return Ok(vec![format!("{alias}.*")]);
    }
    let list = needed().map(|column| escape_identifier(&column.name)).collect::<Vec<_>>().join(", ");
    mentions.replace(table, &format!("(SELECT {list} FROM {})", shape.rows_in(parameter)))?;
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
