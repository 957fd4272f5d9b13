//! Fetches the rows that a statement needs from several shards, and runs the statement with them.

mod ambiguous_tables;
pub(crate) mod arrays;
pub(crate) mod nested_loops;
pub(crate) mod retry_without_pushdown;
pub(crate) mod sources;
pub(crate) mod spool;

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use quartet_pgwire::{Bind, Field, SqlError, SqlState, Type, field_of};
use quartet_plan::catalog::Oids;
use quartet_plan::{Column, Fetch, FetchOptions, FetchOutcome, Schema, Site, Stored, is_custom_setting};

use self::ambiguous_tables::resolve_ambiguous_tables;
use self::nested_loops::avoid_loops;
use self::retry_without_pushdown::{FetchMode, begin_trial, end_trial};
use self::sources::{Arrived, can_read_twice, uses_of_definitions};
use super::output::Output;
use super::output::parts::{is_in_parts, open_parts};
use super::request::attempt::may_lock_targets;
use super::request::response::{Describe, Request};
use super::request::{Execution, Planned, Requester};
use crate::control::interrupts::Interrupt;
use crate::session::connections::ConnectionKey;
use crate::shards::connection::{QueryError, Result};

/// How many more rows a sorted join gets if the first ones were too few. After that, it gets all.
const SPARE_ROWS: usize = 500;

/// Reads rows of several shards for one statement.
pub(crate) struct Fetcher<'fetch, 'session> {
    pub(crate) requester: &'fetch mut Requester<'session>,
    pub(crate) output: &'fetch mut Output,
    pub(crate) mode: &'fetch mut FetchMode,
    pub(crate) locks: TableLocks,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TableLocks {
    NotTaken,
    /// On all shards of the statement, which has a snapshot of its own.
    Held,
}

impl<'fetch, 'session> Fetcher<'fetch, 'session> {
    pub(crate) fn new(
        requester: &'fetch mut Requester<'session>,
        output: &'fetch mut Output,
        mode: &'fetch mut FetchMode,
    ) -> Self {
        Self { requester, output, mode, locks: TableLocks::NotTaken }
    }

    /// Runs the statement on shard 0, which must be the first connection.
    pub(crate) async fn run_fetched(
        &mut self,
        planned: Planned<'_>,
        types: &[u32],
        connections: &[ConnectionKey],
    ) -> Result<String> {
        let statement = planned.execution.statement;
        let sql = self.requester.with_shared_time(statement)(statement.text.clone());
        let filled = self.fetch_to_home(planned, &sql, types, connections).await?;

        let home = &connections[..1];
        self.requester.secure_sequences(planned.plan.effects, home[0])?;
        let restore = avoid_loops(self.requester, planned, &filled, home[0]).await?;

        let tag = if let Output::Analysis(analysis) = self.output {
            Box::pin(analysis.analyze_last(self.requester, planned.catalog, home[0], filled.request()))
                .await
                .map(|_| String::new())
        } else if let Output::Cursor(declaration) = self.output
            && declaration.cursor.hold
            && !filled.cursors.is_empty()
        {
            declaration.open_computed(self.requester, planned.catalog, filled.request(), home[0]).await
        } else if let Output::Cursor(declaration) = self.output {
            self.requester.transaction.keep(&filled.cursors);
            declaration.open(self.requester, planned.catalog, filled.request(), home).await
        } else if is_in_parts(self.requester, planned) {
            self.requester.transaction.keep(&filled.cursors);
            self.requester.trust_catalog();
            let execution = Execution { describe: Describe::Nothing, ..planned.execution };
            open_parts(self.requester, Planned { execution, ..planned }, filled.request(), home).await
        } else {
            let oids = self.requester.send(planned.catalog, home[0], filled.request()).await?;
            self.requester.relay_rows(home[0], &oids).await
        }
        .map_err(not_rewritable)?;

        if let Some(sql) = restore {
            self.requester.instance(home[0])?.queue(&sql)?;
        }
        Ok(tag)
    }

