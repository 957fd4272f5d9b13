//! Decides which shards run a statement, and how their results are combined. Pure.
//!
//! Only known relations, functions and clauses run on multiple shards, so that no result is wrong.

mod aggregate;
mod body;
mod clock;
mod depth;
mod effects;
mod expression;
mod insert;
mod key;
mod merge;
mod placement;
mod pruning;
mod scan;
mod schema;
mod statement;

use pg_query::protobuf::{RangeVar, SelectStmt};
use pg_query::{Node, NodeEnum};

pub(crate) use body::Body;
pub(crate) use clock::{is_now_input, now_literals, shared_time};
pub(crate) use effects::Effects;
use expression::{check, multi_shard_error};
pub(crate) use insert::Insert;
pub(crate) use key::{Keys, Parameters};
pub(crate) use merge::{Column, Merge};
pub(crate) use placement::{Hash, KeyType, Method, Placement, Sharding};
pub(crate) use scan::is_custom_setting;
pub(crate) use schema::{RelationEffects, Schema, Table};
pub(crate) use statement::{Action, Command, Statement, Step, read, tokens};

use crate::wire::SqlError;
use scan::Scan;
use schema::Location;

#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) route: Route,
    /// It writes nothing, so a replica can run it.
    pub(crate) reads: bool,
    pub(crate) effects: Effects,
}

#[derive(Clone, Debug)]
pub(crate) enum Route {
    /// Shard 0 has all required data.
    FirstShard,
    /// The shards of the keys. If there is more than one, call [`several`] with `colocated`.
    Sharded { keys: Keys, colocated: bool },
    /// A change of a reference table.
    AllShards(Strategy),
}

/// How a statement runs on multiple shards.
#[derive(Clone, Debug)]
pub(crate) enum Strategy {
    /// Returns the rows of one shard after the other.
    Rows,
    Merged(Box<Merge>),
    /// UPDATE or DELETE. The row counts are added.
    Modify,
    /// A change of a reference table: all shards must make the same change.
    Identical,
    /// INSERT that sends each row to its shard.
    Split(Box<Insert>),
}

pub(crate) fn plan(schema: &Schema, statement: &Statement) -> Result<Plan, SqlError> {
    let scan = &statement.scan;
    schema.check(scan)?;
    let locations: Vec<Location> =
        scan.relations.iter().map(|(space, name)| schema.location(space, name)).collect();
    let effects = schema.effects(scan);
    let reads = !scan.writes
        && effects == Effects::default()
        && !locations.contains(&Location::Catalog)
        && scan.functions.iter().all(|it| expression::only_reads(it));
    let route = statement.depth.with_stack(|| route(schema, &statement.node, scan, &locations))?;
    if !matches!(route, Route::FirstShard) {
        check_calls(schema.called(scan))?;
    }
    Ok(Plan { route, reads, effects })
}

/// Rejects functions that are right only on shard 0.
fn check_calls(called: Effects) -> Result<(), SqlError> {
    for (effect, what, hint) in [
        (
            Effects::SEQUENCE,
            "a sequence or a large object",
            "Only shard 0 has them. Call the function in a statement of its own, and use its result as a value.",
        ),
        (Effects::LOCK, "an advisory lock", "Take the lock in a statement of its own."),
        (
            Effects::DYNAMIC,
            "a function that builds statements",
            "Call the function in a statement of its own.",
        ),
    ] {
        if called.has_any(effect) {
            let why = format!("{what} cannot be used in a statement on a sharded or reference table");
            return Err(SqlError::unsupported(why, hint));
        }
    }
    Ok(())
}

