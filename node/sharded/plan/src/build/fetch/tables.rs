//! Makes a source of each table that the statement cannot read in place.

use std::collections::HashMap;

use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::SqlError;

use super::grouping::keep_dependencies;
use super::index::Index;
use super::mentions::{listed_tables, written_path};
use super::pushdown::{Findings, findings};
use super::source::Guess;
use super::{Fetcher, Source};
use crate::bind::bound::{BoundTable, Relation, RelationId, Uses};
use crate::build::transfer::Carrier;
use crate::parse::effects::Effects;
use crate::parse::expression::multi_shard_error;
use crate::schema::database::Location;
use crate::schema::shape::Column;

/// Where the statement gets the rows of a table from.
enum Reading {
    Fetched,
    /// It reads the table itself, or a subquery that the shards compute does.
    InPlace,
    /// It reads the table itself. Its rows may also be fetched, to restrict other sources.
    InPlaceAsDriver,
}

/// One mention of a table.
type Mention<'a> = (RelationId, BoundTable<'a>);

impl<'a> Fetcher<'a> {
    pub(super) fn add_tables(&mut self) -> Result<(), SqlError> {
        let Self { schema, statement, bound, .. } = *self;
        // A shard would run the code of an operator or a cast a second time.
        let findings = if schema.implied(&statement.scan) == Effects::default() {
            findings(bound, &bound.queries)
        } else {
            HashMap::new()
        };

        let tables = listed_tables(statement, bound)?;
        if statement.scan.locks
            && !matches!(tables[..], [(only, _)] if self.locks_while_fetching(only, findings.get(&only)))
        {
            return Err(multi_shard_error("FOR UPDATE or FOR SHARE in this kind of query"));
        }

        let has_few_rows = |table| findings.get(&table).is_some_and(|found| found.guess == Guess::Few);
        self.cut = self.find_cut().filter(|cut| !has_few_rows(cut.table) && !bound.compares_oids);

        let mut fetched = Vec::new();
        let mut in_place = Vec::new();
        for (relation, table) in tables {
            match self.reading(relation, table, findings.get(&relation)) {
                Reading::Fetched => fetched.push((relation, table)),
                Reading::InPlaceAsDriver => in_place.push((relation, table)),
                Reading::InPlace => {}
            }
        }

        self.add_fetched(&fetched, &findings)?;
        for (relation, table) in in_place {
            self.note_lineage(relation, table, self.fetch.sources.len());
            let source = source(table, &bound.relations[relation].uses, findings.get(&relation));
            self.fetch.sources.push(Source { is_in_place: true, ..source });
        }
        Ok(())
    }

    fn reading(&self, relation: RelationId, table: BoundTable<'_>, found: Option<&Findings>) -> Reading {
        // A second reading could find other first rows.
        let is_cut = found.is_some_and(|it| !it.first_rows.is_empty())
            || self.cut.as_ref().is_some_and(|cut| cut.table == relation);
        let can_drive = !is_cut && table.shape.is_some_and(|it| it.is_plain);
        let needs_real_table = self.bound.relations[relation].uses.physical.is_some();

        match table.location {
            _ if self.mentions.is_replaced(table.range.location) => Reading::InPlace,
            Location::Sharded(_) => Reading::Fetched,
            Location::Catalog => Reading::InPlace,
            _ if self.site.temporary.contains(&table.range.relname) => Reading::InPlace,
            _ if !self.site.sees_first_shard => Reading::Fetched,
            _ if can_drive && self.reads_drivers_in_place => Reading::InPlaceAsDriver,
            _ if (can_drive || is_cut) && !needs_real_table => Reading::Fetched,
            _ => Reading::InPlace,
        }
    }

