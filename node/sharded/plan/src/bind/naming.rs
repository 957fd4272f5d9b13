//! The name that PostgreSQL gives an expression without AS. It follows `FigureColname` in `parse_target.c`.

use pg_query::protobuf::{AExprKind, MinMaxOp, SubLinkType};
use pg_query::{Node, NodeEnum};

use crate::bind::bound::Bound;

/// `None` if it is not known. The subqueries of the expression must be bound.
pub(super) fn derived_name(node: &Node, bound: &Bound<'_>) -> Option<String> {
    let (Name::Strong(name) | Name::Weak(name)) = figure(Some(node), bound)?;
    Some(name)
}

enum Name {
    Strong(String),
    /// A cast or a CASE around the expression replaces it.
    Weak(String),
}

fn figure(node: Option<&Node>, bound: &Bound<'_>) -> Option<Name> {
    let nameless = || Some(Name::Weak("?column?".into()));
    let last = |parts: &[Node]| {
        parts.iter().rev().find_map(|part| match &part.node {
            Some(NodeEnum::String(name)) => Some(name.sval.clone()),
            _ => None,
        })
    };
    let or_weak = |inner: Option<&Node>, name: String| match figure(inner, bound)? {
        Name::Weak(_) => Some(Name::Weak(name)),
        strong @ Name::Strong(_) => Some(strong),
    };
    let Some(node) = node else { return nameless() };
    Some(Name::Strong(match node.node.as_ref()? {
        NodeEnum::ColumnRef(it) => last(&it.fields)?,
        NodeEnum::FuncCall(it) => last(&it.funcname)?,
        NodeEnum::AIndirection(it) => {
            return last(&it.indirection).map(Name::Strong).or_else(|| figure(it.arg.as_deref(), bound));
        }
        NodeEnum::CollateClause(it) => return figure(it.arg.as_deref(), bound),
        NodeEnum::TypeCast(it) => return or_weak(it.arg.as_deref(), last(&it.type_name.as_ref()?.names)?),
        NodeEnum::CaseExpr(it) => return or_weak(it.defresult.as_deref(), "case".into()),
        NodeEnum::SubLink(it) => match it.sub_link_type() {
            SubLinkType::ExistsSublink => "exists".into(),
            SubLinkType::ArraySublink => "array".into(),
            SubLinkType::ExprSublink => {
                bound.queries[bound.query_of(it.subselect.as_deref())?].output(0)?.field.name.clone()?
            }
            _ => return nameless(),
        },
        NodeEnum::SqlvalueFunction(it) => {
            it.op().as_str_name().strip_prefix("SVFOP_")?.trim_end_matches("_N").to_lowercase()
        }
        NodeEnum::AExpr(it) if it.kind() == AExprKind::AexprNullif => "nullif".into(),
        NodeEnum::MinMaxExpr(it) if it.op() == MinMaxOp::IsGreatest => "greatest".into(),
        NodeEnum::MinMaxExpr(_) => "least".into(),
        NodeEnum::AArrayExpr(_) => "array".into(),
        NodeEnum::RowExpr(_) => "row".into(),
        NodeEnum::CoalesceExpr(_) => "coalesce".into(),
        NodeEnum::GroupingFunc(_) => "grouping".into(),
        NodeEnum::AExpr(_)
        | NodeEnum::AConst(_)
        | NodeEnum::ParamRef(_)
        | NodeEnum::BoolExpr(_)
        | NodeEnum::NullTest(_)
        | NodeEnum::BooleanTest(_) => return nameless(),
        _ => return None,
    }))
}
