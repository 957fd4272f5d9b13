//! FROM and WHERE: which rows of sharded tables must meet, and whether they are on the same shard.

use pg_query::protobuf::SubLinkType;
use pg_query::{Node, NodeEnum};

use super::scope::{ANCHORED, Distribution, Row, Scope, ShardKey};
use super::{Calls, Proof};
use crate::bind::bound::{BoundTable, Join, Origin, Query, RelationId};
use crate::parse::node::{conjuncts, names, sides};
use crate::schema::database::Location;

impl Proof<'_> {
    /// Adds the items to the row of `scope`. The result has at most one group.
    pub(super) fn from(&self, query: &Query<'_>, scope: Scope<'_>) -> Option<Row> {
        let mut row = scope.row.clone();
        for &item in &query.from {
            let next = self.item(item, Scope { row: &row, ..scope })?;
            row = row.and(next);
        }
        row.unite(self.links(query.condition, Scope { row: &row, ..scope })?);
        self.pass_keys_on(query.condition, &mut row);
        (row.groups.len() <= 1).then_some(row)
    }

    /// The row of `scope` has the items before this one.
    pub(super) fn item(&self, relation: RelationId, scope: Scope<'_>) -> Option<Row> {
        let rows = match &self.bound.relations[relation].origin {
            Origin::Table(table) => self.table(*table)?,
            Origin::Subquery(query) => self.nested(*query, scope)?,
            Origin::With(query) => scope.query(*query)?.clone(),
            Origin::Join(join) => return self.join(relation, join, scope),
            Origin::Other => return None,
        };
        Some(Row::of(relation, rows))
    }

    fn table(&self, table: BoundTable<'_>) -> Option<Distribution> {
        let sharded = match table.location {
            Location::Sharded(at) => Some(at),
            Location::Reference => None,
            Location::FirstShard | Location::Catalog => return None,
        };
        let keys = table.shape?.columns.iter().map(|column| {
            let table = sharded
                .filter(|at| self.schema.trusted_sharding(*at).is_some_and(|it| it.column == column.name));
            table.map(|table| ShardKey { table, group: ANCHORED, is_padded: false })
        });
        Some(Distribution { keys: keys.collect(), is_spread: sharded.is_some() })
    }

    fn join(&self, relation: RelationId, join: &Join<'_>, scope: Scope<'_>) -> Option<Row> {
        let left = self.item(join.sides[0], scope)?;
        let right = self.item(join.sides[1], Scope { row: &scope.row.clone().and(left.clone()), ..scope })?;
        let (mut both, mut merged, mut links, padded) =
            ([left, right], Vec::new(), Vec::new(), join.padded());
        for (side, is_padded) in both.iter_mut().zip(padded) {
            side.keys().for_each(|key| key.is_padded |= is_padded);
        }
        for &[left, right] in &join.using {
            let keys = [both[0].key(left?), both[1].key(right?)];
            let link = self.link(keys[0], keys[1]);
            links.extend(link);
            merged.push(link.and(keys[usize::from(padded[0])]));
        }
        let merged = Row { relations: [(relation, merged)].into(), ..Row::default() };
        let groups = both.each_ref().map(|side| side.groups.iter().copied().collect::<Vec<_>>());
        let mut row = both.into_iter().fold(merged, Row::and);
        links.extend(self.links(join.node.quals.as_deref(), Scope { row: &row, ..scope })?);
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
        self.pass_keys_on(join.node.quals.as_deref().filter(|_| padded == [false, false]), &mut row);
        Some(row)
    }

    /// Checks a condition, and returns the pairs of groups whose keys it makes equal.
    fn links(&self, condition: Option<&Node>, scope: Scope<'_>) -> Option<Vec<[usize; 2]>> {
        let (mut links, mut calls) = (Vec::new(), Calls::default());
        for part in condition.map_or_default(conjuncts) {
            // Another shard could only turn false into NULL, and both remove the row.
            if let Some(NodeEnum::SubLink(test)) = &part.node
                && test.sub_link_type() == SubLinkType::AnySublink
                && names(&test.oper_name).iter().all(|operator| operator == "=")
                && let Some(key) = self.key(test.testexpr.as_deref()?, scope)
            {
                let output = self.subquery(test.subselect.as_deref(), scope)?;
                if output.is_spread {
                    self.link(Some(key), *output.keys.first()?)?;
                }
                continue;
            }
            self.expression(part, scope, &mut calls)?;
            links.extend(
                sides(part)
                    .next()
                    .and_then(|(left, right)| self.link(self.key(left, scope), self.key(right, scope))),
            );
        }
        Some(links)
    }

    /// In the rows that meet the condition, a column of a reference table that equals a key is a key too.
    fn pass_keys_on(&self, condition: Option<&Node>, row: &mut Row) {
        for (left, right) in condition.into_iter().flat_map(conjuncts).flat_map(sides) {
            if let Some((own, other)) = self.bound.column(left).zip(self.bound.column(right))
                && let Some(key) = row.key(other).filter(|key| key.group != ANCHORED)
                && let Some((Location::Reference, column)) = self.bound.stored(own)
                && self.bound.stored(other).is_some_and(|(_, it)| it.compares_exactly_with(column))
                && let Some(place) = row.relations.get_mut(&own.relation).and_then(|it| it.get_mut(own.at))
            {
                let known = *place.get_or_insert(key);
                row.unite(Vec::from_iter(self.link(Some(known), Some(key))));
            }
        }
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
