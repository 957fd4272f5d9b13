//! Keeps PostgreSQL from plans that are fast only if its estimates for fetched rows are right.
//!
//! It knows the number of these rows, but has no statistics of them. After a few conditions it expects one row, and may
//! then choose a nested loop that reads a whole table for each.

use quartet_plan::catalog::Oids;
use serde_json::Value;

use super::{Filled, not_rewritable};
use crate::session::connections::ConnectionKey;
use crate::session::execute::request::response::Request;
use crate::session::execute::request::{Planned, Requester};
use crate::shards::connection::Result;

/// With no more rows than these in each source, the plan is not checked.
const UNCHECKED_ROWS_MAX: u32 = 16;
/// What a loop may cost if it runs once for each fetched row, in PostgreSQL's units.
const LOOP_COST_MAX: f64 = 2000.0;
/// The default of `cpu_tuple_cost`.
const ROW_COST: f64 = 0.01;

/// Changes settings of PostgreSQL's planner if that is needed. Returns the statement that restores them.
pub(crate) async fn avoid_loops(
    requester: &mut Requester<'_>,
    planned: Planned<'_>,
    filled: &Filled,
    reader: ConnectionKey,
) -> Result<Option<String>> {
    let rows = filled.rows.iter().max().map_or(0, |rows| u32::try_from(*rows).unwrap_or(u32::MAX));
    let scan = &planned.execution.statement.scan;
    // The settings would apply to the statements of a function, too.
    if rows <= UNCHECKED_ROWS_MAX
        || scan.relations.len() + scan.query_uses.len() < 2
        || !scan.functions.iter().all(|name| planned.catalog.schema.only_reads(name))
    {
        return Ok(None);
    }
    let instance = requester.transaction.connections.get(reader)?;
    let before = instance.query("SHOW enable_nestloop; SHOW jit; SET LOCAL jit = off").await?.concat();
    let (sql, bind) = (format!("EXPLAIN (FORMAT JSON) {}", filled.sql), filled.bind.with_results(Vec::new()));
    Request { sql: &sql, bind: &bind, ..filled.request() }.send(instance, &Oids::default()).await?;
    let plan = instance.rows().await.map_err(not_rewritable)?.0.concat().concat();
    let is_safe = |plan: Value| !any_node(&plan[0]["Plan"], &|node| is_costly_loop(node, rows.into()));
    if !serde_json::from_str(&plan).is_ok_and(is_safe) {
        instance.queue("SET LOCAL enable_nestloop = off")?;
    }
    Ok(before
        .first()
        .zip(before.last())
        .map(|(loops, jit)| format!("SET LOCAL enable_nestloop = {loops}; SET LOCAL jit = {jit}")))
}

fn children(node: &Value) -> impl Iterator<Item = &Value> {
    node["Plans"].as_array().into_iter().flatten()
}

fn any_node(node: &Value, test: &impl Fn(&Value) -> bool) -> bool {
    test(node) || children(node).any(|child| any_node(child, test))
}

fn is_costly_loop(node: &Value, rows: f64) -> bool {
    let is_one_of = |node: &Value, kinds: &[&str]| kinds.iter().any(|kind| node["Node Type"] == *kind);
    let has_fetched =
        |node| any_node(node, &|it| is_one_of(it, &["Function Scan", "ProjectSet", "CTE Scan"]));
    let inner = children(node).find(|it| it["Parent Relationship"] == "Inner");
    let Some(inner) = inner.filter(|_| is_one_of(node, &["Nested Loop"]) && has_fetched(node)) else {
        return false;
    };
    let is_lookup = inner.get("Index Cond").is_some() || is_one_of(inner, &["Memoize", "Bitmap Heap Scan"]);
    let cost = inner["Total Cost"].as_f64().unwrap_or(f64::MAX);
    rows * if has_fetched(inner) {
        cost.max(rows * ROW_COST)
    } else if is_lookup {
        0.0
    } else {
        cost
    } > LOOP_COST_MAX
}
