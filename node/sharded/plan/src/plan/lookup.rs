//! A query for one row by its primary key has the same plan for all values. If clients send it with literals, a shard can
//! still prepare it, and parses and plans it only once.

use std::collections::BTreeSet;

use pg_query::protobuf::SelectStmt;
use pg_query::{Node, NodeEnum};
use quartet_pgwire::Type;

use crate::bind::binder::bind;
use crate::parse::node::{conjuncts, sides};
use crate::parse::statement::Statement;
use crate::schema::database::Schema;
use crate::schema::placement::KeyType;

/// The types that the literals must have. `None` if the template is no lookup.
pub(crate) fn lookup_types(schema: &Schema, template: &Statement) -> Option<Vec<u32>> {
    let NodeEnum::SelectStmt(select) = &template.node else { return None };
    let temporary = BTreeSet::new();
    let bound = bind(schema, template, Some(&temporary));
    let query = bound.queries.first()?;
    let [table] = query.from[..] else { return None };
    let shape = bound.table(table)?.shape.filter(|it| it.is_plain && !it.primary.is_empty())?;
    let bare = SelectStmt { op: select.op, limit_option: select.limit_option, ..SelectStmt::default() };
    let rest = SelectStmt {
        target_list: Vec::new(),
        from_clause: Vec::new(),
        where_clause: None,
        limit_count: None,
        ..(**select).clone()
    };
    (rest == bare && query.outputs.iter().all(|it| it.field.column.is_some())).then_some(())?;
    let (mut types, mut missing) = (Vec::new(), shape.primary.clone());
    let is_parameter = |node: &Node| matches!(node.node, Some(NodeEnum::ParamRef(_)));
    for condition in conjuncts(select.where_clause.as_deref()?) {
        let (column, _) = sides(condition).find(|(_, value)| is_parameter(value))?;
        let column = bound.definition(bound.column(column)?)?;
        missing.retain(|name| *name != column.name);
        types.push(if KeyType::of_oid(column.oid)? == KeyType::Integer { Type::INT8.oid() } else { 0 });
    }
    if let Some(limit) = &select.limit_count {
        types.push(is_parameter(limit).then_some(Type::INT8.oid())?);
    }
    missing.is_empty().then_some(types)
}
