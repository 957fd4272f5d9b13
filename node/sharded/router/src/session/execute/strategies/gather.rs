//! Runs a SELECT on multiple shards, in one of three ways:
//!
//! - `Rows`: the client gets the rows of one shard after the other.
//! - `Merged`: each shard computes a partial result, and one PostgreSQL combines them.
//! - `Fetched`: shard 0 runs the statement with rows of the others (`fetch`). This also replaces a merge that is refused.

use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::{Backend, Frame, SqlError};
use quartet_plan::catalog::Oids;
use quartet_plan::{Column, Merge, Stored, Strategy};

use crate::session::connections::{ConnectionKey, RunOn};
use crate::session::execute::fetch::arrays::arrays;
use crate::session::execute::fetch::retry_without_pushdown::{FetchMode, begin_trial, end_trial};
use crate::session::execute::fetch::sources::can_read_twice;
use crate::session::execute::fetch::{Fetcher, TableLocks, set_reporting};
use crate::session::execute::output::Output;
use crate::session::execute::output::parts::{is_in_parts, open_parts};
use crate::session::execute::request::attempt::may_lock_targets;
use crate::session::execute::request::consistent_snapshot::Spread;
use crate::session::execute::request::prepared::Description;
use crate::session::execute::request::response::{
    BUFFER_LIMIT, Request, buffer, is_changed_result, is_refusal, is_undefined, rows_of, without_position,
};
use crate::session::execute::request::{Execution, Planned, Requester};
use crate::session::transaction::Kind;
use crate::shards::connection::{QueryError, Result};

/// Larger results are read again as fetched rows, which the router does not hold. Not all rows can be locked that way.
const MERGED_BYTES_MAX: usize = 16 << 20;

/// Runs the query. A read outside of a transaction is repeated on the primaries if an instance fails.
pub(crate) async fn gather(
    requester: &mut Requester<'_>,
    output: &mut Output,
    mode: &mut FetchMode,
    planned: Planned<'_>,
    mut strategy: &Strategy,
    shards: &[u16],
) -> Result<String> {
    let description = requester.describe_to_client(planned.execution).await?;
    let is_own = !requester.transaction.is_open();
    let mark = requester.client.mark();
    let mut run_on = requester.run_on(planned.plan.reads);

    let statement = planned.execution.statement;
    if output.cursor().is_some() && matches!(strategy, Strategy::Rows) && statement.reads_statistics() {
        let why = "a cursor cannot call this function for quartet.activity or quartet.tables";
        return Err(SqlError::unsupported(why, "Run the query without a cursor.").into());
    }
    if must_fetch_instead(output, planned, strategy, &description) {
        strategy = &Strategy::Fetched;
    }
    if statement.adds_data() {
        requester.context.check_space(&[0])?;
    }

    let mut tables = tables_for_snapshot(requester, output, planned);
    let mut tries = 0;
    loop {
        let is_fetched = matches!(strategy, Strategy::Fetched);
        let may_write = is_fetched && !planned.plan.reads;
        requester.transaction.begin(if may_write { Kind::Statement } else { Kind::Read(run_on) });
        let missing_home = (is_fetched && shards.first() != Some(&0)).then_some(0);
        let shards: Vec<u16> = missing_home.into_iter().chain(shards.iter().copied()).collect();

        let mut fetcher = Fetcher::new(requester, output, mode);
        let read =
            gather_once(&mut fetcher, planned, strategy, &description, &shards, run_on, tables.as_deref())
                .await;
        let has_locked = fetcher.locks == TableLocks::Held;
        let error = match read {
            // LOCK needs a privilege on the whole table, and the query only on its columns.
            Err(error) if is_fetched && !has_locked && tables.is_some() && is_undefined(&error) => {
                requester.transaction.roll_back(requester.client).await;
                tables = None;
                continue;
            }
            // The results cannot be merged. None of them was sent.
            Err(error)
                if matches!(strategy, Strategy::Merged(_)) && (is_refusal(&error) || mode.is_cautious()) =>
            {
                if is_own {
                    requester.transaction.roll_back(requester.client).await;
                } else {
                    for instance in requester.transaction.connections.all() {
                        instance.skip_responses().await?;
                    }
                }
                strategy = &Strategy::Fetched;
                continue;
            }
            Err(error) if is_own && !may_write => without_position(error),
            read => return read.map_err(without_position),
        };

        tries += 1;
        if !may_repeat(requester, &error, tries) || !requester.client.withdraw(mark) {
            return Err(error);
        }
        requester.transaction.roll_back(requester.client).await;
        run_on = RunOn::Primary;
    }
}