    /// Reads the rows for `sql`, which will run on shard 0, the first connection.
    pub(crate) async fn fetch_to_home(
        &mut self,
        planned: Planned<'_>,
        sql: &str,
        types: &[u32],
        connections: &[ConnectionKey],
    ) -> Result<Filled> {
        let mut fetching = self.plan_fetch(planned, sql, types, connections, &connections[..1]).await?;
        if may_lock_targets(planned) {
            self.lock_targets(&fetching).await?;
            self.requester.confirm_catalog(planned, connections).await?;
        }

        loop {
            let Fetched { filled, proof, .. } = self.fetch(&mut fetching).await?;
            let Some(proof) = proof else { return Ok(filled) };
            if self.proves(planned, &proof, &filled, connections[0]).await? {
                return Ok(filled);
            }

            self.output.note_line("  Fetched again: the first rows were too few".into());
            let may_help = fetching.options.spare_rows == Some(0) && filled.cursors.is_empty();
            fetching.options.spare_rows = may_help.then_some(SPARE_ROWS);
            fetching.plan = self.make_plan(&mut fetching, &[]).await?;
        }
    }

    async fn proves(
        &mut self,
        planned: Planned<'_>,
        proof: &str,
        filled: &Filled,
        home: ConnectionKey,
    ) -> Result<bool> {
        let restore = avoid_loops(self.requester, planned, filled, home).await?;
        let instance = self.requester.transaction.connections.get(home)?;
        let bind = filled.bind.with_results(Vec::new());
        Request { sql: proof, bind: &bind, ..filled.request() }.send(instance, &Oids::default()).await?;
        let (rows, _) = instance.rows().await.map_err(not_rewritable)?;

        if let Some(sql) = restore {
            instance.queue(&sql)?;
        }
        Ok(rows.concat() == ["t"])
    }

    pub(crate) async fn plan_fetch<'a>(
        &mut self,
        planned: Planned<'a>,
        sql: &'a str,
        types: &'a [u32],
        connections: &'a [ConnectionKey],
        readers: &'a [ConnectionKey],
    ) -> Result<Fetching<'a>> {
        check_settings(planned)?;

