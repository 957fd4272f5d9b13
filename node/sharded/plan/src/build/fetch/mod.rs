//! Plans a statement that needs rows of several shards in one place.
//!
//! The router *fetches* the needed rows from the shards, and PostgreSQL runs the statement with these rows as parameters.
//! This folder only writes the SQL. The router's `session/execute/fetch/` runs it. For example:
//!
//! ```text
//! the client sends  SELECT h.b FROM orders o JOIN home h ON h.k = o.a WHERE o.b > 5
//! source 0          SELECT o.a, o.b FROM orders o WHERE o.b > 5         on each shard
//! source 1          SELECT h.k, h.b FROM home h                         on shard 0
//! PostgreSQL runs   SELECT h.b FROM unnest($1) o JOIN unnest($2) h ON h.k = o.a WHERE o.b > 5
//! ```
//!
//! Shard 0 runs the rewritten statement. UPDATE, DELETE and MERGE may instead run on several shards, each with the same
//! fetched rows (`Strategy::Broadcast`). The table that a statement changes is never replaced by fetched rows.
//!
//! A shard's sources must come from one snapshot. If the transaction has none, one query returns them all: see the router's
//! `session/execute/fetch/sources.rs`. The rows are in PostgreSQL's binary format, so their values, types and collations do not
//! depend on any setting. `src/tests/fetching.sql` shows complete plans.
//!
//! # Terms
//!
//! | term | meaning |
//! |---|---|
//! | *source* | the rows for one mention of a table, or for one subquery: [`Source`] |
//! | *carrier* | an array parameter that holds the rows of a table's source, or one column of a subquery's source |
//! | *in place* | the statement reads the real table, and not fetched rows |
//! | *restriction* | a condition that leaves out the rows of a source that the statement cannot use |
//! | *driver* | a source whose rows a restriction needs. If source 1 above is small, it can drive source 0 |
//! | *portable* | an expression that any shard can compute, with the same result |
//! | *cautious* | a plan in which the shards compute only what cannot fail and reads no setting |
//!
//! The shards compute their expressions for all their rows, and before the statement runs. So an expression can fail for a row
//! that one server would have skipped. A cautious plan leaves such expressions to the statement.
//!
//! # Steps
//!
//! [`Fetch::plan`] parses and binds the statement, and then takes these steps:
//!
//! 1. `subqueries` makes a source of each subquery that the shards can compute. `decorrelate` and `partial_groups` may rewrite
//!    the statement to get more such subqueries. Planning then starts again with the new text.
//! 2. `tables` makes sources of the other tables. `pushdown` and `first_rows` reduce their rows, `grouping` keeps GROUP BY
//!    valid, and `index` speeds up lookups.
//! 3. `statistics` makes sources of `quartet.activity` and `quartet.tables`.
//! 4. `target` adds the table that an UPDATE or DELETE changes, as a possible driver. It stays only if step 5 uses it.
//! 5. `restrictions` finds the restrictions, with `lineage` and `constants`.
//! 6. `phantoms` checks whether a driver that is read in place could make the statement fail. If so, planning starts again,
//!    and such drivers are fetched.
//!
//! Steps 1 to 3 record their changes of the text in the `editor`, which applies them at the end.
//! The plan only lists the possible restrictions. While the router fetches, `schedule` chooses among them.
//!
//! The router may call [`Fetch::plan`] several times for one statement:
//!
//! | it plans again if | with |
//! |---|---|
//! | it has got [`FetchOutcome::NeedsColumnsOf`] | more entries in [`Site::described`] |
//! | a shard has failed to compute an expression | [`FetchOptions::is_cautious`] |
//! | the fetched rows were too many for parameters | [`Site::stored`] |
//! | the query of [`Fetch::proof`] has returned false | more [`FetchOptions::spare_rows`], or `None` |
//! | other writers keep changing the rows of [`Fetch::target`] | [`FetchOptions::target_drives`] turned off |

mod constants;
mod decorrelate;
mod editor;
mod first_rows;
mod from_items;
mod grouping;
mod index;
mod lineage;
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

use editor::Editor;
use first_rows::Cut;
use from_items::{listed_tables, written_path};
use lineage::Lineage;
use source::{Guess, Source, union};

use crate::bind::binder::bind;
use crate::bind::bound::Bound;
use crate::bind::objects::refuse_comparison;
use crate::build::transfer::{Column, Stored};
use crate::parse::effects::Effects;
use crate::parse::expression::multi_shard_error;
use crate::parse::statement::{Statement, read_one};
use crate::schema::database::Schema;

/// How often `decorrelate` and `partial_groups` may rewrite one statement. Planning starts again each time.
/// At the limit, step 1 ends at the next query that could be rewritten, and step 2 takes the remaining tables.
const REWRITES_MAX: usize = 16;
/// A statement with more sources gets no restrictions. Finding and trying them would take too long.
const RESTRICTED_SOURCES_MAX: usize = 128;

