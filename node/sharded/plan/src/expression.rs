//! Checks that expressions have the same value on all shards.

use std::mem::{Discriminant, discriminant};

use pg_query::protobuf::{self, AExprKind, FuncCall, RawStmt, ResTarget, SelectStmt};
use pg_query::{Node, NodeEnum, NodeRef};
use quartet_pgwire::{SqlError, SqlState};

use crate::tree::{Part, walk};

/// Functions without side effects whose result depends only on their arguments and the session's settings.
const FUNCTIONS: &str = "current_setting abs acos age array_append array_cat array_length array_position array_prepend array_remove \
    array_replace array_to_string array_upper array_lower ascii asin atan atan2 bit_length btrim cardinality cbrt ceil \
    ceiling char_length character_length chr concat concat_ws convert_from convert_to cos cot date_bin date_part date_trunc decode \
    degrees div encode exp extract factorial floor format gcd greatest initcap isfinite json_array_length json_build_array \
    json_build_object json_extract_path json_extract_path_text json_typeof jsonb_array_length jsonb_build_array \
    jsonb_build_object jsonb_extract_path jsonb_extract_path_text jsonb_pretty jsonb_set jsonb_strip_nulls jsonb_typeof \
    justify_days justify_hours justify_interval lcm left length like_escape ln log log10 lower lpad ltrim make_date \
    make_interval make_time make_timestamp make_timestamptz md5 mod nullif num_nonnulls num_nulls octet_length overlay \
    pi position power quote_ident quote_literal quote_nullable radians regexp_match regexp_replace repeat replace \
    reverse right round rpad rtrim scale sha224 sha256 sha384 sha512 sign sin split_part sqrt starts_with string_to_array \
    strpos substr substring tan timezone to_char to_date to_hex to_json to_jsonb to_number to_timestamp translate trim \
    trim_scale trunc upper width_bucket";

/// Functions that only read, but depend on the instance or return sets.
const OTHER_READS: &str = "now transaction_timestamp version current_database generate_series unnest row_to_json \
    jsonb_array_elements jsonb_array_elements_text jsonb_each jsonb_each_text jsonb_to_recordset json_to_recordset";
/// Aggregates that need all rows of a group in one place.
const WHOLE_AGGREGATES: &str = "string_agg array_agg json_agg jsonb_agg json_object_agg jsonb_object_agg stddev variance \
    percentile_cont percentile_disc mode";
const WINDOW_FUNCTIONS: &str =
    "row_number rank dense_rank percent_rank ntile lag lead first_value last_value";

/// Random values per row, which are fine on any shard.
const RANDOM_FUNCTIONS: &str = "gen_random_uuid random";

/// Columns that describe the physical row.
const SYSTEM_COLUMNS: &str = "ctid xmin xmax cmin cmax tableoid";

/// Types whose values refer to objects of one server.
const LOCAL_TYPES: &str = "regclass regcollation regconfig regdictionary regnamespace regoper regoperator regproc \
    regprocedure regrole regtype oid xid xid8 cid tid pg_snapshot txid_snapshot";

pub(super) fn is_one_of(words: &str, name: &str) -> bool {
    words.split_whitespace().any(|word| word == name)
}

pub(super) fn is_random(function: &str) -> bool {
    is_one_of(RANDOM_FUNCTIONS, function)
}

pub(super) fn is_any_aggregate(function: &str) -> bool {
    super::aggregate::is_aggregate(function) || is_one_of(WHOLE_AGGREGATES, function)
}

pub(super) fn is_window_function(function: &str) -> bool {
    is_one_of(WINDOW_FUNCTIONS, function)
}

pub(super) fn is_system_column(name: &str) -> bool {
    is_one_of(SYSTEM_COLUMNS, name)
}

pub(super) fn is_local_type(name: &str) -> bool {
    is_one_of(LOCAL_TYPES, name)
}

/// Whether a function can run on a replica.
pub fn only_reads(function: &str) -> bool {
    is_one_of(FUNCTIONS, function)
        || is_one_of(RANDOM_FUNCTIONS, function)
        || is_any_aggregate(function)
        || is_window_function(function)
        || is_one_of(OTHER_READS, function)
}

