//! Converts between syntax trees and the SQL that the router writes.

use std::mem::{Discriminant, discriminant};

use pg_query::protobuf::{self, RawStmt, ResTarget, SelectStmt};
use pg_query::{Node, NodeEnum, NodeRef};
use quartet_pgwire::{SqlError, SqlState};

use crate::parse::tree::{Part, walk};

/// Converts an expression to SQL.
pub(crate) fn sql(node: &Node) -> Result<String, SqlError> {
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

pub(crate) fn statement_sql(node: NodeEnum) -> Result<String, SqlError> {
    let stmt = RawStmt { stmt: Some(Box::new(Node { node: Some(node) })), stmt_location: 0, stmt_len: 0 };
    let tree = protobuf::ParseResult { version: 0, stmts: vec![stmt] };
    pg_query::deparse(&tree, pg_query::DeparseOptions::default()).map_err(|why| {
        SqlError::unsupported(format!("cannot rewrite this statement for the shards: {why}"), "Simplify it.")
    })
}

/// False if the SQL that is printed for a query with subqueries has another structure, for example without parentheses.
pub(crate) fn is_printable(select: &SelectStmt) -> bool {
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
pub(crate) fn parse(text: &str) -> Result<Node, SqlError> {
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
