//! Chooses the shards for a statement, and the strategy if there are several.

use pg_query::protobuf::{CmdType, RangeVar, SelectStmt};
use pg_query::{Node, NodeEnum};
use quartet_pgwire::SqlError;

use super::expression::{check, is_random, multi_shard_error, only_reads};
use super::insert::{self, Insert};
use super::key::Keys;
use super::merge::{self, Merge};
use super::schema::{Location, Schema, Table};
use super::statement::Statement;
use super::{Route, Strategy, pruning};

pub(super) fn route(
    schema: &Schema,
    statement: &Statement,
    locations: &[Location],
) -> Result<Route, SqlError> {
    let (node, scan) = (&statement.node, &statement.scan);
    let sharded = locations.iter().filter(|location| matches!(location, Location::Sharded(_))).count();
    let has_views = scan.relations.iter().any(|(space, name)| schema.is_view(space, name));
    let target = changed(node).map(|table| schema.location(&table.schemaname, &table.relname));
    let copied = scan.targets.iter().filter(|name| schema.location("", name) == Location::Reference).count();
    if copied > 0 && (scan.changes > 1 || target != Some(Location::Reference)) {
        return Err(multi_shard_error(
            "a change of a reference table in WITH, or together with another change,",
        ));
    }
    if sharded + copied == 0 && !has_views {
        return Ok(Route::FirstShard);
    }
    let has_local = locations.iter().any(|it| matches!(it, Location::FirstShard | Location::Catalog));
    let needs_first = has_local || uses_first_shard(schema, statement);
    if copied > 0 {
        return plan_copies(schema, statement, needs_first || sharded > 0).map(Route::AllShards);
    }
    check_guards(schema, statement)?;
    if let (NodeEnum::InsertStmt(insert), Some(Location::Sharded(table))) = (node, target)
        && sharded == 1
        && !needs_first
        && let Some(keys) = insert::keys(schema, insert, table)
    {
        return Ok(Route::Sharded { keys: Keys::Rows { table, keys }, colocated: true });
    }
    let (mut references, colocated) = pruning::references(schema, statement);
    // The table's constraint rejects the rows of such an INSERT if they belong to another shard than the rest.
    let may_guess = scan.changes > 1 && references.iter().any(|it| it.keys.is_some());
    for reference in references.iter_mut().filter(|it| it.is_inserted && may_guess) {
        reference.keys.get_or_insert_default();
    }
    Ok(match references.len() == sharded && !has_views {
        false => Route::Sharded { keys: Keys::All, colocated: false },
        true if needs_first => Route::Sharded { keys: Keys::WithFirstShard(references), colocated: false },
        true => Route::Sharded { keys: Keys::References(references), colocated },
    })
}

/// Plans a statement with [`Route::Sharded`] for multiple shards.
pub fn several(schema: &Schema, statement: &Statement, colocated: bool) -> Result<Strategy, SqlError> {
    let target = changed(&statement.node).and_then(|table| schema.table(&table.relname));
    let distributed = statement.scan.targets.iter().filter(|name| schema.table(name).is_some());
    if distributed.count() > usize::from(target.is_some()) {
        return Err(multi_shard_error("INSERT, UPDATE or DELETE of a sharded table in WITH"));
    }
    statement.depth.with_stack(|| match (&statement.node, target) {
        (NodeEnum::SelectStmt(select), _) if colocated => {
            Ok(plan_select(schema, select).unwrap_or(Strategy::Fetched))
        }
        (_, None) => Ok(Strategy::Fetched),
        (NodeEnum::InsertStmt(_), _) if !colocated => Ok(Strategy::Evaluated),
        (NodeEnum::InsertStmt(insert), Some(table)) => {
            table.check_triggers().map(|()| Strategy::Split(Box::new(Insert::new(insert))))
        }
        (other, Some(table)) => {
            table.check_triggers()?;
            if colocated && is_self_contained(other) {
                return Ok(Strategy::Modify);
            }
            check_broadcast(schema, statement).map(|()| Strategy::Broadcast)
        }
    })
}

fn changed(statement: &NodeEnum) -> Option<&RangeVar> {
    match statement {
        NodeEnum::InsertStmt(it) => it.relation.as_ref(),
        NodeEnum::UpdateStmt(it) => it.relation.as_ref(),
        NodeEnum::DeleteStmt(it) => it.relation.as_ref(),
        NodeEnum::MergeStmt(it) => it.relation.as_ref(),
        _ => None,
    }
}

/// Whether it may use a sequence or an advisory lock, or a default that only shard 0 may compute.
fn uses_first_shard(schema: &Schema, statement: &Statement) -> bool {
    schema.called(&statement.scan).needs_first_shard() || schema.uses_central_default(&statement.scan)
}

