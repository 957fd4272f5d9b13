//! Fetches the rows that a statement needs from several shards, and runs the statement with them.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use quartet_pgwire::{Bind, Field, SqlError, SqlState, Type, field_of};
use quartet_plan::catalog::Oids;
use quartet_plan::{Column, Fetch, FetchOptions, Schema, Site, Stored, is_custom_setting};

use super::replan::may_lock_targets;
use super::response::{Describe, Request, relay};
use super::sources::{Arrived, can_read_twice, uses_of_definitions};
use super::{Execution, Executor, Planned};
use crate::control::interrupts::Interrupt;
use crate::session::connections::ConnectionKey;
use crate::shards::connection::QueryError;

/// How many more rows a sorted join gets if the first ones were too few. After that, it gets all.
const SPARE_ROWS: usize = 500;

/// A statement with the rows that it reads among its parameters.
#[derive(Clone)]
pub(super) struct Filled {
    pub(super) sql: String,
    pub(super) types: Vec<u32>,
    pub(super) bind: Bind,
    /// The shards keep stored rows as long as these names exist.
    pub(super) cursors: Vec<Arc<str>>,
    /// The number of rows of each source.
    pub(super) rows: Vec<usize>,
}

/// The result of one fetch.
pub(super) struct Fetched {
    pub(super) filled: Filled,
    /// A hash of the rows that does not depend on their order.
    pub(super) hash: u64,
    /// The hash of the rows of the statement's target, if they have restricted another source.
    pub(super) target_hash: Option<u64>,
    /// See [`Fetch::proof`].
    proof: Option<String>,
}

/// A statement whose rows are to be fetched.
pub(super) struct Fetching<'a> {
    pub(super) planned: Planned<'a>,
    sql: &'a str,
    pub(super) types: &'a [u32],
    /// The connections to the statement's shards. The first has the tables that are not sharded.
    pub(super) connections: &'a [ConnectionKey],
    /// The connections that will run the statement.
    pub(super) readers: &'a [ConnectionKey],
    described: HashMap<String, Vec<Column>>,
    /// Replaces the schema of the catalog.
    schema: Option<Schema>,
    pub(super) options: FetchOptions,
    pub(super) plan: Fetch,
}

impl Filled {
    pub(super) fn new(sql: String, types: &[u32], bind: &Bind) -> Self {
        Self { sql, types: types.to_vec(), bind: bind.and(Vec::new()), cursors: Vec::new(), rows: Vec::new() }
    }

    /// Adds parameters, each with its type.
    pub(super) fn add(&mut self, parameters: impl IntoIterator<Item = (u32, Option<Bytes>)>) {
        let (types, values): (Vec<_>, Vec<_>) = parameters.into_iter().unzip();
        self.types.extend(types);
        self.bind = self.bind.and(values);
    }

    pub(super) fn request(&self) -> Request<'_> {
        Request { number: None, sql: &self.sql, types: &self.types, bind: &self.bind }
    }
}