    fn add_fetched(
        &mut self,
        tables: &[Mention<'a>],
        findings: &HashMap<RelationId, Findings>,
    ) -> Result<(), SqlError> {
        let Self { statement, bound, .. } = *self;
        let relations: Vec<RelationId> = tables.iter().map(|(relation, _)| *relation).collect();
        let packed = keep_dependencies(bound, &statement.scan, &relations, &mut self.mentions)?;

        let mut compared = HashMap::new();
        for &(relation, table) in tables {
            let Relation { query, uses, .. } = &bound.relations[relation];
            let found = findings.get(&relation);
            let source = source(table, uses, found);

            // Equal expressions stay equal only if they read the same parameters.
            let next = self.fetch.sources.len();
            let is_compared = bound.queries[*query].is_compared;
            let at = if is_compared { *compared.entry(source.shown()).or_insert(next) } else { next };
            if at == next {
                self.fetch.sources.push(source);
            }

            let mut item = self.item(relation, table, at, packed.get(&relation));
            let first_rows = found.map_or("", |it| &it.first_rows);
            if self.options.is_cautious && !first_rows.is_empty() && !uses.is_whole && !statement.scan.locks {
                // Each shard has sent its first rows. The select list must see only the first of them all.
                item = format!("(SELECT * FROM {item} AS {}{first_rows})", escape_identifier(table.alias()));
            }

            self.note_lineage(relation, table, at);
            if let Some(cut) = self.cut.take_if(|cut| cut.table == relation) {
                item = self.apply_cut(cut, at, &item);
            }
            self.mentions.replace(table.range, uses, &item)?;
        }
        Ok(())
    }

    pub(super) fn note_lineage(&mut self, relation: RelationId, table: BoundTable<'_>, source: usize) {
        let (parameter, stored) = self.place_of(source);
        self.lineage.tables.insert(relation, source);
        if let Some(shape) = table.shape {
            self.lineage.rows.insert(source, format!("SELECT * FROM {}", shape.rows_in(parameter, stored)));
        }
    }

    /// Only a query on one table is certain to need exactly the rows that are fetched.
    fn locks_while_fetching(&self, table: RelationId, found: Option<&Findings>) -> bool {
        matches!(&self.statement.node, pg_query::NodeEnum::SelectStmt(it) if !it.locking_clause.is_empty())
            && self.bound.queries[0].from == [table]
            && found.is_some_and(|found| !found.first_rows.is_empty())
    }

    /// The item of FROM that reads the table's rows from a source. `packed` names a column for the text of each row.
    fn item(
        &self,
        relation: RelationId,
        table: BoundTable<'_>,
        source: usize,
        packed: Option<&String>,
    ) -> String {
        let ((parameter, stored), uses) = (self.place_of(source), &self.bound.relations[relation].uses);
        let Some(shape) = table.shape else { return stored.table(&written_path(table.range), parameter) };
        let by_key = Index::of(self.bound, relation).and_then(|index| index.table(shape, parameter, stored));
        let rows = by_key.unwrap_or_else(|| stored.table(&shape.path, parameter));
        // FOR UPDATE OF can name a subquery, but no function.
        if uses.is_whole && !self.statement.scan.locks && packed.is_none() {
            return rows;
        }
        let needed =
            shape.columns.iter().enumerate().filter(|(at, _)| uses.is_whole || uses.columns.contains(at));
        let mut list: Vec<String> = needed.map(|(_, column)| escape_identifier(&column.name)).collect();
        list.extend(packed.map(|name| format!("quartet.packed(ARRAY[ROW(quartet_rows.*)]) AS {name}")));
        format!("(SELECT {} FROM {})", list.join(", "), shape.named(&rows))
    }
}

pub(super) fn source(table: BoundTable<'_>, uses: &Uses, found: Option<&Findings>) -> Source {
    let (alias, path) = (escape_identifier(table.alias()), written_path(table.range));
    let value = |(at, column): (usize, &Column)| {
        // A domain may reject NULL.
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
    let from = format!("FROM {}{path} AS {alias}", if table.range.inh { "" } else { "ONLY " });
    let (conditions, end, guess) = found
        .map(|it| (it.conditions.clone(), [&it.groups[..], &it.first_rows].concat(), it.guess))
        .unwrap_or_default();
    let carriers = vec![Carrier::Rows(table.shape.map_or(path, |shape| shape.path.clone()))];
    Source {
        is_sharded: matches!(table.location, Location::Sharded(_)),
        carriers,
        values,
        from,
        conditions,
        end,
        guess,
        ..Source::default()
    }
}
