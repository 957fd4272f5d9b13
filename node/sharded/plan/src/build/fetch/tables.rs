//! Makes a source of each table that the statement cannot read in place, and makes the statement read that source.

use std::collections::HashMap;

use pg_query::NodeEnum;
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::SqlError;

use super::from_items::{Mention, listed_tables, written_path};
use super::index::Index;
use super::pushdown::{self, Pushdown};
use super::source::Guess;
use super::{FetchPlanner, Source, grouping};
use crate::bind::bound::{BoundTable, Relation, RelationId, Uses};
use crate::build::transfer::Carrier;
use crate::parse::effects::Effects;
use crate::parse::expression::multi_shard_error;
use crate::schema::database::Location;
use crate::schema::shape::Column;

/// Where the statement gets the rows of a table from.
enum Reading {
    Fetched,
    /// The statement reads the real table, or a subquery that the shards compute does.
    InPlace,
    /// The statement reads the real table. Its rows may also be fetched, to restrict other sources.
    InPlaceAsDriver,
}

impl<'a> FetchPlanner<'a> {
    pub(super) fn add_tables(&mut self) -> Result<(), SqlError> {
        let Self { schema, statement, bound, .. } = *self;
        // If an operator or a cast runs code with effects, the shards must not run it a second time.
        let pushdowns = if schema.implied(&statement.scan) == Effects::default() {
            pushdown::find(bound, &bound.queries)
        } else {
            HashMap::new()
        };

        let tables = listed_tables(statement, bound)?;
        if statement.scan.locks && !self.can_lock_while_fetching(&tables, &pushdowns) {
            return Err(multi_shard_error("FOR UPDATE or FOR SHARE in this kind of query"));
        }

        let has_few_rows = |table| pushdowns.get(&table).is_some_and(|pushdown| pushdown.guess == Guess::Few);
        self.cut = self.find_cut().filter(|cut| !has_few_rows(cut.table) && !bound.compares_oids);

        let mut fetched = Vec::new();
        let mut drivers_in_place = Vec::new();
        for (relation, table) in tables {
            match self.choose_reading(relation, table, pushdowns.get(&relation)) {
                Reading::Fetched => fetched.push((relation, table)),
                Reading::InPlaceAsDriver => drivers_in_place.push((relation, table)),
                Reading::InPlace => {}
            }
        }

        self.add_fetched(&fetched, &pushdowns)?;
        for (relation, table) in drivers_in_place {
            self.record_lineage(relation, table, self.fetch.sources.len());
            let source = table_source(table, &bound.relations[relation].uses, pushdowns.get(&relation));
            self.fetch.sources.push(Source { is_in_place: true, ..source });
        }
        Ok(())
    }

    /// Records which source has the rows of a table, so that restrictions can find it.
    pub(super) fn record_lineage(&mut self, relation: RelationId, table: BoundTable<'_>, source: usize) {
        self.lineage.tables.insert(relation, source);
        if let Some(shape) = table.shape {
            let rows = shape.rows_in(self.first_parameter(source), self.stored(source));
            self.lineage.rows.insert(source, format!("SELECT * FROM {rows}"));
        }
    }