fn route(
    schema: &Schema,
    statement: &NodeEnum,
    scan: &Scan,
    locations: &[Location],
) -> Result<Route, SqlError> {
    let sharded = locations.iter().filter(|location| matches!(location, Location::Sharded(_))).count();
    let target = changed(statement).map(|table| schema.location(&table.schemaname, &table.relname));
    if scan.changes > usize::from(target.is_some())
        && locations.iter().any(|location| matches!(location, Location::Sharded(_) | Location::Reference))
    {
        return Err(multi_shard_error("INSERT, UPDATE or DELETE inside another statement"));
    }
    if sharded == 0 {
        return match target {
            Some(Location::Reference) => plan_reference_change(statement, scan).map(Route::AllShards),
            _ => Ok(Route::FirstShard),
        };
    }
    for (location, (_, name)) in locations.iter().zip(&scan.relations) {
        if matches!(location, Location::FirstShard | Location::Catalog) {
            return Err(SqlError::unsupported(
                format!("\"{name}\" is only on shard 0 and cannot be combined with a sharded table"),
                "Add the table to referenceTables, or query the tables separately.",
            ));
        }
    }
    let mut references = Vec::new();
    let mut colocated = true;
    match statement {
        NodeEnum::SelectStmt(select) => colocated = pruning::of_select(schema, select, &[], &mut references),
        NodeEnum::UpdateStmt(update) => {
            if let Some(Location::Sharded(table)) = target {
                reject_key_update(schema, table, &update.target_list)?;
            }
            let (table, condition) = (update.relation.as_ref(), update.where_clause.as_deref());
            references =
                pruning::of_change(schema, table, &update.from_clause, condition, &update.target_list);
        }
        NodeEnum::DeleteStmt(delete) => {
            let (table, condition) = (delete.relation.as_ref(), delete.where_clause.as_deref());
            references = pruning::of_change(schema, table, &delete.using_clause, condition, &[]);
        }
        NodeEnum::InsertStmt(insert) => {
            let Some(Location::Sharded(table)) = target else { return Err(not_colocated()) };
            if sharded > 1 {
                return Err(multi_shard_error("a subquery in INSERT"));
            }
            let keys = Insert::read(schema, insert, table)?.keys;
            return Ok(Route::Sharded { keys: Keys::Rows { table, keys }, colocated });
        }
        _ => return Err(multi_shard_error("this kind of statement")),
    }
    if references.len() != sharded {
        return Err(not_colocated());
    }
    // A reference table must change equally on all shards, and other tables cannot read from the shards.
    if target.is_some_and(|target| !matches!(target, Location::Sharded(_))) {
        return Err(multi_shard_error("changing another table from sharded ones"));
    }
    Ok(Route::Sharded { keys: Keys::References(references), colocated })
}

/// Plans a statement with [`Route::Sharded`] for multiple shards.
pub(crate) fn several(schema: &Schema, statement: &Statement, colocated: bool) -> Result<Strategy, SqlError> {
    let target = changed(&statement.node).and_then(|table| schema.table(&table.relname));
    if let Some(trigger) = target.and_then(|table| table.statement_trigger.as_ref()) {
        return Err(multi_shard_error(&format!("the statement-level trigger \"{trigger}\"")));
    }
    statement.depth.with_stack(|| match &statement.node {
        _ if statement.action == Action::Explain => Err(multi_shard_error("EXPLAIN")),
        NodeEnum::SelectStmt(_) if !colocated => Err(not_colocated()),
        NodeEnum::SelectStmt(select) => plan_select(schema, select),
        NodeEnum::InsertStmt(insert) => {
            match insert.relation.as_ref().map(|it| schema.location(&it.schemaname, &it.relname)) {
                Some(Location::Sharded(table)) => {
                    Ok(Strategy::Split(Box::new(Insert::read(schema, insert, table)?)))
                }
                _ => Err(not_colocated()),
            }
        }
        other => check_change(other).map(|()| Strategy::Modify),
    })
}

fn changed(statement: &NodeEnum) -> Option<&RangeVar> {
    match statement {
        NodeEnum::InsertStmt(it) => it.relation.as_ref(),
        NodeEnum::UpdateStmt(it) => it.relation.as_ref(),
        NodeEnum::DeleteStmt(it) => it.relation.as_ref(),
        _ => None,
    }
}

fn not_colocated() -> SqlError {
    SqlError::unsupported(
        "this statement combines rows of different shards in a way that is not supported",
        "Restrict every sharded table to one value of its sharding column, or join them by their sharding columns.",
    )
}

