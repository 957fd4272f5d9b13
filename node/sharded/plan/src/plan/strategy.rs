//! Chooses the shards for a statement, and the strategy if there are several.

use pg_query::protobuf::{CmdType, RangeVar};
use pg_query::{Node, NodeEnum};
use quartet_pgwire::SqlError;

use crate::bind::binder::bind;
use crate::bind::objects::{refuse_comparison, uses_physical_values};
use crate::build::insert::{Insert, on_each_shard};
use crate::build::merge::Merge;
use crate::parse::action::Action;
use crate::parse::effects::Effects;
use crate::parse::expression::{is_random, multi_shard_error};
use crate::parse::node::values;
use crate::parse::statement::Statement;
use crate::plan::statistics::runs_on_each_shard;
use crate::route::keys::Keys;
use crate::route::local::{Proof, Rest};
use crate::route::pruning::{inserted_keys, table_references};
use crate::schema::database::{Location, Schema, Table};

#[derive(Clone, Debug)]
pub struct Plan {
    pub route: Route,
    /// It writes nothing, so a replica can run it.
    pub reads: bool,
    pub effects: Effects,
}

#[derive(Clone, Debug)]
pub enum Route {
    /// Shard 0 has all required data.
    FirstShard,
    /// The shards of the keys. If there is more than one, call [`several`] with `needs_first`: whether it uses
    /// a table, a sequence or a lock of shard 0, or computes the keys of new rows.
    Sharded { keys: Keys, needs_first: bool },
    /// A change of a reference table.
    AllShards(Strategy),
    /// It reads views of sharded tables. The plan depends on their queries.
    Views,
}

/// How a statement runs on multiple shards.
#[derive(Clone, Debug)]
pub enum Strategy {
    /// Returns the rows of one shard after the other.
    Rows,
    Merged(Box<Merge>),
    /// UPDATE or DELETE. The row counts are added.
    Modify,
    /// A change of a reference table: all shards must make the same change.
    Identical,
    /// INSERT that sends each row to its shard.
    Split(Box<Insert>),
    /// INSERT whose query returns only rows of its own shard. With the text that each shard runs.
    Local(String),
    /// Shard 0 runs the statement with the rows of a [`Fetch`].
    Fetched,
    /// UPDATE, DELETE or MERGE: each shard runs it for its own rows of the target, with the rows of a [`Fetch`].
    Broadcast,
    /// INSERT with an [`Evaluation`].
    Evaluated,
}

pub fn plan(schema: &Schema, statement: &Statement) -> Result<Plan, SqlError> {
    if statement.scan.relations.iter().any(|(space, name)| schema.is_view(space, name)) {
        return Ok(Plan { route: Route::Views, reads: false, effects: schema.effects(&statement.scan) });
    }

    let scan = &statement.scan;
    schema.check(scan)?;
    let locations: Vec<Location> =
        scan.relations.iter().map(|(space, name)| schema.location(space, name)).collect();
    let effects = schema.effects(scan) | statement.effects_of_command(schema);
    let reads = !scan.writes
        && !matches!(statement.action, Action::AllShards(_))
        && effects == Effects::default()
        && !locations.contains(&Location::Catalog)
        && scan.functions.iter().all(|it| schema.only_reads(it));
    let route = statement.depth.with_stack(|| route(schema, statement, &locations))?;
    Ok(Plan { route, reads, effects })
}