impl Executor<'_> {
    /// Runs the statement on shard 0, which must be the first connection.
    pub(super) async fn run_fetched(
        &mut self,
        planned: Planned<'_>,
        types: &[u32],
        connections: &[ConnectionKey],
    ) -> Result<String, QueryError> {
        let statement = planned.execution.statement;
        let sql = self.with_shared_time(statement)(statement.text.clone());
        let filled = self.fetch_to_home(planned, &sql, types, connections).await?;

        let home = &connections[..1];
        self.secure_sequences(planned.plan.effects, home[0])?;
        let restore = self.avoid_loops(planned, &filled, home[0]).await?;

        let is_held = self.opening.as_ref().is_some_and(|(_, cursor)| cursor.hold);
        let tag = if self.analysis.is_some() {
            Box::pin(self.analyze_last(planned.catalog, home[0], filled.request()))
                .await
                .map(|_| String::new())
        } else if is_held && !filled.cursors.is_empty() {
            self.open_computed_cursor(planned.catalog, filled.request(), home[0]).await
        } else if self.opening.is_some() {
            self.transaction.keep(&filled.cursors);
            self.open_cursor(planned.catalog, filled.request(), home).await
        } else if self.is_in_parts(planned) {
            self.transaction.keep(&filled.cursors);
            self.trust_catalog();
            let execution = Execution { describe: Describe::Nothing, ..planned.execution };
            self.open_parts(Planned { execution, ..planned }, filled.request(), home).await
        } else {
            let instance = self.transaction.connections.get(home[0])?;
            filled.request().send(instance, &Oids::default(), false).await?;
            relay(self.client, instance, &Oids::default(), None, Describe::Nothing).await
        }
        .map_err(not_rewritable)?;

        if let Some(sql) = restore {
            self.transaction.connections.get(home[0])?.queue(&sql)?;
        }
        Ok(tag)
    }

    /// The tables to lock, if a query outside of a transaction can get one snapshot for all its requests.
    pub(super) fn tables_for_snapshot(
        &self,
        Planned { execution, catalog, plan }: Planned<'_>,
    ) -> Option<String> {
        let scan = &execution.statement.scan;
        // The query must not see that its isolation level has changed.
        let may_notice = scan.functions.contains("current_setting");
        let can_get_snapshot = plan.reads
            && !may_notice
            && scan.relations.len() > 1
            && !self.transaction.is_open()
            && self.opening.is_none();
        if !can_get_snapshot {
            return None;
        }

        let path = |(_, name): &(String, String)| {
            Some(&catalog.schema.shapes.get(name).filter(|shape| shape.is_plain)?.path[..])
        };
        Some(scan.relations.iter().map(path).collect::<Option<Vec<_>>>()?.join(", "))
    }

    /// Before and after the shards compute their rows of `quartet.activity` or `quartet.tables`: see `statistics.sql`.
    pub(super) fn set_reporting(
        &mut self,
        planned: Planned<'_>,
        connections: &[ConnectionKey],
        is_on: bool,
    ) -> Result<(), QueryError> {
        for connection in connections.iter().filter(|_| planned.execution.statement.reads_statistics()) {
            let shard = if is_on { connection.shard.to_string() } else { String::new() };
            self.transaction
                .connections
                .get(*connection)?
                .queue(&format!("SET LOCAL quartet.reporting = '{shard}'"))?;
        }
        Ok(())
    }

    /// Reads the rows for `sql`, which will run on shard 0, the first connection.
    pub(super) async fn fetch_to_home(
        &mut self,
        planned: Planned<'_>,
        sql: &str,
        types: &[u32],
        connections: &[ConnectionKey],
    ) -> Result<Filled, QueryError> {
        let mut fetching = self.plan_fetch(planned, sql, types, connections, &connections[..1]).await?;
        if may_lock_targets(planned) {
            self.lock_targets(&fetching).await?;
            self.confirm_catalog(planned, connections).await?;
        }

        loop {
            let Fetched { filled, proof, .. } = self.fetch(&mut fetching).await?;
            let Some(proof) = proof else { return Ok(filled) };
            if self.proves(planned, &proof, &filled, connections[0]).await? {
                return Ok(filled);
            }

            self.note_line("  Fetched again: the first rows were too few".into());
            let may_help = fetching.options.spare_rows == Some(0) && filled.cursors.is_empty();
            fetching.options.spare_rows = may_help.then_some(SPARE_ROWS);
            self.make_plan(&mut fetching).await?;
        }
    }

    async fn proves(
        &mut self,
        planned: Planned<'_>,
        proof: &str,
        filled: &Filled,
        home: ConnectionKey,
    ) -> Result<bool, QueryError> {
        let restore = self.avoid_loops(planned, filled, home).await?;
        let instance = self.transaction.connections.get(home)?;
        let bind = filled.bind.with_results(Vec::new());
        Request { sql: proof, bind: &bind, ..filled.request() }
            .send(instance, &Oids::default(), false)
            .await?;
        let (rows, _) = instance.rows().await.map_err(not_rewritable)?;

        if let Some(sql) = restore {
            instance.queue(&sql)?;
        }
        Ok(rows.concat() == ["t"])
    }

    pub(super) async fn plan_fetch<'a>(
        &mut self,
        planned: Planned<'a>,
        sql: &'a str,
        types: &'a [u32],
        connections: &'a [ConnectionKey],
        readers: &'a [ConnectionKey],
    ) -> Result<Fetching<'a>, QueryError> {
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
            schema: self.resolve_namesakes(planned, connections[0]).await?,
            options,
            plan: Fetch::default(),
        };
        self.make_plan(&mut fetching).await?;
        Ok(fetching)
    }

    /// Plans until PostgreSQL has described all queries that the plan needs.
    pub(super) async fn make_plan(&mut self, fetching: &mut Fetching<'_>) -> Result<(), QueryError> {
        let Fetching { planned, types, connections, .. } = *fetching;
        loop {
            fetching.plan = self.plan_with(fetching, &[])?;
            if fetching.plan.undescribed.is_empty() {
                return Ok(());
            }

            for query in &fetching.plan.undescribed {
                if !fetching.described.contains_key(query) {
                    let described = self.ask_at(connections[0], query, types, planned.catalog).await;
                    fetching.described.insert(query.clone(), described.map_err(not_rewritable)?.columns);
                }
            }
        }
    }

    fn plan_with(&self, fetching: &Fetching<'_>, stored: &[Stored]) -> Result<Fetch, SqlError> {
        let catalog = fetching.planned.catalog;
        let site = Site {
            parameters: fetching.types.len(),
            sees_first_shard: fetching.readers.len() == 1 && self.transaction.has_snapshot(),
            temporary: self.temporary,
            described: &fetching.described,
            array_of: &|oid| catalog.array_of(oid),
            stored,
        };
        let mut options = fetching.options;
        options.is_cautious = self.is_cautious();
        let schema = fetching.schema.as_ref().unwrap_or(&catalog.schema);
        let portable = &fetching.planned.execution.statement.scan.portable_parameters;
        Fetch::with_portable_parameters(schema, fetching.sql, site, options, portable)
    }

    /// The statement gets a later snapshot. It must not judge new rows of its target by old rows of its sources.
    pub(super) async fn lock_targets(&mut self, fetching: &Fetching<'_>) -> Result<(), QueryError> {
        if !fetching.plan.changed.is_empty()
            && !fetching.plan.sources.is_empty()
            && !self.transaction.has_snapshot()
        {
            let lock = format!("LOCK {} IN SHARE ROW EXCLUSIVE MODE", fetching.plan.changed.join(", "));
            for reader in fetching.readers {
                let locked = self.transaction.connections.get(*reader)?.query(&lock).await;
                locked.map_err(|error| self.with_advice(error))?;
            }
        }
        Ok(())
    }

    /// For a deadlock on the lock of [`Self::lock_targets`], which one server would not take.
    fn with_advice(&self, error: QueryError) -> QueryError {
        let is_across_shards = error.code() == SqlState::QUERY_CANCELED
            && self.context.handle.interrupts.reason() == Some(Interrupt::Deadlock);
        if !is_across_shards && error.code() != SqlState::T_R_DEADLOCK_DETECTED {
            return error;
        }

        let hint = "Under READ COMMITTED, a change that reads rows of other shards locks its table against other writers. \
                    Run the transaction again, or use REPEATABLE READ, which needs no such lock.";
        Interrupt::Deadlock.error().hint(hint).into()
    }

    /// Reads the rows in the current transaction. The plan may be a cautious one afterwards.
    pub(super) async fn fetch(&mut self, fetching: &mut Fetching<'_>) -> Result<Fetched, QueryError> {
        let Fetching { planned, types, connections, .. } = *fetching;
        self.set_reporting(planned, connections, true)?;
        let arrived = Box::pin(self.read_with_second_chance(fetching)).await?;
        self.set_reporting(planned, connections, false)?;

        let stored: Vec<Stored> = arrived.iter().map(|source| source.spool.stored).collect();
        let is_in_parameters = stored.iter().all(|source| source.batches == 0);
        let with_batches = if is_in_parameters { None } else { Some(self.plan_with(fetching, &stored)?) };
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

    async fn read_with_second_chance(
        &mut self,
        fetching: &mut Fetching<'_>,
    ) -> Result<Vec<Arrived>, QueryError> {
        if self.begin_trial(fetching.planned, fetching.connections)? {
            let arrived = Box::pin(self.read_sources(fetching)).await;
            self.end_trial(fetching.connections, arrived.as_ref().err()).await?;
            if !self.is_cautious() {
                return arrived;
            }
            self.make_plan(fetching).await?;
        }
        Box::pin(self.read_sources(fetching)).await
    }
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
pub(super) fn not_rewritable(error: QueryError) -> QueryError {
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