/// One attempt of `gather`. `tables` are from `tables_for_snapshot`.
async fn gather_once(
    fetcher: &mut Fetcher<'_, '_>,
    planned: Planned<'_>,
    strategy: &Strategy,
    description: &Description,
    shards: &[u16],
    run_on: RunOn,
    tables: Option<&str>,
) -> Result<String> {
    let Fetcher { requester, output, mode, locks } = fetcher;
    let is_fetched = matches!(strategy, Strategy::Fetched);
    if let Some(tables) = tables.filter(|_| is_fetched) {
        requester.transaction.lock_for_snapshot(shards, run_on, tables).await?;
        *locks = TableLocks::Held;
    }

    let connections = requester.transaction.enter(shards, run_on, planned.needs()).await?;
    if !may_lock_targets(planned) && (is_fetched || !checks_at_start(requester, output, planned)) {
        requester.confirm_catalog(planned, &connections).await?;
    }
    requester.confirm_replicas(planned, strategy, &connections).await?;

    requester.before_code(&connections, planned);
    let settings = requester.transaction.settings_before(&connections, planned.plan.effects).await?;

    let tag = match strategy {
        Strategy::Merged(merge) => {
            // An error may concern a row outside of the result.
            let is_trial =
                merge.computes_unused_rows() && begin_trial(requester, mode, planned, &connections)?;
            let merged = merge_rows(requester, output, planned, merge, description, &connections).await;
            if is_trial {
                end_trial(requester, mode, &connections, merged.as_ref().err()).await?;
            }
            merged?
        }
        Strategy::Fetched => fetcher.run_fetched(planned, &description.parameters, &connections).await?,
        _ => stream(requester, output, planned, description, &connections).await?,
    };

    if planned.plan.effects.changes_session() {
        let Requester { transaction, client, .. } = fetcher.requester;
        transaction.share_changes(client, &connections, &settings).await?;
    }
    Ok(tag)
}

/// A merge moves each column in an array, and a cursor over several shards cannot scroll.
fn must_fetch_instead(
    output: &Output,
    planned: Planned<'_>,
    strategy: &Strategy,
    description: &Description,
) -> bool {
    let has_array_type = |column: &Column| planned.catalog.snapshot.arrays.contains_key(&column.oid);
    match strategy {
        Strategy::Merged(_) => !description.columns.iter().all(has_array_type),
        Strategy::Rows => output.cursor().is_some_and(|cursor| cursor.scroll),
        _ => false,
    }
}

/// Whether a read that has failed this often can succeed on other connections.
fn may_repeat(requester: &Requester<'_>, error: &QueryError, tries: u32) -> bool {
    match error {
        QueryError::ConnectionLost(_) => tries < 3,
        QueryError::Postgres(_) => {
            requester.transaction.uses_replica() && requester.context.handle.interrupts.reason().is_none()
        }
        QueryError::Router(_) => is_changed_result(error) && requester.transaction.uses_replica(),
        QueryError::Client(_) => false,
    }
}

/// Starts the statement on all connections. One that locks rows waits for `take_turn`.
async fn start_on_all(
    requester: &mut Requester<'_>,
    output: &Output,
    planned: Planned<'_>,
    request: Request<'_>,
    connections: &[ConnectionKey],
) -> Result<()> {
    let requests = vec![request; connections.len()];
    let unchecked = checks_at_start(requester, output, planned).then_some(planned);
    let spread = Spread { unchecked, ..Spread::new(planned.catalog, &requests, connections) };
    requester.bind_together(spread, !planned.execution.statement.scan.locks).await
}

