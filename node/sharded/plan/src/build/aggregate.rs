//! Aggregates in two steps: each shard aggregates its own rows, then one PostgreSQL instance combines the results.

use pg_query::protobuf::FuncCall;
use pg_query::{Node, NodeEnum};
use quartet_pgwire::{SqlError, Type};

use crate::build::transfer::Column;
use crate::parse::expression::multi_shard_error;
use crate::parse::node::{function_name, name_node};
use crate::parse::print::sql;

/// For such a call, the shards return the values, and group their rows by them too.
pub(crate) fn counts_distinct(call: &FuncCall) -> bool {
    call.agg_distinct && function_name(call) == "count" && call.args.len() == 1
}

/// The calls that each shard runs for an aggregate.
pub(crate) fn partial_calls(call: &FuncCall) -> Result<Vec<String>, SqlError> {
    let name = function_name(call);
    if counts_distinct(call) {
        let value = sql(&call.args[0])?;
        let filter = call.agg_filter.as_deref().map(sql).transpose()?.unwrap_or("true".into());
        return Ok(vec![format!("CASE WHEN {filter} THEN {value} END")]);
    }
    if call.agg_distinct && !matches!(&name[..], "min" | "max") {
        return Err(multi_shard_error(&format!("{name}(DISTINCT …)")));
    }
    let named = |name: &str| {
        let funcname = vec![name_node(name.to_owned())];
        sql(&Node { node: Some(NodeEnum::FuncCall(Box::new(FuncCall { funcname, ..call.clone() }))) })
    };
    Ok(if name == "avg" { vec![named("sum")?, named("count")?] } else { vec![named(&name)?] })
}

/// Combines the results of the shards for an aggregate.
pub(crate) fn final_call(call: &FuncCall, at: usize, partial: &[Column]) -> Result<String, SqlError> {
    let result = partial.get(at).and_then(|column| Type::from_oid(column.oid));
    let name = function_name(call);
    match (&name[..], result) {
        ("count", _) if counts_distinct(call) => Ok(format!("count(DISTINCT c{at})")),
        ("count", _) => Ok(format!("coalesce(sum(c{at}), 0)::int8")),
        ("sum", Some(Type::INT8)) => Ok(format!("sum(c{at})::int8")),
        ("sum", Some(Type::NUMERIC | Type::INTERVAL | Type::MONEY)) => Ok(format!("sum(c{at})")),
        ("avg", Some(Type::INT8 | Type::NUMERIC)) => {
            Ok(format!("sum(c{at})::numeric / nullif(sum(c{})::numeric, 0)", at + 1))
        }
        ("sum" | "avg", _) => Err(multi_shard_error("a sum that depends on the order of the rows")),
        (name, _) => Ok(format!("{name}(c{at})")),
    }
}