fn route(schema: &Schema, statement: &Statement, locations: &[Location]) -> Result<Route, SqlError> {
    let (node, scan) = (&statement.node, &statement.scan);
    let sharded = locations.iter().filter(|location| matches!(location, Location::Sharded(_))).count();

    let target = changed(node).map(|table| schema.location(&table.schemaname, &table.relname));
    let copied = scan.targets.iter().filter(|name| schema.location("", name) == Location::Reference).count();
    if copied > 0 && (scan.changes > 1 || target != Some(Location::Reference)) {
        return Err(multi_shard_error(
            "a change of a reference table in WITH, or together with another change,",
        ));
    }
    if statement.reads_statistics() && schema.shards > 1 && copied == 0 {
        check_guards(schema, statement)?;
        return Ok(Route::Sharded { keys: Keys::All, needs_first: true });
    }
    if sharded + copied == 0 {
        return Ok(Route::FirstShard);
    }
    let has_local = locations.iter().any(|it| matches!(it, Location::FirstShard | Location::Catalog));
    let needs_first =
        has_local || uses_first_shard(schema, statement) || computes_on_first_shard(schema, statement);
    if copied > 0 {
        return plan_copies(schema, statement, needs_first || sharded > 0).map(Route::AllShards);
    }
    check_guards(schema, statement)?;
    if let (NodeEnum::InsertStmt(insert), Some(Location::Sharded(table))) = (node, target)
        && sharded == 1
        && !needs_first
        && let Some(keys) = inserted_keys(schema, insert, table)
    {
        return Ok(Route::Sharded { keys: Keys::Rows { table, keys }, needs_first });
    }
    let bound = bind(schema, statement, None);
    let needs_first = needs_first || bound.compares_oids;
    let mut references = table_references(schema, &bound);
    // The table's constraint rejects the rows of such an INSERT if they belong to another shard than the rest.
    let may_guess = scan.changes > 1 && references.iter().any(|it| it.keys.is_some());
    for reference in references.iter_mut().filter(|it| it.is_inserted && may_guess) {
        reference.keys.get_or_insert_default();
    }
    let keys = match references.len() == sharded {
        false => Keys::All,
        true if needs_first => Keys::WithFirstShard(references),
        true => Keys::References(references),
    };
    Ok(Route::Sharded { keys, needs_first: needs_first || matches!(node, NodeEnum::InsertStmt(_)) })
}

/// Plans a statement with [`Route::Sharded`] for multiple shards.
pub fn several(schema: &Schema, statement: &Statement, needs_first: bool) -> Result<Strategy, SqlError> {
    let target = changed(&statement.node).and_then(|table| schema.table(&table.relname));
    let distributed = statement.scan.targets.iter().filter(|name| schema.table(name).is_some());
    if distributed.count() > usize::from(target.is_some()) {
        return Err(multi_shard_error("INSERT, UPDATE or DELETE of a sharded table in WITH"));
    }
    if statement.reads_statistics() && runs_on_each_shard(schema, statement)? {
        return Ok(Strategy::Rows);
    }
    let bound = &statement.depth.with_stack(|| bind(schema, statement, None));
    let proof = Proof::new(schema, bound);
    statement.depth.with_stack(|| match (&statement.node, target) {
        (NodeEnum::SelectStmt(_), _) if !needs_first => Ok(match proof.query(0) {
            Some((_, Rest::Nothing)) => Strategy::Rows,
            Some((_, rest)) => {
                Merge::new(bound, 0, rest).map_or(Strategy::Fetched, |it| Strategy::Merged(Box::new(it)))
            }
            None => Strategy::Fetched,
        }),
        (_, None) => Ok(Strategy::Fetched),
        (NodeEnum::InsertStmt(insert), Some(table)) if needs_first => {
            let is_plain = !uses_first_shard(schema, statement)
                && !computes_on_first_shard(schema, statement)
                && !statement.scan.locks
                && table.check_triggers_for(&statement.node).is_ok();
            Ok(is_plain
                .then(|| on_each_shard(schema, bound, insert))
                .flatten()
                .map_or(Strategy::Evaluated, Strategy::Local))
        }
        (NodeEnum::InsertStmt(insert), Some(table)) => {
            table.check_triggers_for(&statement.node)?;
            // A row may read the setting that an earlier one has changed.
            let is_independent = !schema.changes_settings(&statement.scan);
            let split = Insert::new(&statement.text, insert).filter(|_| is_independent);
            Ok(split.map_or(Strategy::Evaluated, |it| Strategy::Split(Box::new(it))))
        }
        (_, Some(table)) => {
            table.check_triggers_for(&statement.node)?;
            if !needs_first && proof.change().is_some() {
                return Ok(Strategy::Modify);
            }
            check_broadcast(schema, statement).map(|()| Strategy::Broadcast)
        }
    })
}

