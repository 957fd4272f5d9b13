//! A view of which each shard computes its own rows is planned like a sharded table.

use crate::bind::binder::bind;
use crate::parse::scan::Scan;
use crate::parse::statement::Statement;
use crate::plan::strategy::plan;
use crate::route::local::{Proof, Rest};
use crate::schema::database::{Schema, Table};
use crate::schema::shape::Shape;

pub struct ShardedView {
    table: Table,
    shape: Shape,
    /// The table that a change of it changes, if that is certain.
    base: Option<String>,
    /// It shows the key and all columns whose default needs shard 0.
    can_insert: bool,
}

impl ShardedView {
    /// `query` is as PostgreSQL prints it. `is_plain`: the view has no triggers and rules.
    pub fn new(schema: &Schema, name: &str, query: &Statement, is_plain: bool) -> Option<Self> {
        let bound = query.depth.with_stack(|| bind(schema, query, None));
        let select = bound.queries.first()?;
        plan(schema, query).ok().filter(|plan| plan.reads)?;
        let (output, Rest::Nothing) = query.depth.with_stack(|| Proof::new(schema, &bound).query(0))? else {
            return None;
        };
        let mut shape =
            schema.shapes.get(name).filter(|shape| shape.columns.len() == output.keys.len())?.clone();
        let mut keys = output.keys.iter().zip(&shape.columns);
        let key = keys
            .find_map(|(key, column)| Some((key.filter(|key| !key.is_padded)?.table, column.name.clone())));
        let mut used = query.scan.relations.iter().filter_map(|(_, name)| schema.table(name));
        let like = key
            .as_ref()
            .map(|(at, _)| &schema.tables[*at])
            .or(used.find(|it| it.placement.sharding.is_some()))?;
        let columns = shape.columns.iter().map(|column| column.name.clone()).collect();
        let mut table = Table { name: name.to_owned(), columns, ..like.clone() };
        table.placement.misplaced = key.is_none();
        table.placement.sharding.as_mut()?.column = key.map_or_default(|(_, column)| column);
        let is_simple = matches!(select.from[..], [only] if bound.table(only).is_some_and(|it| it.range.relname == like.name));
        if !is_simple || !is_plain || !like.is_guarded {
            return Some(Self { table, shape, base: None, can_insert: false });
        }
        let base = schema.shapes.get(&like.name)?;
        let mut hidden = base.central.clone();
        for (column, output) in shape.columns.iter_mut().zip(&select.outputs) {
            let shown = output.field.column.and_then(|it| bound.definition(it));
            column.generated = shown.is_none_or(|it| it.generated);
            let Some(shown) = shown else { continue };
            if column.default.is_some() || base.central.contains(&shown.name) {
                shape.central.push(column.name.clone());
            }
            hidden.retain(|name| *name != shown.name);
            // The default of the view's column may be that of a domain, which comes before the table's here too.
            (column.identity, column.default) =
                (shown.identity, column.default.take().or(shown.default.clone()));
        }
        let can_insert = hidden.is_empty() && !table.placement.misplaced;
        Some(Self { table, shape, base: Some(like.name.clone()), can_insert })
    }

    /// Like [`Self::new`], for a query that reads only the view `inner`.
    pub fn over(inner: Self, schema: &Schema, name: &str, query: &Statement, is_plain: bool) -> Option<Self> {
        let (base, can_insert) = (inner.base.clone(), inner.can_insert);
        let mut part = schema.with_views(&query.scan, vec![inner]);
        part.shapes.insert(name.to_owned(), schema.shapes.get(name)?.clone());
        // The query of `inner` is known to only read.
        part.relations.clear();
        let view = Self::new(&part, name, query, is_plain)?;
        Some(Self { base: view.base.and(base), can_insert: view.can_insert && can_insert, ..view })
    }

    pub fn name(&self) -> &str {
        &self.table.name
    }
}

impl Schema {
    /// The part of the schema that one statement needs, with these views as tables.
    #[must_use]
    pub fn with_views(&self, scan: &Scan, views: Vec<ShardedView>) -> Self {
        let names = || scan.relations.iter().map(|(_, name)| name);
        let mut schema = Self {
            shards: self.shards,
            tables: self
                .tables
                .iter()
                .filter(|table| names().any(|name| *name == table.name))
                .cloned()
                .collect(),
            relations: names().filter_map(|name| Some((name.clone(), *self.relations.get(name)?))).collect(),
            shapes: names().filter_map(|name| Some((name.clone(), self.shapes.get(name)?.clone()))).collect(),
            partial: self.partial.clone(),
            blocked: self.blocked.clone(),
            functions: self.functions.clone(),
            implied: self.implied.clone(),
            routines: self.routines.clone(),
            ..Self::default()
        };
        for ShardedView { table, shape, base, can_insert } in views {
            let name = table.name.clone();
            if scan.targets.contains(&name) {
                let inserts = scan.inserts.iter().any(|(target, _)| *target == name);
                // It stays among the relations that are rejected.
                let Some(base) = base.filter(|_| can_insert || !inserts) else { continue };
                schema.relations.entry(name.clone()).or_default().write |= self.relations[&base].write;
                schema.blocked.extend(self.blocked.get(&base).map(|why| (name.clone(), why.clone())));
            }
            schema.partial.remove(&name);
            schema.shapes.insert(name, shape);
            schema.tables.push(table);
        }
        schema
    }
}
