//! Restrictions from equalities between two sources. `own` is the side of the restricted source, and `other` the driver's.

use std::collections::BTreeSet;

use pg_query::protobuf::{SubLink, SubLinkType};
use pg_query::{Node, NodeEnum};
use postgres_protocol::escape::escape_identifier;

use super::{Finder, Restriction, Trace, Value, is_row_by_row};
use crate::bind::bound::{ColumnId, QueryId, RelationId};
use crate::parse::expression::is_one_of;
use crate::parse::node::{conjuncts, integer, items, names, parts, sides};
use crate::parse::print::sql;

/// The position of `own` in the two results of [`sides`].
const OWN_SIDES: [Side; 2] = [Side::Left, Side::Right];

/// Two sources that equalities connect. Equalities with the same [`Trace::path`]s compare the same two rows.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pair {
    restricted: usize,
    restricted_path: Vec<RelationId>,
    driver: usize,
    driver_path: Vec<RelationId>,
}

/// The equalities of one [`Pair`].
#[derive(Default)]
pub(super) struct Equalities {
    /// How many of the driver's first columns need a name.
    driver_columns: usize,
    conditions: BTreeSet<String>,
    /// The comparison may have another collation than the driver's column.
    may_mix_collations: bool,
}

/// A side of `=`. A restriction keeps the order of the statement, so that PostgreSQL chooses the same operator.
#[derive(Clone, Copy)]
enum Side {
    Left,
    Right,
}

