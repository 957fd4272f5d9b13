//! Finds the column that a name means, as PostgreSQL does. `None` always means that this is not certain.

use std::collections::BTreeSet;

use pg_query::protobuf::Alias;
use pg_query::{Node, NodeEnum};

use crate::expression::names;

/// The group of relations that are tied to the key of an enclosing query. The shard has all their needed rows.
pub(super) const ANCHORED: usize = 0;

#[derive(Clone, Debug, Default)]
pub(crate) struct Field {
    /// `None` if PostgreSQL derives it in a way that is not known here.
    pub(crate) name: Option<String>,
    pub(crate) key: Option<ShardKey>,
}

/// Of a column whose values are NULL or belong to the shard that computes the row.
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
    /// By alias.
    items: Vec<(String, Vec<Field>)>,
    /// What `*` stands for.
    pub(super) fields: Vec<Field>,
    /// Sharded relations are in one group if their parts of a joined row are always on the same shard.
    pub(super) groups: BTreeSet<usize>,
    pub(super) is_anchored: bool,
}

/// The result of a query, or a table.
#[derive(Clone)]
pub(crate) struct Output {
    pub(crate) fields: Vec<Field>,
    /// Each shard has a part of the rows. Otherwise it has all.
    pub(super) is_spread: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub(super) row: &'a Row,
    pub(super) queries: &'a [(String, Output)],
    pub(super) outer: Option<&'a Scope<'a>>,
}

impl Output {
    pub(super) fn renamed(mut self, columns: &[Node]) -> Self {
        self.fields.iter_mut().zip(names(columns)).for_each(|(field, name)| field.name = Some(name));
        self
    }
}

impl Row {
    pub(super) fn of(output: Output, name: &str, alias: Option<&Alias>, group: usize) -> Self {
        let Output { fields, is_spread } = output.renamed(alias.map_or(&[], |it| &it.colnames));
        let items = vec![(alias.map_or(name, |it| &it.aliasname).to_owned(), fields.clone())];
        let mut row = Self {
            items,
            fields,
            groups: is_spread.then_some(group).into_iter().collect(),
            is_anchored: false,
        };
        row.keys().for_each(|key| key.group = group);
        row
    }

    pub(super) fn and(mut self, other: Self) -> Self {
        self.items.extend(other.items);
        self.fields.extend(other.fields);
        self.groups.extend(other.groups);
        self.is_anchored |= other.is_anchored;
        self
    }

    pub(super) fn keys(&mut self) -> impl Iterator<Item = &mut ShardKey> {
        let fields = self.items.iter_mut().flat_map(|(_, fields)| fields).chain(&mut self.fields);
        fields.filter_map(|field| field.key.as_mut())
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

    pub(super) fn item(&self, alias: &str) -> Option<&[Field]> {
        self.items.iter().find(|(name, _)| name == alias).map(|(_, fields)| &fields[..])
    }
}

impl Scope<'_> {
    /// The column that the expression is, and whether it belongs to an enclosing query.
    pub(super) fn column(&self, node: &Node) -> Option<(&Field, bool)> {
        let words = column_words(node)?;
        let (name, qualifiers) = words.split_last()?;
        let fields = qualifiers.last().map_or(Some(&self.row.fields[..]), |alias| self.row.item(alias));
        if let Some(fields) = fields {
            if let Some(at) = position(fields, name) {
                return Some((&fields[at], false));
            }
            if !qualifiers.is_empty() || !are_named(fields) {
                return None;
            }
        }
        Some((self.outer?.column(node)?.0, true))
    }

    pub(super) fn key(&self, node: &Node) -> Option<ShardKey> {
        let (field, is_outer) = self.column(node)?;
        field.key.map(|key| if is_outer { ShardKey { group: ANCHORED, ..key } } else { key })
    }

    pub(super) fn query(&self, name: &str) -> Option<&Output> {
        let own = self.queries.iter().find(|(known, _)| known == name);
        own.map(|(_, output)| output).or_else(|| self.outer?.query(name))
    }
}

pub(crate) fn column_words(node: &Node) -> Option<Vec<String>> {
    match &node.node {
        Some(NodeEnum::ColumnRef(column)) => Some(names(&column.fields)),
        _ => None,
    }
}

pub(super) fn position(fields: &[Field], name: &str) -> Option<usize> {
    fields.iter().position(|field| field.name.as_deref() == Some(name))
}

pub(super) fn are_named(fields: &[Field]) -> bool {
    fields.iter().all(|field| field.name.is_some())
}