/// Rejects a change of the sharding column, because rows cannot move to another shard.
fn reject_key_update<'a>(
    schema: &Schema,
    table: usize,
    targets: impl IntoIterator<Item = &'a Node>,
) -> Result<(), SqlError> {
    let Some(column) = schema.key_column(table) else { return Ok(()) };
    let is_key =
        |node: &Node| matches!(&node.node, Some(NodeEnum::ResTarget(target)) if target.name == *column);
    if !targets.into_iter().any(is_key) {
        return Ok(());
    }
    let why =
        format!("the sharding column \"{column}\" of \"{}\" cannot be updated", schema.tables[table].name);
    Err(SqlError::unsupported(why, "Delete the row and insert it again with the new value."))
}

fn plan_select(schema: &Schema, select: &SelectStmt) -> Result<Strategy, SqlError> {
    for (there, clause) in [
        (select.with_clause.is_some(), "WITH"),
        (!select.window_clause.is_empty(), "WINDOW"),
        (!select.locking_clause.is_empty(), "FOR UPDATE or FOR SHARE"),
        (select.target_list.is_empty(), "SELECT without columns"),
    ] {
        if there {
            return Err(multi_shard_error(clause));
        }
    }
    select.from_clause.iter().try_for_each(check_from)?;
    let lists = select.target_list.iter().chain(&select.group_clause).chain(&select.sort_clause);
    lists.chain(select.where_clause.as_deref()).chain(select.having_clause.as_deref()).try_for_each(check)?;
    if merge::is_needed(select) {
        return Ok(Strategy::Merged(Box::new(Merge::new(schema, select.clone())?)));
    }
    Ok(Strategy::Rows)
}

fn check_from(node: &Node) -> Result<(), SqlError> {
    match &node.node {
        Some(NodeEnum::RangeVar(_)) => Ok(()),
        Some(NodeEnum::JoinExpr(join)) => {
            join.larg.as_deref().into_iter().chain(join.rarg.as_deref()).try_for_each(check_from)?;
            join.quals.as_deref().map_or(Ok(()), check)
        }
        _ => Err(multi_shard_error("this item of FROM")),
    }
}

/// UPDATE or DELETE.
fn check_change(statement: &NodeEnum) -> Result<(), SqlError> {
    let (targets, condition, returning) = match statement {
        NodeEnum::UpdateStmt(it) if it.with_clause.is_some() || !it.from_clause.is_empty() => {
            return Err(multi_shard_error("UPDATE with WITH or FROM"));
        }
        NodeEnum::DeleteStmt(it) if it.with_clause.is_some() || !it.using_clause.is_empty() => {
            return Err(multi_shard_error("DELETE with WITH or USING"));
        }
        NodeEnum::UpdateStmt(it) => (&it.target_list[..], &it.where_clause, &it.returning_clause),
        NodeEnum::DeleteStmt(it) => (&[][..], &it.where_clause, &it.returning_clause),
        _ => return Err(multi_shard_error("this kind of statement")),
    };
    let returned = returning.iter().flat_map(|clause| &clause.exprs);
    targets.iter().chain(condition.as_deref()).chain(returned).try_for_each(check)
}

/// A change of a reference table, which must have the same result on all shards.
fn plan_reference_change(statement: &NodeEnum, scan: &Scan) -> Result<Strategy, SqlError> {
    if let Some(random) = scan.functions.iter().find(|name| matches!(&name[..], "random" | "gen_random_uuid"))
    {
        let hint = "Generate the value in the application.";
        let why = format!("{random}() would return different values on each shard of a reference table");
        return Err(SqlError::unsupported(why, hint));
    }
    if let NodeEnum::InsertStmt(insert) = statement {
        let rows = insert::rows(insert).ok_or_else(|| multi_shard_error("INSERT without VALUES"))?;
        let conflict = insert.on_conflict_clause.iter();
        let conflict = conflict.flat_map(|it| it.target_list.iter().chain(it.where_clause.as_deref()));
        rows.values_lists.iter().chain(conflict).try_for_each(check)?;
    } else {
        check_change(statement)?;
    }
    Ok(Strategy::Identical)
}
