//! A query for one row by its primary key has the same plan for all values. If clients send it with literals, a shard can
//! still prepare it, and parses and plans it only once.

use pg_query::protobuf::SelectStmt;
use pg_query::{Node, NodeEnum};
use quartet_pgwire::{Bind, Type};

use crate::expression::sides;
use crate::local::column_words;
use crate::merge::value;
use crate::pruning::conjuncts;
use crate::{KeyType, Schema, Statement};

/// The query with parameters in the place of its literals.
#[derive(Debug)]
pub struct Lookup {
    pub sql: String,
    /// `bigint` for a number, 0 for a string.
    pub types: Vec<u32>,
    pub bind: Bind,
}

/// The types that the literals must have. `None` if the template is no lookup.
pub(crate) fn types(schema: &Schema, template: &Statement) -> Option<Vec<u32>> {
    let NodeEnum::SelectStmt(select) = &template.node else { return None };
    let [Node { node: Some(NodeEnum::RangeVar(table)) }] = &select.from_clause[..] else { return None };
    let shape = schema.shapes.get(&table.relname).filter(|it| it.is_plain && !it.primary.is_empty())?;
    let bare = SelectStmt { op: select.op, limit_option: select.limit_option, ..SelectStmt::default() };
    let rest = SelectStmt {
        target_list: Vec::new(),
        from_clause: Vec::new(),
        where_clause: None,
        limit_count: None,
        ..(**select).clone()
    };
    let is_column = |target| {
        let name = value(target).and_then(|it| column_words(it)?.pop());
        name.is_some_and(|name| name == "*" || shape.column(&name).is_some())
    };
    let is_renamed = table.alias.iter().any(|it| !it.colnames.is_empty());
    (rest == bare && !is_renamed && select.target_list.iter().all(is_column)).then_some(())?;
    let (mut types, mut missing) = (Vec::new(), shape.primary.clone());
    let is_parameter = |node: &Node| matches!(node.node, Some(NodeEnum::ParamRef(_)));
    for condition in conjuncts(select.where_clause.as_deref()?) {
        let (column, _) = sides(condition).find(|(_, value)| is_parameter(value))?;
        let column = shape.column(&column_words(column)?.pop()?)?;
        missing.retain(|name| *name != column.name);
        types.push(if KeyType::of_oid(column.oid)? == KeyType::Integer { Type::INT8.oid() } else { 0 });
    }
    if let Some(limit) = &select.limit_count {
        types.push(is_parameter(limit).then_some(Type::INT8.oid())?);
    }
    missing.is_empty().then_some(types)
}
