//! A batch of executions of one INSERT, each with one row that shard 0 must compute, such as `executemany` with a `serial`.
//!
//! 1. A shard locks the table, and checks the catalog.
//! 2. Shard 0 computes all rows in one request, each with its own execution and in the client's order.
//! 3. The rows are inserted in that order, with one request for each run of rows that belong to the same shard.
//!
//! No value outlasts the batch, and shard 0 commits them before the rows (`serial_insert.rs`). As in an INSERT of several rows, the
//! values after a row that fails are lost.

use bytes::BytesMut;
use pg_query::NodeEnum;
use postgres_protocol::message::frontend;
use quartet_pgwire::{Backend, SqlError};
use quartet_plan::catalog::Oids;
use quartet_plan::{self as plan, Carrier, Evaluation, Parameters, Route, Strategy, Table};

use super::{Call, Sent, relay_batch};
use crate::schema::guard;
use crate::session::execute::fetch::spool::{HELD_BYTES_MAX, Spool};
use crate::session::execute::fetch::{Filled, not_rewritable};
use crate::session::execute::request::response::{BUFFER_LIMIT, Request, too_large};
use crate::session::execute::request::{Execution, Planned, Requester, may_be_avoidable};
use crate::session::execute::strategies::serial_insert::{Drawn, OneRow, has_no_other_effects, returned_set};
use crate::shards::connection::{CatalogCheck, QueryError, Result, ServerConnection};

/// After an error in computing a row, shard 0 returns to it. The rows before that one must still get their answers.
const SAVEPOINT: &str = "quartet_draws";

/// What all calls run.
pub(super) struct Draws {
    statements: OneRow,
    carrier: Carrier,
}

/// One call with its row.
struct Row<'a> {
    call: &'a Call,
    drawn: Option<Drawn>,
    /// Without one, the constraint of shard 0 rejects the row.
    place: Result<u16, SqlError>,
}

impl Draws {
    /// `None` if the statement must run alone. That also reports what is wrong with it.
    pub(super) fn new(planned: Planned<'_>) -> Option<Self> {
        let Planned { execution: Execution { statement, bind, .. }, catalog, .. } = planned;
        let evaluation = Evaluation::new(&catalog.schema, statement).ok()?;
        let is_evaluated = evaluation.has_one_row(statement)
            && matches!(plan::several(&catalog.schema, statement, true), Ok(Strategy::Evaluated));
        if !is_evaluated {
            return None;
        }

        let statements = OneRow::new(planned, &evaluation, bind.values.len()).ok()??;
        Some(Self { statements, carrier: evaluation.carrier() })
    }
}

impl Row<'_> {
    fn shard(&self) -> u16 {
        self.place.as_ref().map_or(0, |shard| *shard)
    }
}

/// Whether the call may be the first of such a batch, as far as that is cheap to see. The router holds all its rows, so
/// they must not be much larger than the client's messages.
pub(super) fn may_begin(planned: Planned<'_>) -> bool {
    let Planned { execution: Execution { prepared, statement, bind, .. }, catalog, plan } = planned;
    let Route::Sharded { keys, needs_first: true } = &plan.route else { return false };

    matches!(statement.node, NodeEnum::InsertStmt(_))
        && catalog.snapshot.version().is_some()
        && has_no_other_effects(plan.effects)
        && Evaluation::has_only_given_data(statement)
        && keys.shards(&catalog.schema, Parameters { bind, types: &prepared.types() }).len() > 1
}

/// Whether an execution can join a batch that has `count` calls. Each row repeats the literals of the text.
pub(super) fn may_follow(first: &Call, count: usize, next: Execution<'_>) -> bool {
    let text = &next.statement.text;
    let is_same = std::ptr::eq(&raw const *first.prepared, next.prepared)
        || (first.prepared.statement.as_ref().is_some_and(|it| it.text == *text)
            && first.prepared.types() == next.prepared.types()
            && first.prepared.column_types() == next.prepared.column_types());

    is_same && count * text.len() < HELD_BYTES_MAX
}

