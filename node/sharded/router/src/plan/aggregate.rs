//! Aggregates in two steps: each shard aggregates its own rows, then one PostgreSQL instance combines the results.

use pg_query::protobuf::{self, FuncCall};
use pg_query::{Node, NodeEnum};

use super::expression::{function_name, multi_shard_error, sql};
use super::merge::Column;
use crate::wire::SqlError;

/// Aggregates that are supported on multiple shards. `final_call` rejects sums of floating-point numbers.
pub(super) fn is_aggregate(name: &str) -> bool {
    matches!(
        name,
        "count" | "sum" | "avg" | "min" | "max" | "bool_and" | "bool_or" | "every" | "bit_and" | "bit_or"
    )
}

const INT8: u32 = 20;
const NUMERIC: u32 = 1700;
const INTERVAL: u32 = 1186;
const MONEY: u32 = 790;

/// The calls that each shard runs for an aggregate.
pub(super) fn partial_calls(call: &FuncCall) -> Result<Vec<String>, SqlError> {
    let name = function_name(call);
    if call.agg_distinct && !matches!(&name[..], "min" | "max") {
        return Err(multi_shard_error(&format!("{name}(DISTINCT …)")));
    }
    let named = |name: &str| {
        let funcname =
            vec![Node { node: Some(NodeEnum::String(protobuf::String { sval: name.to_owned() })) }];
        sql(&Node { node: Some(NodeEnum::FuncCall(Box::new(FuncCall { funcname, ..call.clone() }))) })
    };
    Ok(if name == "avg" { vec![named("sum")?, named("count")?] } else { vec![named(&name)?] })
}

/// Combines the results of the shards for an aggregate.
pub(super) fn final_call(call: &FuncCall, at: usize, partial: &[Column]) -> Result<String, SqlError> {
    let oid = partial.get(at).map_or(0, |column| column.oid);
    let name = function_name(call);
    let inexact = || {
        let hint = format!("Use exact numbers: {name}(column::numeric).");
        let why =
            format!("{name}() of this type depends on the row order, which is not fixed on multiple shards");
        SqlError::unsupported(why, hint)
    };
    match (&name[..], oid) {
        ("count", _) | ("sum", INT8) => Ok(format!("sum(c{at})::int8")),
        ("sum", NUMERIC | INTERVAL | MONEY) => Ok(format!("sum(c{at})")),
        ("avg", INT8 | NUMERIC) => Ok(format!("sum(c{at})::numeric / nullif(sum(c{})::numeric, 0)", at + 1)),
        ("sum" | "avg", _) => Err(inexact()),
        (name, _) => Ok(format!("{name}(c{at})")),
    }
}
