//! Plans a query of `quartet.activity` or `quartet.tables`.
//!
//! A process ID has a meaning only on its shard. So a function such as `pg_cancel_backend` runs there, or not at all.

use pg_query::protobuf::SelectStmt;
use pg_query::{Node, NodeEnum};
use quartet_pgwire::SqlError;

use crate::parse::expression::is_aggregate;
use crate::parse::node::{function_name, parts};
use crate::parse::statement::Statement;
use crate::parse::statistics::{STATISTICS, statistics_call};
use crate::schema::database::Schema;
use crate::schema::functions::Functions;

/// These take no value of a row. For `pg_backend_pid`, see `build/fetch/statistics.rs`.
const WITHOUT_ARGUMENTS: [&str; 4] =
    ["pg_backend_pid", "clock_timestamp", "statement_timestamp", "current_schema"];

/// Whether each shard runs the statement for its own rows. Otherwise they are fetched.
pub(super) fn runs_on_each_shard(schema: &Schema, statement: &Statement) -> Result<bool, SqlError> {
    let is_harmless = |name: &str| {
        schema.only_reads(name) || STATISTICS.contains(&name) || WITHOUT_ARGUMENTS.contains(&name)
    };
    let Some(name) = statement.scan.functions.iter().find(|name| !is_harmless(name)) else {
        return Ok(false);
    };
    if let NodeEnum::SelectStmt(select) = &statement.node
        && !schema.called(&statement.scan).needs_first_shard()
        && statement.depth.with_stack(|| only_filters(schema.portable(), select))
    {
        return Ok(true);
    }
    Err(SqlError::unsupported(
        format!(
            "function {name}() would not run on the shard of each row of quartet.activity or quartet.tables"
        ),
        "Use only a select list and WHERE, as in SELECT pg_cancel_backend(pid) FROM quartet.activity WHERE shard = 1 AND pid = 4711.",
    ))
}

fn only_filters(functions: &Functions, select: &SelectStmt) -> bool {
    let bare = SelectStmt { op: select.op, limit_option: select.limit_option, ..SelectStmt::default() };
    let rest =
        SelectStmt { target_list: Vec::new(), from_clause: Vec::new(), where_clause: None, ..select.clone() };
    rest == bare
        && matches!(&select.from_clause[..], [only] if statistics_call(only).is_some())
        && select
            .target_list
            .iter()
            .chain(select.where_clause.as_deref())
            .all(|it| needs_one_row(functions, it))
}

fn needs_one_row(functions: &Functions, node: &Node) -> bool {
    if let Some(NodeEnum::FuncCall(call)) = &node.node {
        let name = function_name(call);
        let is_local = name.starts_with("pg_") || WITHOUT_ARGUMENTS.contains(&&name[..]);
        if is_aggregate(&name) || !(is_local || functions.operands(node).is_some()) {
            return false;
        }
    }
    parts(node).is_some_and(|all| all.into_iter().all(|it| needs_one_row(functions, it)))
}
