//! Reads single nodes of a syntax tree.

use pg_query::protobuf::a_const::Val;
use pg_query::protobuf::{self, AExprKind, BoolExprType, ColumnRef, FuncCall, InsertStmt};
use pg_query::{Node, NodeEnum};

/// The direct parts of an expression. `None` for unsupported kinds of expressions.
macro_rules! parts {
    ($name:ident, $iter:ident, $whole:ident, $part:ident $(, $mutable:tt)?) => {
        pub(crate) fn $name(node: &$($mutable)? Node) -> Option<Vec<&$($mutable)? Node>> {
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
                NodeEnum::NamedArgExpr(it) => parts.extend(it.arg.$part()),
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

pub(crate) fn kind(node: &NodeEnum) -> String {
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

/// The parts of a name such as `schema.table`, with `*` for a star.
pub(crate) fn names(nodes: &[Node]) -> Vec<String> {
    let word = |node: &Node| match &node.node {
        Some(NodeEnum::String(text)) => text.sval.clone(),
        Some(NodeEnum::AStar(_)) => "*".to_owned(),
        _ => String::new(),
    };
    nodes.iter().map(word).collect()
}

/// The name of a function without its database, which PostgreSQL checks. Of the schemas, only `pg_catalog` is omitted, so that
/// users' functions differ from built-in ones.
pub(crate) fn function_name(call: &FuncCall) -> String {
    let mut names = names(&call.funcname[call.funcname.len().saturating_sub(2)..]);
    if names.first().is_some_and(|schema| schema == "pg_catalog") {
        names.remove(0);
    }
    names.join(".")
}

/// Both readings of `left = right`.
pub(crate) fn sides(node: &Node) -> impl Iterator<Item = (&Node, &Node)> {
    let pair = match &node.node {
        Some(NodeEnum::AExpr(it)) if it.kind() == AExprKind::AexprOp && names(&it.name) == ["="] => {
            it.lexpr.as_deref().zip(it.rexpr.as_deref())
        }
        _ => None,
    };
    pair.into_iter().flat_map(|(left, right)| [(left, right), (right, left)])
}

/// The expression of a select list or ORDER BY item.
pub(crate) fn value(node: &Node) -> Option<&Node> {
    match &node.node {
        Some(NodeEnum::ResTarget(target)) => target.val.as_deref(),
        Some(NodeEnum::SortBy(sort)) => sort.node.as_deref(),
        _ => None,
    }
}

pub(crate) fn integer(node: &Node) -> Option<i32> {
    match &node.node {
        Some(NodeEnum::AConst(constant)) => match &constant.val {
            Some(Val::Ival(number)) => Some(number.ival),
            _ => None,
        },
        _ => None,
    }
}

/// The rows of an INSERT that has only VALUES.
pub(crate) fn values(statement: &InsertStmt) -> Option<Vec<&[Node]>> {
    let Some(NodeEnum::SelectStmt(select)) = statement.select_stmt.as_deref()?.node.as_ref() else {
        return None;
    };
    let plain = select.with_clause.is_none()
        && select.sort_clause.is_empty()
        && select.limit_count.is_none()
        && select.limit_offset.is_none()
        && !select.values_lists.is_empty();
    plain.then(|| select.values_lists.iter().map(items).collect())
}

pub(crate) fn items(list: &Node) -> &[Node] {
    match &list.node {
        Some(NodeEnum::List(list)) => &list.items,
        Some(NodeEnum::RowExpr(row)) => &row.args,
        _ => &[],
    }
}

pub(crate) fn conjuncts(node: &Node) -> Vec<&Node> {
    match &node.node {
        Some(NodeEnum::BoolExpr(all)) if all.boolop() == BoolExprType::AndExpr => {
            all.args.iter().flat_map(conjuncts).collect()
        }
        _ => vec![node],
    }
}

pub(crate) fn name_node(name: String) -> Node {
    Node { node: Some(NodeEnum::String(protobuf::String { sval: name })) }
}

pub(crate) fn as_reference(node: &Node) -> Option<&ColumnRef> {
    if let Some(NodeEnum::ColumnRef(reference)) = &node.node { Some(reference) } else { None }
}

pub(crate) fn ends_with_star(parts: &[Node]) -> bool {
    matches!(parts.last(), Some(Node { node: Some(NodeEnum::AStar(_)) }))
}

pub(crate) fn is_bare_star(node: &Node) -> bool {
    as_reference(node).is_some_and(|it| it.fields.len() == 1 && ends_with_star(&it.fields))
}

/// Whether an item of a list stands for several columns.
pub(crate) fn expands(node: &Node) -> bool {
    match &value(node).unwrap_or(node).node {
        Some(NodeEnum::ColumnRef(it)) => ends_with_star(&it.fields),
        Some(NodeEnum::AIndirection(it)) => ends_with_star(&it.indirection),
        _ => false,
    }
}
