//! The plan for any statement that needs rows of several shards in one place.
//!
//! Each shard returns the needed rows of all tables, and the results of the subqueries that it can compute, with one
//! query, so that they come from one snapshot. The statement then runs with these rows in their places. They are in
//! PostgreSQL's binary format, so their values, types and collations do not depend on any setting.
//!
//! Small sources can be read before that, and restrict the others: see `restrictions` and `schedule`. So can the first rows of a
//! sorted join (`first_rows`), and the rows that a statement changes (`target`).
//!
//! What the shards compute, they compute for all their rows, and before the statement runs. In a *cautious* plan, they
//! compute only what cannot fail and reads no setting. PostgreSQL then decides for which rows all else is evaluated.

mod constants;
mod decorrelate;
mod first_rows;
mod grouping;
mod index;
mod lineage;
mod mentions;
mod partial_groups;
mod phantoms;
mod pushdown;
mod restrictions;
pub(crate) mod schedule;
mod source;
mod statistics;
mod subqueries;
mod tables;
pub(crate) mod target;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use pg_query::NodeRef;
use quartet_pgwire::SqlError;

use first_rows::Cut;
use lineage::Lineage;
use mentions::{Mentions, listed_tables, written_path};
use source::{Guess, Source, union};

use crate::bind::binder::bind;
use crate::bind::bound::Bound;
use crate::bind::objects::refuse_comparison;
use crate::build::transfer::{Column, Stored};
use crate::parse::effects::Effects;
use crate::parse::expression::multi_shard_error;
use crate::parse::statement::{Statement, read_one};
use crate::schema::database::Schema;

/// Planning begins again after each subquery that has become a join, and each table that is grouped before one.
const JOINS_MAX: usize = 16;
/// A statement with more sources gets no restrictions. Finding and trying them would take too long.
const RESTRICTED_SOURCES_MAX: usize = 128;

#[derive(Debug, Default)]
pub struct Fetch {
    /// The plan is valid only if there are none. Add these queries to [`Site::described`], and plan again.
    pub undescribed: Vec<String>,
    pub sources: Vec<Source>,
    /// The statement with one more parameter for each carrier.
    pub sql: String,
    /// Quoted names of the tables that it updates or deletes from.
    pub changed: Vec<String>,
}

/// Where and how the statement will run.
#[derive(Clone, Copy)]
pub struct Site<'a> {
    /// The number of the statement's own parameters.
    pub parameters: usize,
    /// It runs on shard 0 with the snapshot of the fetched rows, so it can read the tables there itself.
    pub sees_first_shard: bool,
    /// Names of the session's temporary relations.
    pub temporary: &'a BTreeSet<String>,
    /// The columns of queries, as PostgreSQL describes them.
    pub described: &'a HashMap<String, Vec<Column>>,
    /// The array type in which values of a type can move.
    pub array_of: &'a (dyn Fn(u32) -> Option<u32> + Sync),
    /// For each source, once the rows have been fetched.
    pub stored: &'a [Stored],
}

/// What a plan may do. The default needs nothing more of the router than to fetch the rows and run the statement.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct FetchOptions {
    /// For a statement that has failed in what the shards have computed. Some statements get a cautious plan anyway.
    pub is_cautious: bool,
    /// A sorted join may read only the first rows of a table, and this many more. [`Fetch::proof`] must then be checked.
    pub spare_rows: Option<usize>,
    /// The plan may have a [`Fetch::target`].
    pub target_drives: bool,
}

/// The making of a [`Fetch`] for one text of the statement.
struct Fetcher<'a> {
    schema: &'a Schema,
    statement: &'a Statement,
    bound: &'a Bound<'a>,
    site: Site<'a>,
    options: FetchOptions,
    /// The cut, until its table has become a source.
    cut: Option<Cut>,
    /// False if shard 0's own tables must be fetched although the statement could read them: see `phantoms`.
    reads_drivers_in_place: bool,
    mentions: Mentions<'a>,
    lineage: Lineage,
    fetch: Fetch,
}