#[derive(Debug)]
pub enum FetchOutcome {
    Ready(Fetch),
    /// Add these queries to [`Site::described`], and plan again.
    NeedsColumnsOf(Vec<String>),
}

/// The plan: which rows to fetch, and the statement that reads them.
#[derive(Debug, Default)]
pub struct Fetch {
    /// How [`Self::new`] and [`Self::with_options`] report [`FetchOutcome::NeedsColumnsOf`].
    pub undescribed: Vec<String>,
    pub sources: Vec<Source>,
    /// The statement with one more parameter for each carrier. It does not read those of a source that is in place.
    pub sql: String,
    /// Quoted names of the targets of UPDATE, DELETE and MERGE. Without a snapshot, the router may have to lock them.
    pub changed: Vec<String>,
}

/// Where and how the statement will run.
#[derive(Clone, Copy)]
pub struct Site<'a> {
    /// The number of the statement's own parameters.
    pub parameters: usize,
    /// The statement runs on shard 0 with the snapshot of the fetched rows, so it can read that shard's tables in place.
    /// If false, these tables are fetched too, even if the statement runs on shard 0.
    pub sees_first_shard: bool,
    /// Names of the session's temporary relations.
    pub temporary: &'a BTreeSet<String>,
    /// The columns of queries, as PostgreSQL describes them.
    pub described: &'a HashMap<String, Vec<Column>>,
    /// The array type in which values of a type can move.
    pub array_of: &'a (dyn Fn(u32) -> Option<u32> + Sync),
    /// Where the rows of each source are. Empty before the fetch. If some rows were too many for a parameter, the router
    /// stores them on the shards that run the statement, and plans again with this list. It does not fetch again, so the
    /// new plan must have the same sources.
    pub stored: &'a [Stored],
}

/// What a plan may do. With the default, the router only has to fetch the rows and run the statement.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct FetchOptions {
    /// The router sets this after the shards have failed to compute an expression. Some statements get a cautious plan anyway.
    pub is_cautious: bool,
    /// If set, a sorted join may read only the first rows of a table: twice its LIMIT and OFFSET, and this many more.
    /// [`Fetch::proof`] must then be checked.
    pub spare_rows: Option<usize>,
    /// The plan may have a [`Fetch::target`].
    pub target_drives: bool,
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
        Ok(match Self::plan(schema, text, site, options, &BTreeSet::new())? {
            FetchOutcome::Ready(plan) => plan,
            FetchOutcome::NeedsColumnsOf(undescribed) => Self { undescribed, ..Self::default() },
        })
    }

    /// `portable` is from the scan of [`Statement::with_portable_parameters`].
    pub fn plan(
        schema: &Schema,
        text: &str,
        site: Site<'_>,
        options: FetchOptions,
        portable: &BTreeSet<usize>,
    ) -> Result<FetchOutcome, SqlError> {
        // Only these survive when planning starts again.
        let mut text = text.to_owned();
        let mut undescribed = Vec::new();
        let mut rewrites = 0;
        let mut reads_drivers_in_place = true;

        loop {
            let mut statement = read_one(&text)?;
            statement.scan.portable_parameters.clone_from(portable);
            let statement = &statement;
            let scan = &statement.scan;
            let depth = statement.depth;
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

            let mut planner = FetchPlanner {
                schema,
                statement,
                bound: &bound,
                site,
                options: FetchOptions { is_cautious, ..options },
                cut: None,
                reads_drivers_in_place,
                editor: Editor::new(&text),
                lineage: Lineage::default(),
                fetch: Self { undescribed, ..Self::default() },
            };

            if let Some(rewritten) = depth.with_stack(|| planner.add_subqueries())
                && rewrites < REWRITES_MAX
            {
                undescribed = planner.fetch.undescribed;
                text = rewritten;
                rewrites += 1;
                continue;
            }

            depth.with_stack(|| planner.add_tables_and_restrictions())?;

            if reads_drivers_in_place
                && depth.with_stack(|| phantoms::must_fetch_drivers(&bound, &planner.fetch.sources))
            {
                undescribed = planner.fetch.undescribed;
                reads_drivers_in_place = false;
                continue;
            }

            let plan = planner.finish()?;
            if plan.undescribed.is_empty() {
                return Ok(FetchOutcome::Ready(plan));
            }
            return Ok(FetchOutcome::NeedsColumnsOf(plan.undescribed));
        }
    }

    /// The query for one shard, without drivers. Each of its rows has the index of a source, and one row of that source.
    /// `is_first`: the shard also returns the sources that are not sharded. `None` if it has nothing to return.
    /// The router uses [`schedule::Schedule::query`] instead, even if there are no restrictions.
    pub fn query(&self, is_first: bool) -> Option<String> {
        let no_drivers = BTreeSet::new();
        let is_fetched_here = |source: &Source| (source.is_sharded || is_first) && !source.is_in_place;

        let sources = self.sources.iter().enumerate().filter(|(_, source)| is_fetched_here(source));
        union(sources.map(|(at, source)| source.query(at, &no_drivers)))
    }
}