/// Whether `start_on_all` checks the catalog of a query whose rows are not fetched. That saves a round trip.
fn checks_at_start(requester: &Requester<'_>, output: &Output, planned: Planned<'_>) -> bool {
    let is_plain = matches!(output, Output::Rows)
        && !planned.execution.statement.reads_statistics()
        && !is_in_parts(requester, planned);
    is_plain && !may_lock_targets(planned) && !requester.transaction.uses_replica()
}

/// Rows are locked in the order of the shards, so that equal statements do not deadlock.
async fn take_turn(
    requester: &mut Requester<'_>,
    planned: Planned<'_>,
    connection: ConnectionKey,
) -> Result<()> {
    if planned.execution.statement.scan.locks {
        Request::execute(requester.instance(connection)?).await?;
    }
    Ok(())
}

/// Passes on the rows of one shard after the other.
async fn stream(
    requester: &mut Requester<'_>,
    output: &mut Output,
    planned: Planned<'_>,
    description: &Description,
    connections: &[ConnectionKey],
) -> Result<String> {
    let Execution { statement, bind, .. } = planned.execution;
    let sql = requester.with_shared_time(statement)(statement.text.clone());
    let request = Request { number: None, sql: &sql, types: &description.parameters, bind };

    if let Output::Cursor(declaration) = output {
        return declaration.open(requester, planned.catalog, request, connections).await;
    }
    if output.is_analysis() || statement.reads_statistics() {
        return Box::pin(one_by_one(requester, output, planned, request, connections)).await;
    }
    if is_in_parts(requester, planned) {
        return open_parts(requester, planned, request, connections).await;
    }

    // Its rows wait unread for as long as those of the shards before it take.
    requester.queue_on_each(&connections[1..], "SET LOCAL tcp_user_timeout = 0")?;
    start_on_all(requester, output, planned, request, connections).await?;

    let mut count = 0;
    for connection in connections {
        take_turn(requester, planned, *connection).await?;
        let oids = requester.context.oids(planned.catalog, connection.shard).await?;
        count += rows_of(&requester.relay_rows(*connection, &oids).await?);
    }
    Ok(format!("SELECT {count}"))
}

/// Runs a query that needs no common snapshot.
async fn one_by_one(
    requester: &mut Requester<'_>,
    output: &mut Output,
    planned: Planned<'_>,
    request: Request<'_>,
    connections: &[ConnectionKey],
) -> Result<String> {
    set_reporting(requester, planned, connections, true)?;

    let mut count = 0;
    for connection in connections {
        if let Output::Analysis(analysis) = output {
            let rows = analysis.analyze_last(requester, planned.catalog, *connection, request).await?;
            output.count_moved(rows);
            continue;
        }
        let oids = requester.send(planned.catalog, *connection, request).await?;
        count += rows_of(&requester.relay_rows(*connection, &oids).await?);
    }

    set_reporting(requester, planned, connections, false)?;
    Ok(format!("SELECT {count}"))
}

