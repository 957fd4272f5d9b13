//! Goes through the clauses of each query, with the names that each of them can see.

mod from;

use std::collections::BTreeSet;
use std::mem::{replace, take};

use pg_query::protobuf::{
    CoercionForm, CommonTableExpr, MergeMatchKind, MergeStmt, SelectStmt, SubLinkType, WithClause,
};
use pg_query::{Node, NodeEnum, NodeRef};

use crate::bind::bound::{Bound, Field, Origin, Output, Query, QueryId, Term};
use crate::bind::namespace::{Namespace, Visible, are_known};
use crate::bind::naming::derived_name;
use crate::bind::objects::{compares_object_with_number, holds_objects};
use crate::parse::expression::is_system_column;
use crate::parse::node::{as_reference, expands, integer, is_bare_star, items, names, value};
use crate::parse::statement::Statement;
use crate::parse::tree::descend;
use crate::schema::database::Schema;

/// PostgreSQL rejects a longer select list.
const OUTPUTS_MAX: usize = 1664;
/// The columns of all relations of a statement. Those of further relations count as unknown.
const FIELDS_MAX: usize = 200_000;

/// `temporary` has the names of the session's temporary relations. Without them, any unsharded table may be hidden by one.
pub(crate) fn bind<'a>(
    schema: &'a Schema,
    statement: &'a Statement,
    temporary: Option<&'a BTreeSet<String>>,
) -> Bound<'a> {
    let mut binder = Binder {
        schema,
        temporary,
        bound: Bound { functions: schema.portable().clone(), ..Bound::default() },
        namespace: Namespace::default(),
        with: Vec::new(),
        current: 0,
        is_compared: false,
        link: None,
        fields_left: FIELDS_MAX,
    };
    binder.visit(statement.node.to_ref());
    binder.bound.compares_oids = compares_object_with_number(&binder.bound, statement);
    binder.bound
}

impl Statement {
    /// Whether its plan may depend on which of its parameters are OIDs.
    pub fn may_take_oids(&self, schema: &Schema) -> bool {
        let mut shapes = self.scan.relations.iter().filter_map(|(space, name)| schema.shape(space, name));
        schema.shards > 1
            && shapes.any(|shape| shape.columns.iter().any(holds_objects))
            && (self.scan.is_physical || self.depth.with_stack(|| bind(schema, self, None).compares_oids))
    }
}

struct Binder<'a> {
    schema: &'a Schema,
    temporary: Option<&'a BTreeSet<String>>,
    bound: Bound<'a>,
    namespace: Namespace,
    /// The visible WITH queries, the innermost last. Recursive ones have no ID here.
    with: Vec<(&'a CommonTableExpr, Option<QueryId>)>,
    current: QueryId,
    /// See [`Query::is_compared`].
    is_compared: bool,
    /// The [`Query::link`] of the next query.
    link: Option<SubLinkType>,
    fields_left: usize,
}