    /// The shards lock the rows that they return. Only a query on one table is certain to need exactly these rows.
    fn can_lock_while_fetching(
        &self,
        tables: &[Mention<'_>],
        pushdowns: &HashMap<RelationId, Pushdown>,
    ) -> bool {
        let [(table, _)] = tables[..] else { return false };
        let NodeEnum::SelectStmt(select) = &self.statement.node else { return false };

        !select.locking_clause.is_empty()
            && self.bound.queries[0].from == [table]
            && pushdowns.get(&table).is_some_and(|pushdown| !pushdown.first_rows.is_empty())
    }

    fn choose_reading(
        &self,
        relation: RelationId,
        table: BoundTable<'_>,
        pushdown: Option<&Pushdown>,
    ) -> Reading {
        // Such a table cannot be both read in place and fetched as a driver: the two could find different first rows.
        let needs_only_first_rows = pushdown.is_some_and(|pushdown| !pushdown.first_rows.is_empty())
            || self.cut.as_ref().is_some_and(|cut| cut.table == relation);
        let can_drive = !needs_only_first_rows && table.shape.is_some_and(|shape| shape.is_plain);
        let needs_real_table = self.bound.relations[relation].uses.physical.is_some();
        let is_in_computed_subquery = self.editor.is_replaced(table.range.location);

        match table.location {
            _ if is_in_computed_subquery => Reading::InPlace,
            Location::Sharded(_) => Reading::Fetched,
            Location::Catalog => Reading::InPlace,
            _ if self.site.temporary.contains(&table.range.relname) => Reading::InPlace,
            // From here on, shard 0 has all rows of the table.
            _ if !self.site.sees_first_shard => Reading::Fetched,
            _ if can_drive && self.reads_drivers_in_place => Reading::InPlaceAsDriver,
            _ if (can_drive || needs_only_first_rows) && !needs_real_table => Reading::Fetched,
            _ => Reading::InPlace,
        }
    }

    /// Adds the source of each table, and replaces the table in the statement's text.
    fn add_fetched(
        &mut self,
        tables: &[Mention<'a>],
        pushdowns: &HashMap<RelationId, Pushdown>,
    ) -> Result<(), SqlError> {
        let Self { statement, bound, .. } = *self;
        let relations: Vec<RelationId> = tables.iter().map(|(relation, _)| *relation).collect();
        let packed_columns = grouping::extend_groups(bound, &statement.scan, &relations, &mut self.editor)?;

        let mut shared_sources = HashMap::new();
        for &(relation, table) in tables {
            let Relation { query, uses, .. } = &bound.relations[relation];
            let pushdown = pushdowns.get(&relation);
            let source = table_source(table, uses, pushdown);

            // DISTINCT and GROUP BY can require two expressions to be equal. They stay so only if they read the same source.
            let next = self.fetch.sources.len();
            let at = if bound.queries[*query].is_compared {
                *shared_sources.entry(source.shown()).or_insert(next)
            } else {
                next
            };
            if at == next {
                self.fetch.sources.push(source);
            }
            self.record_lineage(relation, table, at);

            let mut item = self.item_for_source(relation, table, at, packed_columns.get(&relation));
            let first_rows = pushdown.map_or("", |pushdown| &pushdown.first_rows);
            if self.options.is_cautious && !first_rows.is_empty() && !uses.is_whole && !statement.scan.locks {
                // Each shard has sent its first rows. The select list must see only the first of them all.
                item = format!("(SELECT * FROM {item} AS {}{first_rows})", escape_identifier(table.alias()));
            }
            if let Some(cut) = self.cut.take_if(|cut| cut.table == relation) {
                item = self.apply_cut(cut, at, &item);
            }

            self.editor.replace_table(table.range, uses, &item)?;
        }
        Ok(())
    }

    /// The item of FROM that reads the table's rows from a source. `packed_column`: see `grouping`.
    fn item_for_source(
        &self,
        relation: RelationId,
        table: BoundTable<'_>,
        source: usize,
        packed_column: Option<&String>,
    ) -> String {
        let parameter = self.first_parameter(source);
        let stored = self.stored(source);
        let Some(shape) = table.shape else { return stored.table(&written_path(table.range), parameter) };

        let indexed = Index::of(self.bound, relation).and_then(|index| index.item(shape, parameter, stored));
        let rows = indexed.unwrap_or_else(|| stored.table(&shape.path, parameter));

        // `rows` is a function call. FOR UPDATE OF cannot name that, but it can name a subquery.
        let uses = &self.bound.relations[relation].uses;
        if uses.is_whole && !self.statement.scan.locks && packed_column.is_none() {
            return rows;
        }

        let mut list = Vec::new();
        for (at, column) in shape.columns.iter().enumerate() {
            if uses.is_whole || uses.columns.contains(&at) {
                list.push(escape_identifier(&column.name));
            }
        }
        if let Some(name) = packed_column {
            list.push(format!("quartet.packed(ARRAY[ROW(quartet_rows.*)]) AS {name}"));
        }
        format!("(SELECT {} FROM {})", list.join(", "), shape.named(&rows))
    }
}

/// The source for one mention of a table.
pub(super) fn table_source(table: BoundTable<'_>, uses: &Uses, pushdown: Option<&Pushdown>) -> Source {
    let alias = escape_identifier(table.alias());
    let path = written_path(table.range);
    let only = if table.range.inh { "" } else { "ONLY " };
    let from = format!("FROM {only}{path} AS {alias}");

    // A row keeps the table's type, so a column that is not needed becomes NULL. A domain may reject NULL.
    let value = |(at, column): (usize, &Column)| {
        if uses.columns.contains(&at) || column.domain {
            format!("{alias}.{}", escape_identifier(&column.name))
        } else {
            column.cast_sql("NULL")
        }
    };
    let values = match table.shape {
        Some(shape) if !uses.is_whole => shape.columns.iter().enumerate().map(value).collect(),
        _ => vec![format!("{alias}.*")],
    };

    let mut source = Source {
        is_sharded: matches!(table.location, Location::Sharded(_)),
        carriers: vec![Carrier::Rows(table.shape.map_or(path, |shape| shape.path.clone()))],
        values,
        from,
        ..Source::default()
    };
    if let Some(pushdown) = pushdown {
        source.conditions.clone_from(&pushdown.conditions);
        source.end = format!("{}{}", pushdown.group_by, pushdown.first_rows);
        source.guess = pushdown.guess;
    }
    source
}