/// Like `run_batch`. `planned` is the first call.
pub(super) async fn run_draws(
    requester: &mut Requester<'_>,
    planned: Planned<'_>,
    draws: &Draws,
    calls: &[&Call],
    started: &mut usize,
) -> Result<Option<String>> {
    let had_at_most_drawn = requester.transaction.has_at_most_drawn();
    if !is_catalog_current(requester, planned).await? {
        return Ok(None);
    }
    let types = requester.describe(planned.execution.prepared).await?.parameters.clone();

    let (rows, failure) = compute_rows(requester, planned, &draws.statements, &types, calls).await?;

    let runs: Vec<&[Row<'_>]> = rows.chunk_by(|a, b| a.shard() == b.shard()).collect();
    let mut last_tag: Option<String> = None;
    for run in runs {
        if let Some(tag) = &last_tag {
            requester.client.complete(tag);
        }
        let tag = insert_run(requester, planned, draws, &types, run, started).await;
        last_tag = Some(tag.map_err(|error| {
            let failed = started.checked_sub(1).and_then(|at| rows.get(at));
            let homeless = failed.and_then(|row| row.place.clone().err());
            homeless.filter(|_| guard::is_violation(&error)).map_or(error, Into::into)
        })?);
    }

    if let Some(error) = failure {
        if let Some(tag) = &last_tag {
            requester.client.complete(tag);
        }
        if calls.get(rows.len()).is_some_and(|call| call.has_parse) {
            Backend::ParseComplete.write(&mut requester.client.out);
        }
        *started += 1;
        return Err(error);
    }
    if had_at_most_drawn && rows.iter().all(|row| row.shard() != 0) {
        requester.transaction.note_only_draws();
    }
    Ok(last_tag)
}

/// Locks the table where `confirm_for_change` would, and then compares the versions.
async fn is_catalog_current(requester: &mut Requester<'_>, planned: Planned<'_>) -> Result<bool> {
    let Planned { execution: Execution { prepared, statement, .. }, catalog, .. } = planned;
    let Some(version) = catalog.snapshot.version() else { return Ok(false) };

    let shard = requester.transaction.first_shard_with(&statement.scan.targets).unwrap_or(0);
    let connection = requester.transaction.enter_for_more(&[shard], false).await?[0];
    let oids = requester.context.oids(catalog, shard).await?;
    let types = prepared.types().into_iter().map(|oid| oids.to_shard(oid)).collect();

    let instance = requester.transaction.connections.get(connection)?;
    instance.queue_check(&statement.text, types, CatalogCheck { version, stops: false })?;
    let checked = instance.skip_responses().await;
    let is_current = instance.newer_version.take().is_none();
    checked.map(|()| is_current)
}

/// Returns the rows of the calls up to the first that fails, and its error.
async fn compute_rows<'a>(
    requester: &mut Requester<'_>,
    planned: Planned<'_>,
    statements: &OneRow,
    types: &[u32],
    calls: &[&'a Call],
) -> Result<(Vec<Row<'a>>, Option<QueryError>)> {
    let Planned { execution: Execution { statement, bind, .. }, catalog, .. } = planned;
    let OneRow { query, parsed, effects, .. } = statements;
    let table = Evaluation::new(&catalog.schema, statement)?.table;

    let home = requester.transaction.enter_for_more(&[0], parsed.scan.timed || catalog.timed).await?[0];
    requester.transaction.before_code(&[home], parsed, bind, catalog, *effects);
    requester.secure_sequences(*effects, home)?;
    let sql = requester.with_shared_time(parsed)(query.clone());

    let mut request = BytesMut::new();
    frontend::parse("", &sql, types.iter().copied(), &mut request)?;
    for call in calls {
        call.bind.with_results(vec![1]).write(&mut request, "");
        frontend::execute("", 0, &mut request)?;
    }
    frontend::sync(&mut request);

    let instance = requester.transaction.connections.get(home)?;
    instance.queue(&format!("SAVEPOINT {SAVEPOINT}"))?;
    instance.send_while_reading(&request).await?;
    let mut rows = Vec::with_capacity(calls.len());
    let failure = read_rows(&mut requester.client.out, instance, table, calls, &mut rows).await.err();

    let failure = match failure {
        Some(error) if !rows.is_empty() && may_be_avoidable(&error) => {
            requester.roll_back_to(SAVEPOINT, &[home]).await?;
            Some(not_rewritable(error))
        }
        Some(error) => return Ok((Vec::new(), Some(not_rewritable(error)))),
        None => None,
    };
    requester.instance(home)?.queue(&format!("RELEASE {SAVEPOINT}"))?;
    Ok((rows, failure))
}

/// Inserts rows of one shard. Returns the last command tag.
async fn insert_run(
    requester: &mut Requester<'_>,
    planned: Planned<'_>,
    draws: &Draws,
    types: &[u32],
    run: &[Row<'_>],
    started: &mut usize,
) -> Result<String> {
    let Planned { execution: Execution { statement, .. }, catalog, .. } = planned;
    let shard = run.first().map_or(0, Row::shard);
    requester.context.check_space(&[shard])?;
    let connection = requester.enter_primary(shard, planned.needs()).await?;
    requester.before_code(&[connection], planned);
    let oids = requester.context.oids(catalog, shard).await?;
    let sql = requester.with_shared_time(statement)(draws.statements.insert.clone());

    let instance = requester.transaction.connections.get(connection)?;
    let request = put_inserts(instance, &oids, &sql, types, &draws.carrier, run)?;
    instance.send_while_reading(&request).await?;

    let sent: Vec<_> =
        run.iter().map(|row| Sent { call: row.call, number: None, is_rewritten: true }).collect();
    relay_batch(requester, &sent, connection, catalog, &oids, started).await
}

/// A request that parses the INSERT once, and runs it for each row.
fn put_inserts(
    instance: &mut ServerConnection,
    oids: &Oids,
    sql: &str,
    types: &[u32],
    carrier: &Carrier,
    run: &[Row<'_>],
) -> Result<BytesMut> {
    let mut out = BytesMut::new();
    for (at, Row { call, drawn, .. }) in run.iter().enumerate() {
        let mut spool = Spool::new(std::slice::from_ref(carrier));
        if let Some(drawn) = drawn {
            spool.push(drawn.row.clone())?;
        }
        let mut filled = Filled::new(String::new(), types, &call.bind);
        spool.fill(&mut filled);

        Request { sql, ..filled.request() }.put(instance, oids, at > 0, None, call.describe, &mut out)?;
    }
    frontend::sync(&mut out);
    Ok(out)
}

/// Adds a row for each execution of the query that has ended, also if a later one fails.
async fn read_rows<'a>(
    notices: &mut BytesMut,
    instance: &mut ServerConnection,
    table: &Table,
    calls: &[&'a Call],
    rows: &mut Vec<Row<'a>>,
) -> Result<()> {
    let (mut drawn, mut held_bytes, mut refusal) = (None, 0, None);

    while let Some(frame) = instance.next_message().await? {
        match frame.tag {
            _ if refusal.is_some() => {}
            Backend::DataRow if drawn.is_some() => refusal = Some(returned_set()),
            Backend::DataRow if held_bytes > BUFFER_LIMIT => refusal = Some(too_large()),
            Backend::DataRow => {
                held_bytes += frame.body.len();
                drawn = Drawn::read(frame.body)?;
            }
            Backend::CommandComplete => {
                let drawn = drawn.take();
                let place = table.place(drawn.as_ref().and_then(Drawn::key));
                rows.extend(calls.get(rows.len()).map(|call| Row { call, drawn, place }));
            }
            Backend::NoticeResponse => frame.write(notices),
            _ => {}
        }
    }
    refusal.map_or(Ok(()), |error| Err(error.into()))
}