/// The direct parts of an expression. `None` for unsupported kinds of expressions.
macro_rules! parts {
    ($name:ident, $iter:ident, $whole:ident, $part:ident $(, $mutable:tt)?) => {
        pub(super) fn $name(node: &$($mutable)? Node) -> Option<Vec<&$($mutable)? Node>> {
            let mut parts = Vec::new();
            match node.node.as_ref()? {
                NodeEnum::FuncCall(call) if call.over.is_some() || call.agg_within_group => return None,
                _ => {}
            }
            match node.node.$whole()? {
                NodeEnum::AConst(_) | NodeEnum::ParamRef(_) | NodeEnum::ColumnRef(_) | NodeEnum::SqlvalueFunction(_)
                    | NodeEnum::SetToDefault(_) => {}
                NodeEnum::AExpr(it) => {
                    parts.extend(it.lexpr.$part());
                    parts.extend(it.rexpr.$part());
                }
                NodeEnum::BoolExpr(it) => parts.extend(it.args.$iter()),
                NodeEnum::NullTest(it) => parts.extend(it.arg.$part()),
                NodeEnum::BooleanTest(it) => parts.extend(it.arg.$part()),
                NodeEnum::TypeCast(it) => parts.extend(it.arg.$part()),
                NodeEnum::CollateClause(it) => parts.extend(it.arg.$part()),
                NodeEnum::FuncCall(it) => {
                    parts.extend(it.args.$iter());
                    parts.extend(it.agg_order.$iter());
                    parts.extend(it.agg_filter.$part());
                }
                NodeEnum::CaseExpr(it) => {
                    parts.extend(it.arg.$part());
                    parts.extend(it.args.$iter());
                    parts.extend(it.defresult.$part());
                }
                NodeEnum::CaseWhen(it) => {
                    parts.extend(it.expr.$part());
                    parts.extend(it.result.$part());
                }
                NodeEnum::CoalesceExpr(it) => parts.extend(it.args.$iter()),
                NodeEnum::MinMaxExpr(it) => parts.extend(it.args.$iter()),
                NodeEnum::AArrayExpr(it) => parts.extend(it.elements.$iter()),
                NodeEnum::RowExpr(it) => parts.extend(it.args.$iter()),
                NodeEnum::List(it) => parts.extend(it.items.$iter()),
                NodeEnum::AIndirection(it) => {
                    parts.extend(it.arg.$part());
                    parts.extend(it.indirection.$iter());
                }
                NodeEnum::AIndices(it) => {
                    parts.extend(it.lidx.$part());
                    parts.extend(it.uidx.$part());
                }
                NodeEnum::ResTarget(it) => {
                    parts.extend(it.val.$part());
                    parts.extend(it.indirection.$iter());
                }
                NodeEnum::SortBy(it) => parts.extend(it.node.$part()),
                _ => return None,
            }
            Some(parts)
        }
    };
}

parts!(parts, iter, as_ref, as_deref);
parts!(parts_mut, iter_mut, as_mut, as_deref_mut, mut);

/// Rejects expressions that may have different values on different shards.
pub(super) fn check(node: &Node) -> Result<(), SqlError> {
    check_outermost(node)?;
    let Some(parts) = parts(node) else {
        let kind = node.node.as_ref().map(kind).unwrap_or_default();
        return Err(multi_shard_error(&format!("this expression ({kind})")));
    };
    parts.into_iter().try_for_each(check)
}

/// Like [`check`], without the parts of the expression.
pub(super) fn check_outermost(node: &Node) -> Result<(), SqlError> {
    match &node.node {
        Some(NodeEnum::FuncCall(call)) => {
            let name = function_name(call);
            let known = is_one_of(FUNCTIONS, &name)
                || is_one_of(RANDOM_FUNCTIONS, &name)
                || super::aggregate::is_aggregate(&name);
            if !known && !is_now(&name) {
                return Err(multi_shard_error(&format!("function {name}()")));
            }
        }
        Some(NodeEnum::ColumnRef(column)) => {
            if let [.., last] = &names(&column.fields)[..]
                && is_one_of(SYSTEM_COLUMNS, last)
            {
                return Err(multi_shard_error(&format!("column {last}")));
            }
        }
        Some(NodeEnum::TypeCast(cast)) => {
            let name = cast.type_name.as_ref().and_then(|name| names(&name.names).pop()).unwrap_or_default();
            if is_one_of(LOCAL_TYPES, &name) {
                return Err(multi_shard_error(&format!("type {name}")));
            }
        }
        _ => {}
    }
    Ok(())
}

pub(super) fn kind(node: &NodeEnum) -> String {
    /// Ends the output after the variant's name, so that the tree below it is not printed.
    struct Name(String);
    impl std::fmt::Write for Name {
        fn write_str(&mut self, text: &str) -> std::fmt::Result {
            text.clone_into(&mut self.0);
            Err(std::fmt::Error)
        }
    }
    let mut name = Name(String::new());
    let _ = std::fmt::write(&mut name, format_args!("{node:?}"));
    name.0
}

