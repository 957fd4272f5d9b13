//! Looks names up in the items of FROM that are visible, as `parse_relation.c` of PostgreSQL does.

use pg_query::Node;
use pg_query::protobuf::ColumnRef;

use crate::bind::bound::{Bound, ColumnId, Field, RelationId};
use crate::parse::expression::is_system_column;
use crate::parse::node::{ends_with_star, names};

/// An item of FROM that names can refer to.
pub(super) struct Visible {
    pub(super) relation: RelationId,
    pub(super) alias: Option<String>,
    pub(super) fields: Vec<Field>,
    /// It is inside of a join, so only qualified names find its columns.
    pub(super) is_joined: bool,
}

#[derive(Default)]
pub(super) struct Namespace {
    pub(super) own: Vec<Visible>,
    /// The items of the enclosing queries, the innermost last.
    pub(super) outer: Vec<Vec<Visible>>,
}

impl Namespace {
    /// What `*` stands for.
    pub(super) fn fields(&self) -> impl Iterator<Item = &Field> {
        unqualified(&self.own)
    }

    /// Binds a reference, and records what it uses. Returns the columns that a star stands for.
    pub(super) fn resolve(&self, reference: &ColumnRef, bound: &mut Bound<'_>) -> Vec<Field> {
        let (words, position) = (names(&reference.fields), reference.location);
        let Some((name, qualifiers)) = words.split_last() else { return Vec::new() };
        let is_star = ends_with_star(&reference.fields);
        if qualifiers.is_empty() && is_star {
            use_whole(self.fields(), bound);
            return self.fields().cloned().collect();
        }
        if qualifiers.is_empty() {
            self.resolve_bare(name, position, true, bound);
            return Vec::new();
        }
        let Some(item) = self.qualified(qualifiers, position, bound) else { return vec![Field::default()] };
        if is_star {
            use_row(item, Some(position), bound);
            return item.fields.clone();
        }
        match use_named(&item.fields, name, bound)[..] {
            [Some(column)] => bound.references.columns.extend([(position, column)]),
            [] if is_system_column(name) => use_system_column(item, name, bound),
            // `alias.function` is a call with the whole row.
            [] => use_row(item, None, bound),
            _ => {}
        }
        Vec::new()
    }

    /// The innermost query with such a column wins. Only if there is none, the name means a whole row.
    pub(super) fn resolve_bare(
        &self,
        name: &str,
        position: i32,
        mut is_certain: bool,
        bound: &mut Bound<'_>,
    ) {
        for level in self.levels() {
            match use_named(unqualified(level), name, bound)[..] {
                // If an unknown column has the same name, PostgreSQL rejects the statement.
                [Some(column)] if is_certain => return bound.references.columns.extend([(position, column)]),
                [] => is_certain &= are_known(unqualified(level)) && !is_system_column(name),
                _ => return,
            }
            for item in level.iter().filter(|_| is_system_column(name)) {
                use_system_column(item, name, bound);
            }
        }
        if let Some(item) = self.named(name).first() {
            use_row(item, is_certain.then_some(position), bound);
        }
    }

    fn levels(&self) -> impl Iterator<Item = &Vec<Visible>> {
        std::iter::once(&self.own).chain(self.outer.iter().rev())
    }

    fn named(&self, alias: &str) -> Vec<&Visible> {
        self.levels().flatten().filter(|item| item.alias.as_deref() == Some(alias)).collect()
    }

    /// With a schema, the name can only mean a table without an alias.
    fn qualified(&self, qualifiers: &[String], position: i32, bound: &mut Bound<'_>) -> Option<&Visible> {
        let (alias, before) = qualifiers.split_last()?;
        let items = self.named(alias);
        let Some(schema) = before.last() else { return items.first().copied() };
        let (at, table) = items.iter().enumerate().find_map(|(at, item)| {
            let table = bound.table(item.relation).filter(|it| it.range.alias.is_none())?;
            (table.range.schemaname.is_empty() || table.range.schemaname == *schema).then_some((at, table))
        })?;
        bound.relations[items[at].relation].uses.with_schema.push((position, before.len()));
        // Tables of the same name in several schemas have no shape.
        if at > 0 || (items.len() > 1 && table.shape.is_none() && table.range.schemaname.is_empty()) {
            for item in &items[at..] {
                bound.relations[item.relation].uses.physical =
                    Some(format!("{schema}.{alias} without an alias, beside another table named {alias},"));
            }
        }
        Some(items[at])
    }
}

pub(super) fn are_known<'a>(fields: impl IntoIterator<Item = &'a Field>) -> bool {
    fields.into_iter().all(|field| field.name.is_some())
}

/// Gives the first columns the names of an alias.
pub(super) fn rename(fields: &mut Vec<Field>, columns: &[Node]) {
    if let Some(unknown) = fields.iter().take(columns.len()).position(|field| field.name.is_none()) {
        fields.truncate(unknown);
        fields.resize(columns.len() + 1, Field::default());
    }
    for (field, name) in fields.iter_mut().zip(names(columns)) {
        field.name = Some(name);
    }
}

/// Returns the columns with this name, and records that they are used.
pub(super) fn use_named<'a>(
    fields: impl IntoIterator<Item = &'a Field>,
    name: &str,
    bound: &mut Bound<'_>,
) -> Vec<Option<ColumnId>> {
    let found: Vec<_> =
        fields.into_iter().filter(|it| it.name.as_deref() == Some(name)).map(|it| it.column).collect();
    for column in found.iter().flatten() {
        bound.relations[column.relation].uses.columns.insert(column.at);
    }
    found
}

pub(super) fn use_whole<'a>(fields: impl IntoIterator<Item = &'a Field>, bound: &mut Bound<'_>) {
    for column in fields.into_iter().filter_map(|field| field.column) {
        bound.relations[column.relation].uses.is_whole = true;
    }
}

/// `position` is that of the reference, if it is certain to mean the row.
fn use_row(item: &Visible, position: Option<i32>, bound: &mut Bound<'_>) {
    use_whole(&item.fields, bound);
    bound.references.rows.extend(position.map(|position| (position, item.relation)));
    bound.relations[item.relation].uses.has_unbound_row |= position.is_none();
}

fn use_system_column(item: &Visible, name: &str, bound: &mut Bound<'_>) {
    bound.relations[item.relation].uses.physical = Some(format!("column {name}"));
}

fn unqualified(level: &[Visible]) -> impl Iterator<Item = &Field> {
    level.iter().filter(|item| !item.is_joined).flat_map(|item| &item.fields)
}