        let mut options = FetchOptions::default();
        if can_read_twice(planned) {
            options.spare_rows = planned.plan.reads.then_some(0);
            options.target_drives = true;
        }
        let mut fetching = Fetching {
            planned,
            sql,
            types,
            connections,
            readers,
            described: HashMap::new(),
            schema: resolve_ambiguous_tables(self.requester, planned, connections[0]).await?,
            options,
            plan: Fetch::default(),
        };
        fetching.plan = self.make_plan(&mut fetching, &[]).await?;
        Ok(fetching)
    }

    /// Plans until PostgreSQL has described all queries that the plan needs.
    pub(crate) async fn make_plan(
        &mut self,
        fetching: &mut Fetching<'_>,
        stored: &[Stored],
    ) -> Result<Fetch> {
        let Fetching { planned, types, connections, .. } = *fetching;
        loop {
            let queries = match self.plan_with(fetching, stored)? {
                FetchOutcome::Ready(plan) => return Ok(plan),
                FetchOutcome::NeedsColumnsOf(queries) => queries,
            };
            for query in &queries {
                if !fetching.described.contains_key(query) {
                    let described =
                        self.requester.ask_at(connections[0], query, types, planned.catalog).await;
                    fetching.described.insert(query.clone(), described.map_err(not_rewritable)?.columns);
                }
            }
        }
    }

    fn plan_with(&self, fetching: &Fetching<'_>, stored: &[Stored]) -> Result<FetchOutcome, SqlError> {
        let catalog = fetching.planned.catalog;
        let site = Site {
            parameters: fetching.types.len(),
            sees_first_shard: fetching.readers.len() == 1 && self.requester.transaction.has_snapshot(),
            temporary: self.requester.temporary,
            described: &fetching.described,
            array_of: &|oid| catalog.array_of(oid),
            stored,
        };
        let mut options = fetching.options;
        options.is_cautious = self.mode.is_cautious();
        let schema = fetching.schema.as_ref().unwrap_or(&catalog.schema);
        let portable = &fetching.planned.execution.statement.scan.portable_parameters;
        Fetch::plan(schema, fetching.sql, site, options, portable)
    }

    /// The statement gets a later snapshot. It must not judge new rows of its target by old rows of its sources.
    pub(crate) async fn lock_targets(&mut self, fetching: &Fetching<'_>) -> Result<()> {
        if !fetching.plan.changed.is_empty()
            && !fetching.plan.sources.is_empty()
            && !self.requester.transaction.has_snapshot()
        {
            let lock = format!("LOCK {} IN SHARE ROW EXCLUSIVE MODE", fetching.plan.changed.join(", "));
            for reader in fetching.readers {
                let locked = self.requester.instance(*reader)?.query(&lock).await;
                locked.map_err(|error| self.with_advice(error))?;
            }
        }
        Ok(())
    }

    /// For a deadlock on the lock of [`Self::lock_targets`], which one server would not take.
    fn with_advice(&self, error: QueryError) -> QueryError {
        let is_across_shards = error.code() == SqlState::QUERY_CANCELED
            && self.requester.context.handle.interrupts.reason() == Some(Interrupt::Deadlock);
        if !is_across_shards && error.code() != SqlState::T_R_DEADLOCK_DETECTED {
            return error;
        }

        let hint = "Under READ COMMITTED, a change that reads rows of other shards locks its table against other writers. \
                    Run the transaction again, or use REPEATABLE READ, which needs no such lock.";
        Interrupt::Deadlock.error().hint(hint).into()
    }

    /// Reads the rows in the current transaction. The plan may be a cautious one afterwards.
    pub(crate) async fn fetch(&mut self, fetching: &mut Fetching<'_>) -> Result<Fetched> {
        let Fetching { planned, types, connections, .. } = *fetching;
        set_reporting(self.requester, planned, connections, true)?;
        let arrived = Box::pin(self.read_or_retry_without_pushdown(fetching)).await?;
        set_reporting(self.requester, planned, connections, false)?;

        let stored: Vec<Stored> = arrived.iter().map(|source| source.spool.stored).collect();
        let is_in_parameters = stored.iter().all(|source| source.batches == 0);
        let with_batches =
            if is_in_parameters { None } else { Some(self.make_plan(fetching, &stored).await?) };
        let plan = with_batches.as_ref().unwrap_or(&fetching.plan);
        let target = plan.target().map(|target| &arrived[target.at]);
        let target_hash = target.filter(|target| target.is_driver).map(|target| target.hash);

        let mut hash = 0_u64;
        let mut filled = Filled::new(plan.sql.clone(), types, planned.execution.bind);
        for (arrived, source) in arrived.into_iter().zip(&fetching.plan.sources) {
            if source.is_in_place {
                filled.add([(Type::TEXT.oid(), None)]);
            } else {
                hash = hash.wrapping_add(arrived.hash);
                arrived.spool.fill(&mut filled);
            }
        }
        Ok(Fetched { filled, hash, target_hash, proof: plan.proof()? })
    }

    async fn read_or_retry_without_pushdown(&mut self, fetching: &mut Fetching<'_>) -> Result<Vec<Arrived>> {
        if begin_trial(self.requester, self.mode, fetching.planned, fetching.connections)? {
            let arrived = Box::pin(self.read_sources(fetching)).await;
            end_trial(self.requester, self.mode, fetching.connections, arrived.as_ref().err()).await?;
            if !self.mode.is_cautious() {
                return arrived;
            }
            fetching.plan = self.make_plan(fetching, &[]).await?;
        }
        Box::pin(self.read_sources(fetching)).await
    }
}

/// A statement with the rows that it reads among its parameters.
#[derive(Clone)]
pub(crate) struct Filled {
    pub(crate) sql: String,
    pub(crate) types: Vec<u32>,
    pub(crate) bind: Bind,
    /// The shards keep stored rows as long as these names exist.
    pub(crate) cursors: Vec<Arc<str>>,
    /// The number of rows of each source.
    pub(crate) rows: Vec<usize>,
}

/// The result of one fetch.
pub(crate) struct Fetched {
    pub(crate) filled: Filled,
    /// A hash of the rows that does not depend on their order.
    pub(crate) hash: u64,
    /// The hash of the rows of the statement's target, if they have restricted another source.
    pub(crate) target_hash: Option<u64>,
    /// See [`Fetch::proof`].
    proof: Option<String>,
}