pub(super) fn multi_shard_error(what: &str) -> SqlError {
    SqlError::unsupported(
        format!("{what} is not supported in a statement on multiple shards"),
        "Restrict every sharded table to one value of its sharding column, for example with WHERE column = value.",
    )
}

pub(super) fn is_now(name: &str) -> bool {
    matches!(name, "now" | "transaction_timestamp" | "statement_timestamp")
}

/// The parts of a name such as `schema.table`, with `*` for a star.
pub(super) fn names(nodes: &[Node]) -> Vec<String> {
    let word = |node: &Node| match &node.node {
        Some(NodeEnum::String(text)) => text.sval.clone(),
        Some(NodeEnum::AStar(_)) => "*".to_owned(),
        _ => String::new(),
    };
    nodes.iter().map(word).collect()
}

/// The name of a function. Only `pg_catalog` is omitted, so that users' functions differ from built-in ones.
pub(super) fn function_name(call: &FuncCall) -> String {
    let mut names = names(&call.funcname);
    if names.first().is_some_and(|schema| schema == "pg_catalog") {
        names.remove(0);
    }
    names.join(".")
}

/// Converts an expression to SQL.
pub(super) fn sql(node: &Node) -> Result<String, SqlError> {
    let target = ResTarget { val: Some(Box::new(node.clone())), ..Default::default() };
    let select = SelectStmt {
        target_list: vec![Node { node: Some(NodeEnum::ResTarget(Box::new(target))) }],
        limit_option: protobuf::LimitOption::Default.into(),
        op: protobuf::SetOperation::SetopNone.into(),
        ..Default::default()
    };
    let text = statement_sql(NodeEnum::SelectStmt(Box::new(select)))?;
    Ok(text.strip_prefix("SELECT ").unwrap_or(&text).to_owned())
}

pub(super) fn statement_sql(node: NodeEnum) -> Result<String, SqlError> {
    let stmt = RawStmt { stmt: Some(Box::new(Node { node: Some(node) })), stmt_location: 0, stmt_len: 0 };
    let tree = protobuf::ParseResult { version: 0, stmts: vec![stmt] };
    pg_query::deparse(&tree, pg_query::DeparseOptions::default()).map_err(|why| {
        SqlError::unsupported(format!("cannot rewrite this statement for the shards: {why}"), "Simplify it.")
    })
}

/// False if the SQL that is printed for a query with subqueries has another structure, for example without parentheses.
pub(super) fn is_printable(select: &SelectStmt) -> bool {
    fn kinds(node: &NodeEnum) -> Vec<Discriminant<NodeRef<'_>>> {
        let mut kinds = Vec::new();
        walk(node, |part| {
            if let Part::Node(node) = part {
                kinds.push(discriminant(&node));
            }
        });
        kinds
    }
    let node = NodeEnum::SelectStmt(Box::new(select.clone()));
    let own = kinds(&node);
    let again =
        || pg_query::parse(&statement_sql(node.clone()).ok()?, 0).ok()?.protobuf.stmts.pop()?.stmt?.node;
    !own[1..].contains(&own[0]) || again().as_ref().is_some_and(|again| kinds(again) == kinds(&node))
}

/// Parses an expression that the router has generated.
pub(super) fn parse(text: &str) -> Result<Node, SqlError> {
    let broken = || {
        SqlError::new(SqlState::INTERNAL_ERROR, format!("the router generated an invalid expression: {text}"))
    };
    let parsed = pg_query::parse(&format!("SELECT {text}"), 0).map_err(|_| broken())?;
    let statement =
        parsed.protobuf.stmts.into_iter().next().and_then(|raw| raw.stmt).and_then(|node| node.node);
    let Some(NodeEnum::SelectStmt(select)) = statement else { return Err(broken()) };
    let target = select.target_list.into_iter().next().and_then(|node| node.node);
    let Some(NodeEnum::ResTarget(target)) = target else { return Err(broken()) };
    target.val.map(|value| *value).ok_or_else(broken)
}

/// Both readings of `left = right`.
pub(super) fn sides(node: &Node) -> impl Iterator<Item = (&Node, &Node)> {
    let pair = match &node.node {
        Some(NodeEnum::AExpr(it)) if it.kind() == AExprKind::AexprOp && names(&it.name) == ["="] => {
            it.lexpr.as_deref().zip(it.rexpr.as_deref())
        }
        _ => None,
    };
    pair.into_iter().flat_map(|(left, right)| [(left, right), (right, left)])
}