impl<'a> Binder<'a> {
    fn own(&mut self) -> &mut Query<'a> {
        &mut self.bound.queries[self.current]
    }

    fn expressions(&mut self, nodes: impl IntoIterator<Item = &'a Node>) {
        for node in nodes.into_iter().filter_map(|it| it.node.as_ref()) {
            self.visit(node.to_ref());
        }
    }

    /// Binds all references and queries in a node.
    fn visit(&mut self, node: NodeRef<'a>) {
        let was_compared = self.is_compared;
        descend(node, |node| {
            match node {
                NodeRef::ColumnRef(reference) => _ = self.namespace.resolve(reference, &mut self.bound),
                NodeRef::SubLink(link) => {
                    self.expressions(link.testexpr.as_deref());
                    self.link = Some(link.sub_link_type());
                    self.subquery(link.subselect.as_deref());
                }
                NodeRef::SelectStmt(_)
                | NodeRef::InsertStmt(_)
                | NodeRef::UpdateStmt(_)
                | NodeRef::DeleteStmt(_)
                | NodeRef::MergeStmt(_) => _ = self.query(node),
                _ => {
                    self.is_compared |=
                        matches!(node, NodeRef::FuncCall(it) if it.agg_distinct && !it.agg_order.is_empty());
                    return true;
                }
            }
            false
        });
        self.is_compared = was_compared;
    }

    fn subquery(&mut self, node: Option<&'a Node>) -> Option<QueryId> {
        Some(self.query(node?.node.as_ref()?.to_ref()))
    }

    fn query(&mut self, node: NodeRef<'a>) -> QueryId {
        let (id, visible, is_compared) = (self.bound.queries.len(), self.with.len(), self.is_compared);
        let enclosing = replace(&mut self.current, id);
        self.bound.queries.push(Query {
            node: Some(node),
            link: self.link.take(),
            is_compared,
            ..Query::default()
        });
        self.namespace.outer.push(take(&mut self.namespace.own));
        match node {
            NodeRef::SelectStmt(select) => self.select(select),
            _ => self.change(node),
        }
        self.namespace.own = self.namespace.outer.pop().unwrap_or_default();
        self.with.truncate(visible);
        (self.current, self.is_compared) = (enclosing, is_compared);
        id
    }

    fn with(&mut self, clause: Option<&'a WithClause>) {
        let Some(clause) = clause else { return };
        let queries = clause.ctes.iter().filter_map(|node| match &node.node {
            Some(NodeEnum::CommonTableExpr(query)) => Some(&**query),
            _ => None,
        });
        if clause.recursive {
            self.with.extend(queries.clone().map(|query| (query, None)));
        }
        for query in queries {
            let id = self.subquery(query.ctequery.as_deref());
            self.own().with.extend(id);
            self.with.extend((!clause.recursive).then_some((query, id)));
        }
    }

    fn rows(&mut self, from: impl IntoIterator<Item = &'a Node>, condition: Option<&'a Node>) {
        for item in from {
            let relation = self.item(Some(item));
            self.own().from.push(relation);
        }
        self.own().condition = condition;
        self.expressions(condition);
    }

    fn change(&mut self, node: NodeRef<'a>) {
        let (with, target, returning) = match node {
            NodeRef::InsertStmt(it) => (&it.with_clause, &it.relation, &it.returning_clause),
            NodeRef::UpdateStmt(it) => (&it.with_clause, &it.relation, &it.returning_clause),
            NodeRef::DeleteStmt(it) => (&it.with_clause, &it.relation, &it.returning_clause),
            NodeRef::MergeStmt(it) => (&it.with_clause, &it.relation, &it.returning_clause),
            _ => return,
        };
        self.with(with.as_ref());
        if let NodeRef::InsertStmt(insert) = node {
            self.own().inputs = Vec::from_iter(self.subquery(insert.select_stmt.as_deref()));
        }
        self.own().target = target.as_ref().map(|target| self.table(target));
        match node {
            NodeRef::InsertStmt(it) => {
                self.expressions(&it.cols);
                if let Some(conflict) = &it.on_conflict_clause {
                    self.visit(NodeRef::OnConflictClause(conflict));
                }
            }
            NodeRef::UpdateStmt(it) => {
                self.rows(&it.from_clause, it.where_clause.as_deref());
                self.expressions(&it.target_list);
            }
            NodeRef::DeleteStmt(it) => self.rows(&it.using_clause, it.where_clause.as_deref()),
            NodeRef::MergeStmt(it) => self.merge(it),
            _ => {}
        }
        self.own().first_returned = self.bound.queries.len();
        if let Some(returning) = returning {
            self.list(&returning.exprs);
        }
    }

    /// An action for a row without a match sees only that row.
    fn merge(&mut self, merge: &'a MergeStmt) {
        let targets = self.namespace.own.len();
        self.rows(merge.source_relation.as_deref(), merge.join_condition.as_deref());
        for node in &merge.merge_when_clauses {
            let Some(NodeEnum::MergeWhenClause(clause)) = &node.node else { continue };
            let hidden = match clause.match_kind() {
                MergeMatchKind::MergeWhenNotMatchedByTarget => 0..targets,
                MergeMatchKind::MergeWhenNotMatchedBySource => targets..self.namespace.own.len(),
                _ => 0..0,
            };
            self.without(hidden, |binder| binder.expressions([node]));
        }
        // In RETURNING *, the source comes first.
        self.namespace.own.rotate_left(targets);
    }

    /// Hides some items of the current query during the work.
    fn without<T>(&mut self, items: std::ops::Range<usize>, work: impl FnOnce(&mut Self) -> T) -> T {
        let start = items.start;
        let hidden: Vec<Visible> = self.namespace.own.drain(items).collect();
        let result = work(self);
        self.namespace.own.splice(start..start, hidden);
        result
    }

    fn select(&mut self, select: &'a SelectStmt) {
        let named = |name| Output { field: Field { name, column: None }, ..Output::default() };
        self.with(select.with_clause.as_ref());
        if let (Some(left), Some(right)) = (&select.larg, &select.rarg) {
            let sides = [left, right].map(|side| self.query(NodeRef::SelectStmt(side)));
            self.own().outputs = self.column_names(sides[0]).into_iter().map(named).collect();
            self.own().inputs = sides.into();
        }
        if let Some(first) = select.values_lists.first() {
            self.expressions(&select.values_lists);
            let is_known = !select.values_lists.iter().flat_map(items).any(expands);
            let columns = (1..=items(first).len()).map(|number| is_known.then(|| format!("column{number}")));
            self.own().outputs = columns.map(named).collect();
            // ORDER BY can use these columns in expressions.
            self.add(Origin::Other, None, None, vec![None]);
        }
        self.rows(&select.from_clause, select.where_clause.as_deref());
        self.is_compared |= !select.group_clause.is_empty()
            || !(select.distinct_clause.is_empty() || select.sort_clause.is_empty());
        if self.own().link == Some(SubLinkType::ExistsSublink)
            && let [only] = &select.target_list[..]
            && let star @ Some(_) = value(only).filter(|it| is_bare_star(it))
            && [&select.group_clause, &select.distinct_clause, &select.sort_clause]
                .iter()
                .all(|it| it.is_empty())
        {
            // EXISTS uses none of these columns.
            let outputs = self.namespace.fields().take(OUTPUTS_MAX).map(|it| Output {
                field: it.clone(),
                value: None,
                star,
            });
            self.bound.queries[self.current].outputs = outputs.collect();
        } else {
            self.list(&select.target_list);
        }
        self.own().groups = self.groups(&select.group_clause);
        self.own().order =
            select.sort_clause.iter().filter_map(value).map(|it| self.term(it, false)).collect();
        let distinct_on = select.distinct_clause.iter().filter(|it| it.node.is_some());
        self.own().distinct_on = distinct_on.map(|it| self.term(it, false)).collect();
        let rest = [&select.having_clause, &select.limit_count, &select.limit_offset];
        self.expressions(rest.into_iter().filter_map(Option::as_deref).chain(&select.window_clause));
    }

    fn column_names(&self, query: QueryId) -> Vec<Option<String>> {
        self.bound.queries[query].outputs.iter().map(|output| output.field.name.clone()).collect()
    }

    fn list(&mut self, targets: &'a [Node]) {
        for target in targets {
            let (Some(NodeEnum::ResTarget(item)), Some(node)) = (&target.node, value(target)) else {
                continue;
            };
            if let Some(star) = as_reference(node).filter(|_| expands(node)) {
                let mut fields = self.namespace.resolve(star, &mut self.bound);
                if self.own().outputs.len() + fields.len() > OUTPUTS_MAX || !self.has_room(fields.len()) {
                    fields = vec![Field::default()];
                }
                self.own().outputs.extend(fields.into_iter().map(|field| Output {
                    field,
                    value: None,
                    star: Some(node),
                }));
                continue;
            }
            self.expressions([node]);
            let name =
                if item.name.is_empty() { derived_name(node, &self.bound) } else { Some(item.name.clone()) };
            let field = Field { name: name.filter(|_| !expands(node)), column: self.bound.column(node) };
            self.own().outputs.push(Output { field, value: Some(node), star: None });
        }
    }

    fn has_room(&mut self, fields: usize) -> bool {
        self.fields_left = self.fields_left.saturating_sub(fields);
        self.fields_left > 0
    }

    /// `GROUP BY (a, b)` means `GROUP BY a, b`.
    fn groups(&mut self, nodes: &'a [Node]) -> Vec<Term<'a>> {
        let terms = |written: &'a Node| match &written.node {
            Some(NodeEnum::RowExpr(row)) if row.row_format() == CoercionForm::CoerceImplicitCast => {
                self.groups(&row.args)
            }
            Some(NodeEnum::GroupingSet(set)) => {
                self.groups(&set.content);
                vec![Term { written, output: None, value: None, column: None }]
            }
            _ => vec![self.term(written, true)],
        };
        nodes.iter().flat_map(terms).collect()
    }

    /// A number or a bare name means an output. Only in GROUP BY, a column of the query's own FROM comes first.
    fn term(&mut self, written: &'a Node, is_group: bool) -> Term<'a> {
        let (query, unbound) =
            (&self.bound.queries[self.current], Term { written, output: None, value: None, column: None });
        let of_output = |at: usize| Term {
            written,
            output: Some(at),
            value: query.outputs[at].value,
            column: query.outputs[at].field.column,
        };
        if let Some(number) = integer(written) {
            let at = usize::try_from(number).ok().and_then(|number| number.checked_sub(1));
            return at.filter(|at| query.output(*at).is_some()).map_or(unbound, of_output);
        }
        let has_table = query.from.iter().any(|relation| self.bound.table(*relation).is_some());
        if let Some(reference) = as_reference(written)
            && let [name] = &names(&reference.fields)[..]
            && !(is_group && self.namespace.fields().any(|it| it.name.as_ref() == Some(name)))
            && !(is_group && has_table && name == "tableoid")
        {
            let may_be_input = is_group && (is_system_column(name) || !are_known(self.namespace.fields()));
            // PostgreSQL accepts several outputs of that name only if they are equal.
            let found = query.outputs.iter().position(|it| it.field.name.as_ref() == Some(name));
            if let Some(at) = found.filter(|_| !may_be_input) {
                return of_output(at);
            }
            if may_be_input || !are_known(query.outputs.iter().map(|it| &it.field)) {
                self.namespace.resolve_bare(name, reference.location, false, &mut self.bound);
                return unbound;
            }
        }
        self.expressions([written]);
        Term { value: Some(written), column: self.bound.column(written), ..unbound }
    }
}