/// A statement whose rows are to be fetched.
pub(crate) struct Fetching<'a> {
    pub(crate) planned: Planned<'a>,
    sql: &'a str,
    pub(crate) types: &'a [u32],
    /// The connections to the statement's shards. The first has the tables that are not sharded.
    pub(crate) connections: &'a [ConnectionKey],
    /// The connections that will run the statement.
    pub(crate) readers: &'a [ConnectionKey],
    described: HashMap<String, Vec<Column>>,
    /// Replaces the schema of the catalog.
    schema: Option<Schema>,
    pub(crate) options: FetchOptions,
    pub(crate) plan: Fetch,
}

impl Filled {
    pub(crate) fn new(sql: String, types: &[u32], bind: &Bind) -> Self {
        Self { sql, types: types.to_vec(), bind: bind.and(Vec::new()), cursors: Vec::new(), rows: Vec::new() }
    }

    /// Adds parameters, each with its type.
    pub(crate) fn add(&mut self, parameters: impl IntoIterator<Item = (u32, Option<Bytes>)>) {
        let (types, values): (Vec<_>, Vec<_>) = parameters.into_iter().unzip();
        self.types.extend(types);
        self.bind = self.bind.and(values);
    }

    pub(crate) fn request(&self) -> Request<'_> {
        Request { number: None, sql: &self.sql, types: &self.types, bind: &self.bind }
    }
}

/// Before and after the shards compute their rows of `quartet.activity` or `quartet.tables`: see `statistics.sql`.
pub(crate) fn set_reporting(
    requester: &mut Requester<'_>,
    planned: Planned<'_>,
    connections: &[ConnectionKey],
    is_on: bool,
) -> Result<()> {
    for connection in connections.iter().filter(|_| planned.execution.statement.reads_statistics()) {
        let shard = if is_on { connection.shard.to_string() } else { String::new() };
        requester.instance(*connection)?.queue(&format!("SET LOCAL quartet.reporting = '{shard}'"))?;
    }
    Ok(())
}

/// The shards apply views and policies before the statement runs, so with the settings that it may be about to change.
fn check_settings(planned: Planned<'_>) -> Result<(), SqlError> {
    let (catalog, scan) = (planned.catalog, &planned.execution.statement.scan);
    if !catalog.schema.changes_settings(scan) {
        return Ok(());
    }

    let reads_settings = uses_of_definitions(planned).iter().any(|used| {
        used.function && (used.name == "current_setting" || catalog.schema.functions.contains_key(&used.name))
    });
    // PostgreSQL's own settings, such as `role` and `TimeZone`, count without being asked for.
    let changes_builtin =
        !scan.setting_parameters.is_empty() || !scan.settings.iter().all(|name| is_custom_setting(name));
    let mut used = catalog
        .snapshot
        .relations
        .iter()
        .filter(|relation| scan.relations.iter().any(|(_, name)| *name == relation.name));
    if reads_settings || (changes_builtin && used.any(|relation| relation.view || relation.secured)) {
        let why =
            "a statement on multiple shards cannot change a setting that its views or policies may read";
        return Err(SqlError::unsupported(why, "Change the setting in a statement of its own."));
    }
    Ok(())
}

/// PostgreSQL has accepted the statement as the client wrote it. If it rejects the rewritten one, the statement uses
/// something that only a real table has.
pub(crate) fn not_rewritable(error: QueryError) -> QueryError {
    let is_in_function =
        matches!(&error, QueryError::Postgres(body) if !field_of(body, Field::Where).is_empty());
    if !is_in_function && error.code() == SqlState::DUPLICATE_ALIAS {
        let why = "two tables with the same name are not supported in a statement on multiple shards";
        return SqlError::unsupported(why, "Give them different aliases.").into();
    }

    let codes = [SqlState::SYNTAX_ERROR, SqlState::GROUPING_ERROR, SqlState::UNDEFINED_COLUMN];
    // Some types have no binary format, such as `aclitem`.
    let lacks_format = matches!(
        &error,
        QueryError::Postgres(body)
            if ["getTypeBinaryOutputInfo", "array_send"].contains(&&field_of(body, Field::Routine)[..])
    );
    if is_in_function || !(lacks_format || codes.contains(&error.code())) {
        return error;
    }

    let why = format!("this statement is not supported with rows of several shards: {}", error.describe());
    SqlError::unsupported(why, "Restrict every sharded table to one value of its sharding column.").into()
}