/// Lets one PostgreSQL instance combine the rows of all shards.
async fn merge_rows(
    requester: &mut Requester<'_>,
    output: &mut Output,
    planned: Planned<'_>,
    merge: &Merge,
    description: &Description,
    connections: &[ConnectionKey],
) -> Result<String> {
    let Planned { execution: Execution { statement, bind, .. }, catalog, .. } = planned;
    let timed = requester.with_shared_time(statement);
    let mut types = description.parameters.clone();

    // Each shard computes a partial result.
    let sql = timed(statement.depth.with_stack(|| merge.partial(&description.columns))?);
    let binary = bind.with_results(vec![1]);
    let partial = Request { number: None, sql: &sql, types: &types, bind: &binary };
    start_on_all(requester, output, planned, partial, connections).await?;

    let mut space_left = if statement.scan.locks { BUFFER_LIMIT } else { MERGED_BYTES_MAX };
    let mut responses = Vec::new();
    for connection in connections {
        take_turn(requester, planned, *connection).await?;
        let instance = requester.transaction.connections.get(*connection)?;
        responses.push(buffer(&mut requester.client.out, instance, &Oids::default(), &mut space_left).await?);
    }
    if let Output::Analysis(analysis) = output {
        analysis.add_merge(&sql, &responses);
        for connection in connections.iter().filter(|_| can_read_twice(planned)) {
            Box::pin(analysis.analyze_again(requester, catalog, *connection, partial)).await?;
        }
    }

    // The first shard combines the partial results. It gets each of their columns as an array parameter.
    let (Some(connection), Some(first)) = (connections.first(), responses.first()) else {
        return Ok(String::new());
    };
    let columns = first.columns.clone();
    let oids = requester.context.oids(catalog, connection.shard).await?;
    let sql =
        timed(statement.depth.with_stack(|| {
            merge.combined(&description.columns, &columns, types.len() + 1, Stored::default())
        })?);
    for column in &columns {
        let unknown = || SqlError::unsupported("a column cannot move in an array", "");
        types.push(catalog.array_of(oids.to_client(column.oid)).ok_or_else(unknown)?);
    }
    let bind = bind.and(arrays(responses, &columns)?);
    let request = Request { number: None, sql: &sql, types: &types, bind: &bind };

    if let Output::Analysis(analysis) = output {
        return Box::pin(analysis.analyze_last(requester, catalog, *connection, request))
            .await
            .map(|_| String::new());
    }
    if let Output::Cursor(declaration) = output {
        let combined = requester.ask_at(*connection, &sql, &types, catalog).await?;
        check_column_types(&combined.columns, description)?;
        let names: Vec<_> =
            description.columns.iter().map(|column| escape_identifier(&column.name)).collect();
        let sql = format!("SELECT * FROM ({sql}) AS merged ({})", names.join(", "));
        return declaration.open(requester, catalog, Request { sql: &sql, ..request }, &[*connection]).await;
    }

    let instance = requester.transaction.connections.get(*connection)?;
    request.send(instance, &oids).await?;
    space_left = BUFFER_LIMIT;
    let combined = buffer(&mut requester.client.out, instance, &oids, &mut space_left).await?;
    check_column_types(&combined.columns, description)?;
    for body in combined.rows {
        Frame { tag: Backend::DataRow, body }.write(&mut requester.client.out);
    }
    Ok(combined.tag)
}

/// The tables to lock, if a query outside of a transaction can get one snapshot for all its requests.
fn tables_for_snapshot(
    requester: &Requester<'_>,
    output: &Output,
    Planned { execution, catalog, plan }: Planned<'_>,
) -> Option<String> {
    let scan = &execution.statement.scan;
    // The query must not see that its isolation level has changed.
    let may_notice = scan.functions.contains("current_setting");
    let can_get_snapshot = plan.reads
        && !may_notice
        && scan.relations.len() > 1
        && !requester.transaction.is_open()
        && output.cursor().is_none();
    if !can_get_snapshot {
        return None;
    }

    let path = |(_, name): &(String, String)| {
        Some(&catalog.schema.shapes.get(name).filter(|shape| shape.is_plain)?.path[..])
    };
    Some(scan.relations.iter().map(path).collect::<Option<Vec<_>>>()?.join(", "))
}

/// The combined result must have the types with which the client's statement was described.
fn check_column_types(combined: &[Column], description: &Description) -> Result<(), SqlError> {
    let described = description.columns.iter().map(|column| column.oid);
    if combined.iter().map(|column| column.oid).eq(described) {
        return Ok(());
    }

    let why = "an expression has a different result type on multiple shards";
    Err(SqlError::unsupported(why, "Cast it to the type that you need."))
}