/// Whether it is an UPDATE, DELETE or MERGE that needs nothing of shard 0 but values of sequences. Shard 0 can lend those to
/// the shard that has the rows.
pub fn can_borrow_values(schema: &Schema, statement: &Statement) -> bool {
    let scan = &statement.scan;
    let is_change =
        matches!(statement.node, NodeEnum::UpdateStmt(_) | NodeEnum::DeleteStmt(_) | NodeEnum::MergeStmt(_));
    let is_distributed = |(space, name): &(String, String)| {
        matches!(schema.location(space, name), Location::Sharded(_) | Location::Reference)
    };
    // The router replaces these calls by their names.
    let is_overloaded = ["nextval", "currval"].iter().any(|name| schema.functions.contains_key(*name));

    is_change
        && scan.changes == 1
        && scan.relations.iter().all(is_distributed)
        && !is_overloaded
        && !schema.effects(scan).has_any(Effects::LOCK | Effects::DYNAMIC | Effects::UNLENDABLE)
        && !statement.depth.with_stack(|| bind(schema, statement, None).compares_oids)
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

/// Whether it runs code that uses an unsharded table, and shard 0 can do that for it with fetched rows. In all other
/// statements, the code runs where the rows are, and a shard rejects it if it gets to such a table.
pub(crate) fn computes_on_first_shard(schema: &Schema, statement: &Statement) -> bool {
    let scan = &statement.scan;
    let changes_in_place = match &statement.node {
        NodeEnum::InsertStmt(_) => scan.changes > 1,
        other if changed(other).is_some_and(|it| schema.table(&it.relname).is_none()) => scan.changes > 1,
        _ => schema.changes_distributed(scan),
    };
    !changes_in_place && !scan.locks && !scan.is_physical && schema.portable().uses_unsharded(scan)
}

/// A table's constraint rejects keys of other shards that the planner does not see. Without it, there must be none.
pub(crate) fn check_guards(schema: &Schema, statement: &Statement) -> Result<(), SqlError> {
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

/// Each shard runs the whole statement for its own rows of the target, so all else must have one value everywhere.
fn check_broadcast(schema: &Schema, statement: &Statement) -> Result<(), SqlError> {
    let bound = bind(schema, statement, None);
    if bound.compares_oids {
        return Err(refuse_comparison());
    }

    let scan = &statement.scan;
    let is_per_shard = |name: &&String| {
        if scan.has_queries {
            !schema.only_reads(name) || is_random(name)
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
        _ if has_catalog || uses_physical_values(&bound, statement) => {
            "a system column, catalog or OID in a change".to_owned()
        }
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
        let is_known = values(insert).filter(|_| insert.with_clause.is_none()).is_some_and(|rows| {
            rows.into_iter().flatten().chain(conflict).all(|value| schema.portable().is_portable(value))
        });
        let is_equal = is_known && !needs_others && random.is_none();
        return Ok(if is_equal { Strategy::Identical } else { Strategy::Evaluated });
    }
    if let Some(random) = random {
        let why = format!("{random}() would return different values on each shard of a reference table");
        return Err(SqlError::unsupported(why, "Generate the value in the application."));
    }
    if !needs_others
        && !statement.scan.has_queries
        && Proof::new(schema, &bind(schema, statement, None)).change().is_some()
    {
        return Ok(Strategy::Identical);
    }
    check_broadcast(schema, statement).map(|()| Strategy::Broadcast)
}
