//! Which columns of a query's rows are keys of the shard that computes them.

use std::collections::{BTreeMap, BTreeSet};

use crate::bind::bound::{ColumnId, QueryId, RelationId};

/// The group of relations that are tied to the key of an enclosing query. The shard has all their needed rows.
pub(super) const ANCHORED: usize = 0;

/// A column whose values are NULL or belong to the shard that computes the row.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShardKey {
    /// The table that has their rule.
    pub(crate) table: usize,
    pub(super) group: usize,
    /// An outer join may make it NULL on any shard.
    pub(crate) is_padded: bool,
}

/// The columns of some items of FROM.
#[derive(Clone, Default)]
pub(super) struct Row {
    /// For each relation, an entry for each of its columns.
    pub(super) relations: BTreeMap<RelationId, Vec<Option<ShardKey>>>,
    /// Sharded relations are in one group if their parts of a joined row are always on the same shard.
    pub(super) groups: BTreeSet<usize>,
    pub(super) is_anchored: bool,
}

/// Where the rows of a query or a table are.
#[derive(Clone)]
pub(crate) struct Distribution {
    /// An entry for each column.
    pub(crate) keys: Vec<Option<ShardKey>>,
    /// Each shard has a part of the rows. Otherwise it has all.
    pub(super) is_spread: bool,
}

/// What has been proven about a query and the queries around it.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub(super) row: &'a Row,
    pub(super) queries: &'a [(QueryId, Distribution)],
    pub(super) outer: Option<&'a Scope<'a>>,
}

impl Row {
    pub(super) fn of(relation: RelationId, Distribution { keys, is_spread }: Distribution) -> Self {
        let group = ANCHORED + 1 + relation;
        let groups = is_spread.then_some(group).into_iter().collect();
        let mut row = Self { relations: [(relation, keys)].into(), groups, is_anchored: false };
        row.keys().for_each(|key| key.group = group);
        row
    }

    pub(super) fn and(mut self, other: Self) -> Self {
        self.relations.extend(other.relations);
        self.groups.extend(other.groups);
        self.is_anchored |= other.is_anchored;
        self
    }

    pub(super) fn key(&self, column: ColumnId) -> Option<ShardKey> {
        *self.relations.get(&column.relation)?.get(column.at)?
    }

    pub(super) fn keys(&mut self) -> impl Iterator<Item = &mut ShardKey> {
        self.relations.values_mut().flatten().flatten()
    }

    /// Makes one group of each pair.
    pub(super) fn unite(&mut self, mut links: Vec<[usize; 2]>) {
        while let Some([one, other]) = links.pop() {
            let (kept, gone) = (one.min(other), one.max(other));
            if kept != gone {
                self.groups.remove(&gone);
                self.is_anchored |= kept == ANCHORED;
                let groups = self.keys().map(|key| &mut key.group).chain(links.iter_mut().flatten());
                groups.filter(|group| **group == gone).for_each(|group| *group = kept);
            }
        }
    }
}

impl Scope<'_> {
    /// Whether a relation belongs to an enclosing query. `None` if it is outside of the proof.
    pub(super) fn is_outer(&self, relation: RelationId) -> Option<bool> {
        if self.row.relations.contains_key(&relation) {
            Some(false)
        } else {
            self.outer?.is_outer(relation).map(|_| true)
        }
    }

    pub(super) fn key(&self, column: Option<ColumnId>) -> Option<ShardKey> {
        self.row.key(column?).or_else(|| Some(ShardKey { group: ANCHORED, ..self.outer?.key(column)? }))
    }

    pub(super) fn query(&self, query: QueryId) -> Option<&Distribution> {
        let own = self.queries.iter().find(|(known, _)| *known == query);
        own.map(|(_, output)| output).or_else(|| self.outer?.query(query))
    }
}
