//! Finds comparisons of `regclass` and similar types with numbers, such as a column of the type `oid`.
//!
//! An object has another OID on each shard. The router translates values of `regclass` that move, but cannot know what a
//! number means. Clients know the OIDs of shard 0, so only that shard can make such a comparison.

use std::collections::HashMap;

use pg_query::protobuf::SubLink;
use pg_query::{Node, NodeEnum, NodeRef};
use quartet_pgwire::SqlError;

use crate::bind::bound::{Bound, ColumnId, Origin, QueryId};
use crate::parse::expression::{is_local_type, is_one_of};
use crate::parse::node::{function_name, items, names, parts};
use crate::parse::tree::{Part, walk};
use crate::schema::shape::Column;

pub(super) fn compares_object_with_number(bound: &Bound<'_>, statement: &NodeEnum) -> bool {
    let mut shapes = (0..bound.relations.len()).filter_map(|relation| bound.table(relation)?.shape);
    if !shapes.any(|shape| shape.columns.iter().any(holds_objects)) {
        return false;
    }

    let mut finder = Finder { bound, outputs: HashMap::new(), is_found: false };
    walk(statement, |part| {
        if let Part::Node(node) = part {
            finder.visit(node);
        }
    });
    for relation in &bound.relations {
        let Origin::Join(join) = &relation.origin else { continue };
        for sides in &join.using {
            let kinds = sides.map(|side| finder.column(side));
            finder.note(kinds);
        }
    }
    finder.is_found
}

/// For a change that other shards would have to make.
pub(crate) fn refuse_comparison() -> SqlError {
    SqlError::unsupported(
        "a change on multiple shards cannot compare a value of regclass or a similar type with a number",
        "An object has another OID on each shard. Give both columns the type regclass, or compare the name as text.",
    )
}

pub(crate) fn holds_objects(column: &Column) -> bool {
    is_object_type(column.base.trim_end_matches("[]"))
}

fn is_object_type(name: &str) -> bool {
    name.starts_with("reg") && is_local_type(name)
}

/// What an expression is, if it is compared with an object. An expression has the highest kind of its parts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Number,
    /// NULL, a variable of stored code, or what is computed from an object.
    Unknown,
    Object,
}

struct Finder<'a> {
    bound: &'a Bound<'a>,
    /// The kinds that are known, by query and position.
    outputs: HashMap<(QueryId, usize), Kind>,
    is_found: bool,
}

impl Finder<'_> {
    fn visit(&mut self, node: NodeRef<'_>) {
        match node {
            NodeRef::AExpr(test)
                if is_one_of("= <> < > <= >=", &names(&test.name).pop().unwrap_or_default()) =>
            {
                if let Some((left, right)) = test.lexpr.as_deref().zip(test.rexpr.as_deref()) {
                    self.compare(left, right);
                }
            }
            NodeRef::CaseExpr(case) => {
                for branch in &case.args {
                    if let Some(NodeEnum::CaseWhen(when)) = &branch.node
                        && let Some((left, right)) = case.arg.as_deref().zip(when.expr.as_deref())
                    {
                        self.compare(left, right);
                    }
                }
            }
            NodeRef::SubLink(link) => self.compare_with_query(link),
            _ => {}
        }
    }

    fn compare(&mut self, left: &Node, right: &Node) {
        match (&left.node, &right.node) {
            (_, Some(NodeEnum::List(list))) => list.items.iter().for_each(|item| self.compare(left, item)),
            (Some(NodeEnum::RowExpr(left)), Some(NodeEnum::RowExpr(right))) => {
                left.args.iter().zip(&right.args).for_each(|(left, right)| self.compare(left, right));
            }
            _ => {
                let kinds = [left, right].map(|side| self.expression(side));
                self.note(kinds);
            }
        }
    }

    /// IN, ANY and ALL.
    fn compare_with_query(&mut self, link: &SubLink) {
        let query = self.bound.query_of(link.subselect.as_deref());
        let Some((tested, query)) = link.testexpr.as_deref().zip(query) else { return };

        let tested = if items(tested).is_empty() { std::slice::from_ref(tested) } else { items(tested) };
        for (at, value) in tested.iter().enumerate() {
            let kinds = [self.expression(value), self.output(query, at)];
            self.note(kinds);
        }
    }

    fn note(&mut self, kinds: [Kind; 2]) {
        self.is_found |= kinds.contains(&Kind::Object) && kinds.contains(&Kind::Number);
    }

    fn expression(&mut self, node: &Node) -> Kind {
        let is_object = match &node.node {
            Some(NodeEnum::AConst(constant)) if constant.isnull => return Kind::Unknown,
            Some(NodeEnum::ColumnRef(_)) => return self.column(self.bound.column(node)),
            Some(NodeEnum::SubLink(link)) => {
                let query = self.bound.query_of(link.subselect.as_deref());
                return query.map_or(Kind::Unknown, |query| self.output(query, 0));
            }
            Some(NodeEnum::TypeCast(cast)) => {
                cast.type_name.iter().any(|it| names(&it.names).last().is_some_and(|it| is_object_type(it)))
            }
            Some(NodeEnum::FuncCall(call)) => {
                function_name(call).strip_prefix("to_").is_some_and(is_object_type)
            }
            Some(NodeEnum::AExpr(_) | NodeEnum::NullTest(_)) => false,
            _ => return self.highest_of_parts(node),
        };
        if is_object { Kind::Object } else { self.highest_of_parts(node).min(Kind::Unknown) }
    }

    fn highest_of_parts(&mut self, node: &Node) -> Kind {
        let Some(parts) = parts(node) else { return Kind::Unknown };
        parts.into_iter().map(|part| self.expression(part)).max().unwrap_or(Kind::Number)
    }

    fn column(&mut self, column: Option<ColumnId>) -> Kind {
        let (bound, Some(column)) = (self.bound, column) else { return Kind::Unknown };
        match &bound.relations[column.relation].origin {
            Origin::Table(_) if bound.definition(column).is_some_and(holds_objects) => Kind::Object,
            Origin::Table(_) | Origin::Other => Kind::Number,
            Origin::Subquery(query) | Origin::With(query) => self.output(*query, column.at),
            Origin::Join(join) => {
                join.using.get(column.at).map_or(Kind::Unknown, |[left, _]| self.column(*left))
            }
        }
    }

    fn output(&mut self, id: QueryId, at: usize) -> Kind {
        if let Some(known) = self.outputs.get(&(id, at)) {
            return *known;
        }

        let query = &self.bound.queries[id];
        let first_row = query.select().and_then(|select| select.values_lists.first());
        let output = query.output(at);
        let value = first_row.and_then(|row| items(row).get(at)).or_else(|| output?.value);
        let kind = match (&query.inputs[..], value) {
            ([left, right], _) => self.output(*left, at).max(self.output(*right, at)),
            (_, Some(value)) => self.expression(value),
            _ => self.column(output.and_then(|output| output.field.column)),
        };
        self.outputs.insert((id, at), kind);
        kind
    }
}