/// Replaces views with their queries. `queries` has them by the views' names.
///
/// This is not a step of a fetch. It is here because it uses the `editor`.
pub fn inline(text: &str, queries: &BTreeMap<String, String>) -> Result<String, SqlError> {
    let statement = read_one(text)?;
    let schema = Schema::default();
    let bound = statement.depth.with_stack(|| bind(&schema, &statement, None));

    let mut editor = Editor::new(text);
    for (relation, table) in statement.depth.with_stack(|| listed_tables(&statement, &bound))? {
        if let Some(query) = queries.get(&table.range.relname) {
            editor.replace_table(table.range, &bound.relations[relation].uses, &format!("({query})"))?;
        }
    }
    Ok(editor.finish())
}

/// Builds a [`Fetch`] for one text of the statement. Each step adds its methods in its own file.
struct FetchPlanner<'a> {
    schema: &'a Schema,
    statement: &'a Statement,
    bound: &'a Bound<'a>,
    site: Site<'a>,
    options: FetchOptions,
    /// Kept here until its table has become a source: see `first_rows`.
    cut: Option<Cut>,
    /// False if shard 0's own tables must be fetched although the statement could read them: see `phantoms`.
    reads_drivers_in_place: bool,
    editor: Editor<'a>,
    lineage: Lineage,
    /// The plan so far.
    fetch: Fetch,
}

impl FetchPlanner<'_> {
    /// Steps 2 to 5.
    fn add_tables_and_restrictions(&mut self) -> Result<(), SqlError> {
        self.add_tables()?;
        self.add_statistics()?;
        self.add_target();
        self.add_restrictions();
        self.remove_useless_target();
        Ok(())
    }

    fn add_restrictions(&mut self) {
        let source_count = self.fetch.sources.len();
        let is_described = self.fetch.undescribed.is_empty();
        if !is_described || !self.can_read_again() || !(1..=RESTRICTED_SOURCES_MAX).contains(&source_count) {
            return;
        }

        constants::add_constants(self.bound, &mut self.lineage, source_count);

        let prefix = self.statement.scan.unused_prefix();
        for (at, mut restriction) in restrictions::find(self.bound, &self.lineage, &prefix) {
            // Higher numbers stand for constants. They are not fetched, so the restriction does not wait for them.
            restriction.drivers.retain(|driver| *driver < source_count);

            let source = &mut self.fetch.sources[at];
            if restriction.drivers.is_empty() {
                source.guess = source.guess.min(Guess::Filtered);
            }
            source.restrictions.push(restriction);
        }
    }

    /// With restrictions, sources and conditions may be evaluated more than once. That must have no effect.
    fn can_read_again(&self) -> bool {
        let scan = &self.statement.scan;
        let relations = scan.relations.iter().filter_map(|(_, name)| self.schema.relations.get(name));
        let read_effects: Effects = relations.map(|relation| relation.read).collect();
        let only_reads_shards = (read_effects | Effects::SHARDED) == Effects::SHARDED;

        only_reads_shards && self.schema.implied(scan) == Effects::default() && !self.bound.compares_oids
    }

    fn finish(self) -> Result<Fetch, SqlError> {
        let next_parameter = self.first_parameter(self.fetch.sources.len());
        if next_parameter > usize::from(u16::MAX) {
            return Err(multi_shard_error("this number of parameters"));
        }

        let bound = self.bound;
        let changed = bound
            .queries
            .iter()
            .filter(|query| !matches!(query.node, Some(NodeRef::InsertStmt(_))))
            .filter_map(|query| bound.table(query.target?))
            .map(|table| written_path(table.range))
            .collect();
        Ok(Fetch { changed, sql: self.editor.finish(), ..self.fetch })
    }

    /// The number of the parameter with a source's first carrier. The source may be the next one to be added.
    fn first_parameter(&self, source: usize) -> usize {
        let earlier = &self.fetch.sources[..source];
        let carriers: usize = earlier.iter().map(|source| source.carriers.len()).sum();
        self.site.parameters + carriers + 1
    }

    /// Where the rows of a source are. Before the fetch, the plan assumes that they fit into the parameters.
    fn stored(&self, source: usize) -> Stored {
        self.site.stored.get(source).copied().unwrap_or_default()
    }
}