/// A table's constraint rejects keys of other shards that the planner does not see. Without it, there must be none.
fn check_guards(schema: &Schema, statement: &Statement) -> Result<(), SqlError> {
    let (scan, is_merge) = (&statement.scan, matches!(statement.node, NodeEnum::MergeStmt(_)));
    let is_at_risk = |table: &&Table| {
        let key = table.placement.sharding.as_ref().map(|sharding| &sharding.column);
        !table.is_guarded
            && (is_merge || scan.changes > 1 || key.is_some_and(|key| scan.assigned.contains(key)))
    };
    scan.targets.iter().filter_map(|name| schema.table(name)).find(is_at_risk).map_or(Ok(()), |table| {
        let why =
            format!("this change of \"{}\" is not supported until its shards check their rows", table.name);
        Err(SqlError::unsupported(why, "Try again when the ShardedDatabase is Ready."))
    })
}

/// An error if the shards cannot do the work on their own rows.
fn plan_select(schema: &Schema, select: &SelectStmt) -> Result<Strategy, SqlError> {
    if select.with_clause.is_some() || !select.window_clause.is_empty() || select.target_list.is_empty() {
        return Ok(Strategy::Fetched);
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

/// Whether it is an UPDATE or DELETE without subqueries, and with only known functions.
fn is_self_contained(statement: &NodeEnum) -> bool {
    let (targets, from, condition, returning) = match statement {
        NodeEnum::UpdateStmt(it) if it.with_clause.is_none() => {
            (&it.target_list[..], &it.from_clause, &it.where_clause, &it.returning_clause)
        }
        NodeEnum::DeleteStmt(it) if it.with_clause.is_none() => {
            (&[][..], &it.using_clause, &it.where_clause, &it.returning_clause)
        }
        _ => return false,
    };
    let returned = returning.iter().flat_map(|clause| &clause.exprs);
    from.iter().all(|item| check_from(item).is_ok())
        && targets.iter().chain(condition.as_deref()).chain(returned).all(|it| check(it).is_ok())
}

/// Each shard runs the whole statement for its own rows of the target, so all else must have one value everywhere.
fn check_broadcast(schema: &Schema, statement: &Statement) -> Result<(), SqlError> {
    let scan = &statement.scan;
    let is_per_shard = |name: &&String| {
        if scan.has_queries {
            !only_reads(name) || is_random(name)
        } else {
            name.starts_with("pg_") || name.starts_with("txid_")
        }
    };
    let inserts = |clause: &Node| matches!(&clause.node, Some(NodeEnum::MergeWhenClause(it)) if it.command_type() == CmdType::CmdInsert);
    let has_catalog =
        scan.relations.iter().any(|(space, name)| schema.location(space, name) == Location::Catalog);
    let what = match (&statement.node, scan.functions.iter().find(is_per_shard)) {
        _ if uses_first_shard(schema, statement) => {
            "a sequence, an advisory lock, code that builds statements or this default".into()
        }
        (_, Some(name)) => format!("function {name}() in this change"),
        (NodeEnum::MergeStmt(merge), _) if merge.merge_when_clauses.iter().any(inserts) => {
            "MERGE with INSERT".into()
        }
        _ if scan.changes > 1 => "INSERT, UPDATE or DELETE in WITH".into(),
        _ if scan.is_physical || has_catalog => "a system column, catalog or OID in a change".to_owned(),
        _ => return Ok(()),
    };
    Err(multi_shard_error(&what))
}

/// A change of a reference table, which must have the same result on all shards.
fn plan_copies(schema: &Schema, statement: &Statement, needs_others: bool) -> Result<Strategy, SqlError> {
    let random = statement.scan.functions.iter().find(|name| is_random(name));
    if let NodeEnum::InsertStmt(insert) = &statement.node {
        let conflict = insert.on_conflict_clause.iter();
        let conflict = conflict.flat_map(|it| it.target_list.iter().chain(it.where_clause.as_deref()));
        let is_known = insert::values(insert)
            .filter(|_| insert.with_clause.is_none())
            .is_some_and(|rows| rows.into_iter().flatten().chain(conflict).all(|value| check(value).is_ok()));
        let is_equal = is_known && !needs_others && random.is_none();
        return Ok(if is_equal { Strategy::Identical } else { Strategy::Evaluated });
    }
    if let Some(random) = random {
        let why = format!("{random}() would return different values on each shard of a reference table");
        return Err(SqlError::unsupported(why, "Generate the value in the application."));
    }
    if !needs_others && is_self_contained(&statement.node) {
        return Ok(Strategy::Identical);
    }
    check_broadcast(schema, statement).map(|()| Strategy::Broadcast)
}