impl Fetcher<'_> {
    fn add_restrictions(&mut self) {
        let (scan, sources) = (&self.statement.scan, &mut self.fetch.sources);
        // Sources and conditions may be evaluated more than once.
        let of_relations =
            scan.relations.iter().filter_map(|(_, name)| Some(self.schema.relations.get(name)?.read));
        let is_harmless = of_relations.collect::<Effects>() | Effects::SHARDED == Effects::SHARDED
            && self.schema.implied(scan) == Effects::default()
            && !self.bound.compares_oids;
        let is_described = self.fetch.undescribed.is_empty();
        if !is_described || !is_harmless || !(1..=RESTRICTED_SOURCES_MAX).contains(&sources.len()) {
            return;
        }

        constants::add_constants(self.bound, &mut self.lineage, sources.len());
        for (source, mut restriction) in
            restrictions::restrictions(self.bound, &self.lineage, &scan.unused_prefix())
        {
            restriction.drivers.retain(|it| *it < sources.len());
            if restriction.drivers.is_empty() {
                sources[source].guess = sources[source].guess.min(Guess::Filtered);
            }
            sources[source].restrictions.push(restriction);
        }
    }

    fn finish(self) -> Result<Fetch, SqlError> {
        let (next_parameter, _) = self.place_of(self.fetch.sources.len());
        if next_parameter > usize::from(u16::MAX) {
            return Err(multi_shard_error("this number of parameters"));
        }

        let bound = self.bound;
        let queries = bound.queries.iter().filter(|it| !matches!(it.node, Some(NodeRef::InsertStmt(_))));
        let changed = queries.filter_map(|it| Some(written_path(bound.table(it.target?)?.range))).collect();
        Ok(Fetch { changed, sql: self.mentions.edited(), ..self.fetch })
    }

    /// The number of a source's first parameter, and where its rows are.
    fn place_of(&self, source: usize) -> (usize, Stored) {
        let used: usize = self.fetch.sources[..source].iter().map(|source| source.carriers.len()).sum();
        (self.site.parameters + used + 1, self.site.stored.get(source).copied().unwrap_or_default())
    }
}

impl Fetch {
    /// The plan with the default options.
    pub fn new(schema: &Schema, text: &str, site: Site<'_>) -> Result<Self, SqlError> {
        Self::with_options(schema, text, site, FetchOptions::default())
    }

    pub fn with_options(
        schema: &Schema,
        text: &str,
        site: Site<'_>,
        options: FetchOptions,
    ) -> Result<Self, SqlError> {
        let mut text = text.to_owned();
        let mut undescribed = Vec::new();
        let mut joins = 0;
        let mut reads_drivers_in_place = true;

        loop {
            let statement = &read_one(&text)?;
            let (scan, depth) = (&statement.scan, statement.depth);
            let is_cautious = options.is_cautious
                || schema.changes_settings(scan)
                || schema.portable().implies_unsharded(scan);

            let mut bound = depth.with_stack(|| bind(schema, statement, Some(site.temporary)));
            if bound.compares_oids && schema.changes_distributed(scan) {
                return Err(refuse_comparison());
            }
            if is_cautious {
                bound.functions = Arc::new(bound.functions.cautious());
            }
            let mut fetcher = Fetcher {
                schema,
                statement,
                bound: &bound,
                site,
                options: FetchOptions { is_cautious, ..options },
                cut: None,
                reads_drivers_in_place,
                mentions: Mentions::of(&text),
                lineage: Lineage::default(),
                fetch: Self { undescribed, ..Self::default() },
            };

            let better = depth.with_stack(|| fetcher.add_subqueries());
            if let Some(better) = better.filter(|_| joins < JOINS_MAX) {
                undescribed = fetcher.fetch.undescribed;
                text = better;
                joins += 1;
                continue;
            }

            depth.with_stack(|| fetcher.add_tables().and_then(|()| fetcher.add_statistics()))?;
            depth.with_stack(|| {
                fetcher.add_target();
                fetcher.add_restrictions();
                fetcher.keep_useful_target();
            });
            if reads_drivers_in_place
                && depth.with_stack(|| phantoms::come_from_drivers(&bound, &fetcher.fetch.sources))
            {
                undescribed = fetcher.fetch.undescribed;
                reads_drivers_in_place = false;
                continue;
            }
            return fetcher.finish();
        }
    }

    /// The query for a shard. Each of its rows has the index of a source, and one row of that. `None` if it has none.
    pub fn query(&self, is_first: bool) -> Option<String> {
        let own = self.sources.iter().enumerate().filter(|(_, source)| source.is_sharded || is_first);
        union(own.filter(|(_, it)| !it.is_in_place).map(|(at, it)| it.query(at, &BTreeSet::new())))
    }
}

/// Replaces views with their queries, which are given by the views' names.
pub fn inline(text: &str, queries: &BTreeMap<String, String>) -> Result<String, SqlError> {
    let (statement, schema, mut mentions) = (read_one(text)?, Schema::default(), Mentions::of(text));
    let bound = statement.depth.with_stack(|| bind(&schema, &statement, None));
    for (relation, table) in statement.depth.with_stack(|| listed_tables(&statement, &bound))? {
        if let Some(query) = queries.get(&table.range.relname) {
            mentions.replace(table.range, &bound.relations[relation].uses, &format!("({query})"))?;
        }
    }
    Ok(mentions.edited())
}