impl Finder<'_> {
    /// Makes one restriction of the equalities of each pair.
    pub(super) fn finish_equalities(&mut self) {
        let alias = &self.driver_alias;
        for (pair, equalities) in std::mem::take(&mut self.equalities) {
            let rows = &self.lineage.rows[&pair.driver];
            let columns: Vec<_> = (0..equalities.driver_columns).map(|at| format!("{alias}{at}")).collect();
            let columns = columns.join(", ");
            let all = Vec::from_iter(equalities.conditions).join(" AND ");

            // For a semi-join, PostgreSQL may make the driver's values distinct by their own collation, not by that of the
            // comparison, and then repeats or loses rows. IS TRUE prevents the semi-join.
            let end = if equalities.may_mix_collations { " IS TRUE" } else { "" };

            let condition = format!("EXISTS (SELECT FROM ({rows}) AS {alias} ({columns}) WHERE {all}){end}");
            self.found.push((pair.restricted, Restriction { drivers: [pair.driver].into(), condition }));
        }
    }

    /// One column of `JOIN … USING`.
    pub(super) fn add_using(&mut self, relation: RelationId, [left, right]: [ColumnId; 2]) {
        for (own, other) in [(left, right), (right, left)] {
            if self.is_column_of(own, relation) {
                let own_side = if own == left { Side::Left } else { Side::Right };
                self.add_values(Value::Column(own), Value::Column(other), own_side);
            }
        }
    }

    /// A condition of the form `a = b`.
    pub(super) fn add_written_equality(&mut self, relation: RelationId, condition: &Node) {
        for ((own, other), own_side) in sides(condition).zip(OWN_SIDES) {
            if let Some(own_column) = self.bound.column(own)
                && let Some(other_value) = self.as_value(other)
            {
                if self.is_column_of(own_column, relation) {
                    self.add_values(Value::Column(own_column), other_value, own_side);
                }
            } else {
                self.add_expressions(relation, condition, own, other);
            }
        }
    }

    pub(super) fn add_in_or_exists(&mut self, relation: RelationId, condition: &Node) -> Option<()> {
        let Some(NodeEnum::SubLink(link)) = &condition.node else { return None };
        let subquery = self.bound.query_of(link.subselect.as_deref())?;

        match link.sub_link_type() {
            SubLinkType::AnySublink => self.add_in(relation, link, subquery),
            SubLinkType::ExistsSublink => self.add_exists(relation, subquery),
            _ => None,
        }
    }

    /// `a IN (SELECT …)`, `(a, b) IN (SELECT …)` or `a = ANY (SELECT …)`. Each side can restrict the other.
    fn add_in(&mut self, relation: RelationId, link: &SubLink, subquery: QueryId) -> Option<()> {
        // IN has no operator.
        if names(&link.oper_name).iter().any(|name| name != "=") {
            return None;
        }

        let tested = link.testexpr.as_deref()?;
        let tested = if items(tested).is_empty() { std::slice::from_ref(tested) } else { items(tested) };
        let columns: Vec<ColumnId> =
            tested.iter().map(|node| self.bound.column(node)).collect::<Option<_>>()?;

        for (at, column) in columns.into_iter().enumerate() {
            if self.is_column_of(column, relation) {
                self.add_values(Value::Column(column), Value::Output(subquery, at), Side::Left);
                self.add_values(Value::Output(subquery, at), Value::Column(column), Side::Right);
            }
        }
        Some(())
    }

    /// `EXISTS (SELECT … WHERE own = other)`.
    fn add_exists(&mut self, relation: RelationId, subquery: QueryId) -> Option<()> {
        let bound = self.bound;
        let subquery = &bound.queries[subquery];
        // With an aggregate, the subquery has a row even if nothing matches.
        if !is_row_by_row(bound, subquery.select()?) {
            return None;
        }

        for condition in conjuncts(subquery.condition?) {
            for ((own, other), own_side) in sides(condition).zip(OWN_SIDES) {
                if let Some(own) = bound.column(own)
                    && let Some(other) = bound.column(other)
                    && self.is_column_of(own, relation)
                {
                    self.add_values(Value::Column(own), Value::Column(other), own_side);
                }
            }
        }
        Some(())
    }

    /// An equality of two columns. It is not true for the NULLs of an outer join, so padded rows need no care.
    fn add_values(&mut self, own: Value, other: Value, own_side: Side) -> Option<()> {
        let own = self.lineage.trace(self.bound, own)?;
        let other = self.lineage.trace(self.bound, other)?;

        let own_name = own.name.clone()?.map(|part| escape_identifier(&part)).join(".");
        let other_name = self.driver_column(other.at).join(".");
        let condition = match own_side {
            Side::Left => format!("{own_name} = {other_name}"),
            Side::Right => format!("{other_name} = {own_name}"),
        };

        let may_mix_collations = own.is_deterministic != Some(true) && other.is_deterministic != Some(false);
        self.add_to_pair(own, other, condition, may_mix_collations)
    }

    /// An equality of expressions on two tables of one query, such as `lower(a.mail) = lower(b.mail)`.
    fn add_expressions(
        &mut self,
        relation: RelationId,
        condition: &Node,
        own: &Node,
        other: &Node,
    ) -> Option<()> {
        let bound = self.bound;
        let own = self.last_column_of_one_relation(own)?;
        let other = self.last_column_of_one_relation(other)?;
        let is_same_query = bound.relations[other.relation].query == bound.relations[relation].query;
        if own.relation != relation || !is_same_query {
            return None;
        }

        // An expression can have a value for the NULLs of an outer join.
        let own = self.trace_unpadded(own, condition)?;
        let other = self.trace_unpadded(other, condition)?;

        let table = bound.table(relation)?;
        let shape = table.shape?;
        let renamed = bound.references.renamed(condition, |column| {
            if column.relation == relation {
                [table.alias().to_owned(), shape.columns[column.at].name.clone()]
            } else {
                self.driver_column(column.at)
            }
        });

        let may_mix_collations = !self.is_deterministic(condition);
        self.add_to_pair(own, other, format!("({})", sql(&renamed).ok()?), may_mix_collations)
    }

    fn add_to_pair(
        &mut self,
        own: Trace,
        other: Trace,
        condition: String,
        may_mix_collations: bool,
    ) -> Option<()> {
        let [own_alias, _] = own.name?;
        let can_drive = own.source != other.source && self.lineage.rows.contains_key(&other.source);
        if !can_drive || own_alias == self.driver_alias {
            return None;
        }

        let pair = Pair {
            restricted: own.source,
            restricted_path: own.path,
            driver: other.source,
            driver_path: other.path,
        };
        let equalities = self.equalities.entry(pair).or_default();
        equalities.driver_columns = equalities.driver_columns.max(other.at + 1);
        equalities.may_mix_collations |= may_mix_collations;
        equalities.conditions.insert(condition);
        Some(())
    }

    /// The expression as a value that the lineage can trace: a column, or a subquery with `LIMIT 1`.
    fn as_value(&self, node: &Node) -> Option<Value> {
        if let Some(column) = self.bound.column(node) {
            return Some(Value::Column(column));
        }

        let Some(NodeEnum::SubLink(link)) = &node.node else { return None };
        let query = self.bound.query_of(link.subselect.as_deref())?;
        let limit = self.bound.queries[query].select()?.limit_count.as_deref().and_then(integer);
        let is_one_value = link.sub_link_type() == SubLinkType::ExprSublink && limit == Some(1);
        is_one_value.then_some(Value::Output(query, 0))
    }

    /// The column with the highest position, if the expression depends only on columns of one relation.
    fn last_column_of_one_relation(&self, node: &Node) -> Option<ColumnId> {
        let inputs = self.inputs([node])?;
        let last = *inputs.columns.last()?;
        (!inputs.has_subquery && inputs.are_columns_of(last.relation)).then_some(last)
    }

    /// A column of USING counts for the relation that gives it its value.
    fn is_column_of(&self, column: ColumnId, relation: RelationId) -> bool {
        self.bound.source(column).is_some_and(|column| column.relation == relation)
    }

    /// The alias and the name of a driver's column inside of a restriction.
    fn driver_column(&self, at: usize) -> [String; 2] {
        [self.driver_alias.clone(), format!("{}{at}", self.driver_alias)]
    }

    /// Whether all collations in the expression compare bytes.
    fn is_deterministic(&self, node: &Node) -> bool {
        let is_node_deterministic = match &node.node {
            Some(NodeEnum::ColumnRef(_)) => {
                let column = self.bound.column(node).and_then(|column| self.bound.definition(column));
                column.is_some_and(|column| column.deterministic)
            }
            // A cast to a domain can set a collation.
            Some(NodeEnum::TypeCast(cast)) => {
                let first_word = cast.type_name.iter().flat_map(|name| names(&name.names)).next();
                first_word.is_some_and(|word| is_one_of("pg_catalog text uuid date int4 int8", &word))
            }
            Some(NodeEnum::CollateClause(_)) => false,
            _ => true,
        };
        is_node_deterministic && parts(node).into_iter().flatten().all(|part| self.is_deterministic(part))
    }
}
