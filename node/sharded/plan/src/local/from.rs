//! FROM and WHERE: which rows of sharded tables must meet, and whether they are on the same shard.

use pg_query::protobuf::{JoinExpr, JoinType, RangeVar, SubLinkType};
use pg_query::{Node, NodeEnum};

use super::scope::{ANCHORED, Field, Output, Row, Scope, ShardKey, position};
use super::{Calls, Proof};
use crate::expression::{names, sides};
use crate::pruning::conjuncts;
use crate::schema::Location;

impl Proof<'_> {
    /// Adds the items to the row of `scope`. The result has at most one group.
    pub(super) fn from(&self, items: &[Node], condition: Option<&Node>, scope: Scope<'_>) -> Option<Row> {
        let mut row = scope.row.clone();
        for item in items {
            let next = self.item(item, Scope { row: &row, ..scope })?;
            row = row.and(next);
        }
        row.unite(self.links(condition, Scope { row: &row, ..scope })?);
        (row.groups.len() <= 1).then_some(row)
    }

    /// The row of `scope` has the items before this one.
    fn item(&self, node: &Node, scope: Scope<'_>) -> Option<Row> {
        match node.node.as_ref()? {
            NodeEnum::RangeVar(table) => self.table(table, scope),
            NodeEnum::JoinExpr(join)
                if !join.is_natural && join.alias.is_none() && join.join_using_alias.is_none() =>
            {
                self.join(join, scope)
            }
            NodeEnum::RangeSubselect(select) => {
                let row = if select.lateral { scope.row } else { &Row::default() };
                let output = self.subquery(select.subquery.as_deref(), Scope { row, ..scope })?;
                Some(Row::of(output, "", select.alias.as_ref(), self.new_group()))
            }
            _ => None,
        }
    }

    pub(super) fn table(&self, table: &RangeVar, scope: Scope<'_>) -> Option<Row> {
        let output = if self.scan.query_uses.contains(&table.location) {
            scope.query(&table.relname)?.clone()
        } else {
            let sharded = match self.schema.location(&table.schemaname, &table.relname) {
                Location::Sharded(at) => Some(at),
                Location::Reference => None,
                Location::FirstShard | Location::Catalog => return None,
            };
            let field = |name: &String| {
                let table = sharded
                    .filter(|at| self.schema.trusted_sharding(*at).is_some_and(|it| it.column == *name));
                Field {
                    name: Some(name.clone()),
                    key: table.map(|table| ShardKey { table, group: ANCHORED, is_padded: false }),
                }
            };
            let fields = self.schema.table(&table.relname)?.columns.iter().map(field).collect();
            Output { fields, is_spread: sharded.is_some() }
        };
        Some(Row::of(output, &table.relname, table.alias.as_ref(), self.new_group()))
    }

    fn new_group(&self) -> usize {
        self.last_group.update(|last| last + 1);
        self.last_group.get()
    }

    fn join(&self, join: &JoinExpr, scope: Scope<'_>) -> Option<Row> {
        let left = self.item(join.larg.as_deref()?, scope)?;
        let right =
            self.item(join.rarg.as_deref()?, Scope { row: &scope.row.clone().and(left.clone()), ..scope })?;
        let padded = match join.jointype() {
            JoinType::JoinInner => [false, false],
            JoinType::JoinLeft => [false, true],
            JoinType::JoinRight => [true, false],
            _ => [true, true],
        };
        let (mut both, mut merged, mut links) = ([left, right], Row::default(), Vec::new());
        for (side, is_padded) in both.iter_mut().zip(padded) {
            side.keys().for_each(|key| key.is_padded |= is_padded);
        }
        for name in names(&join.using_clause) {
            let [left, right] =
                both.each_mut().map(|side| Some(side.fields.remove(position(&side.fields, &name)?)));
            let keys = [left?.key, right?.key];
            let link = self.link(keys[0], keys[1]);
            links.extend(link);
            merged.fields.push(Field { name: Some(name), key: link.and(keys[usize::from(padded[0])]) });
        }
        let groups = both.each_ref().map(|side| side.groups.iter().copied().collect::<Vec<_>>());
        let mut row = both.into_iter().fold(merged, Row::and);
        links.extend(self.links(join.quals.as_deref(), Scope { row: &row, ..scope })?);
        // A shard may add NULLs only if it has all rows that could match. ON says nothing about the rows that are kept.
        let needed = match (padded, &groups[0][..], &groups[1][..]) {
            ([false, false], ..) => links,
            (_, [], []) | ([false, true], _, []) | ([true, false], [], _) => Vec::new(),
            ([false, true], _, [optional]) | ([true, false], [optional], _) => {
                vec![*links.iter().find(|link| link[0] != link[1] && link.contains(optional))?]
            }
            ([true, true], [one], [other]) => {
                vec![*links.iter().find(|link| link.contains(one) && link.contains(other))?]
            }
            _ => return None,
        };
        row.unite(needed);
        Some(row)
    }

    /// Checks a condition, and returns the pairs of groups whose keys it makes equal.
    fn links(&self, condition: Option<&Node>, scope: Scope<'_>) -> Option<Vec<[usize; 2]>> {
        let (mut links, mut calls) = (Vec::new(), Calls::default());
        for part in condition.map(conjuncts).unwrap_or_default() {
            // Another shard could only turn false into NULL, and both remove the row.
            if let Some(NodeEnum::SubLink(test)) = &part.node
                && test.sub_link_type() == SubLinkType::AnySublink
                && names(&test.oper_name).iter().all(|operator| operator == "=")
                && let Some(key) = scope.key(test.testexpr.as_deref()?)
            {
                let output = self.subquery(test.subselect.as_deref(), scope)?;
                if output.is_spread {
                    self.link(Some(key), output.fields.first()?.key)?;
                }
                continue;
            }
            self.expression(part, scope, &mut calls)?;
            links.extend(
                sides(part).next().and_then(|(left, right)| self.link(scope.key(left), scope.key(right))),
            );
        }
        Some(links)
    }

    /// The groups of two keys, if equal values of them are on the same shard.
    fn link(&self, one: Option<ShardKey>, other: Option<ShardKey>) -> Option<[usize; 2]> {
        let (one, other) = one.zip(other)?;
        let is_same = self
            .schema
            .trusted_sharding(one.table)?
            .is_colocated_with(self.schema.trusted_sharding(other.table)?);
        is_same.then_some([one.group, other.group])
    }
}
