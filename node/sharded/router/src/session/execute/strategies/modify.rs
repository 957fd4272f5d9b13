//! Runs INSERT, UPDATE or DELETE on multiple shards.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use quartet_pgwire::{Backend, Field, Frame, Reader, SqlError, SqlState, field_of};
use quartet_plan::catalog::Oids;
use quartet_plan::{Route, Strategy};

use super::modify_with_fetch::modify_with_fetch;
use crate::session::connections::RunOn;
use crate::session::execute::fetch::retry_without_pushdown::FetchMode;
use crate::session::execute::fetch::{Fetcher, Filled, not_rewritable};
use crate::session::execute::output::Output;
use crate::session::execute::request::attempt::may_lock_targets;
use crate::session::execute::request::consistent_snapshot::Spread;
use crate::session::execute::request::response::{
    BUFFER_LIMIT, Buffered, Request, buffer, changed_result, note_tag, rows_of, with_rows, without_position,
};
use crate::session::execute::request::{Execution, Planned, Requester};
use crate::session::transaction::Kind;
use crate::shards::connection::{Result, ServerConnection};

/// The triggers of reference tables accept changes, and add them to the digest.
pub(crate) const BEGIN_COPIES: &str = "SET LOCAL quartet.scope = 'copies'; SET LOCAL quartet.digest = ''";
pub(crate) const END_COPIES: &str = "SET LOCAL quartet.scope = ''; SHOW quartet.digest";

/// What one shard runs.
#[derive(Clone)]
pub(crate) struct Part {
    pub(crate) shard: u16,
    pub(crate) filled: Filled,
    /// For INSERT: the original position of each of its rows.
    pub(crate) rows: Vec<usize>,
}

/// Gives each shard its part of the statement. `shards`: the shards to use; for INSERT, the shard of each row.
pub(crate) async fn modify(
    requester: &mut Requester<'_>,
    output: &mut Output,
    mode: &mut FetchMode,
    planned: Planned<'_>,
    strategy: &Strategy,
    shards: &[u16],
) -> Result<String> {
    let Execution { statement, bind, .. } = planned.execution;
    let types = &requester.describe_to_client(planned.execution).await?.parameters;
    requester.transaction.begin(Kind::Statement);
    let timed = requester.with_shared_time(statement);

    if let Strategy::Split(insert) = strategy {
        let mut by_shard: BTreeMap<u16, Vec<usize>> = BTreeMap::new();
        for (row, shard) in shards.iter().enumerate() {
            by_shard.entry(*shard).or_default().push(row);
        }

        let part = |(shard, rows): (u16, Vec<usize>)| {
            let sql = timed(statement.depth.with_stack(|| insert.with_rows(&rows))?);
            Ok(Part { shard, filled: Filled::new(sql, types, bind), rows })
        };
        let parts = by_shard.into_iter().map(part).collect::<Result<_, SqlError>>()?;
        return change(requester, output, planned, parts).await;
    }

    let sql = timed(statement.text.clone());
    if !is_broadcast_with_rows(planned, strategy) {
        return change_each(requester, output, planned, &Filled::new(sql, types, bind), shards).await;
    }
    modify_with_fetch(&mut Fetcher::new(requester, output, mode), planned, &sql, types, shards).await
}

/// Runs an INSERT whose query returns only rows of its own shard.
/// The shards work at the same time. The gate stays closed until all have their snapshots.
pub(crate) async fn insert_locally(
    requester: &mut Requester<'_>,
    output: &mut Output,
    planned: Planned<'_>,
    sql: &str,
    shards: &[u16],
) -> Result<String> {
    let Planned { execution: Execution { statement, bind, .. }, catalog, .. } = planned;
    let types = &requester.describe_to_client(planned.execution).await?.parameters;
    requester.context.check_space(shards)?;
    requester.transaction.begin(Kind::Statement);

    let filled = Filled::new(requester.with_shared_time(statement)(output.last_step(sql)), types, bind);
    let connections = requester.transaction.enter(shards, RunOn::Primary, planned.needs()).await?;
    requester.before_code(&connections, planned);

    let requests = vec![filled.request(); shards.len()];
    let (gate, oids) = requester
        .bind_and_close_gate(Spread::new(catalog, &requests, &connections))
        .await
        .map_err(without_position)?;
    let mut instances = requester.transaction.connections.several(&connections);
    let starts = instances.iter_mut().zip(&oids).map(|(instance, oids)| start(instance, requests[0], oids));
    let started = futures::future::join_all(starts.collect::<Vec<_>>()).await;
    gate.open().await?;

    let mut space_left = BUFFER_LIMIT;
    let mut responses = Vec::new();
    for ((instance, oids), ended) in instances.into_iter().zip(&oids).zip(started) {
        responses.push(match ended? {
            Some(response) => response,
            None => buffer(&mut requester.client.out, instance, oids, &mut space_left).await?,
        });
    }

    if let Output::Analysis(analysis) = output {
        for (shard, response) in shards.iter().zip(&mut responses) {
            analysis.add_plan("", *shard, response)?;
        }
    }
    Ok(send_rows(requester, responses, Vec::new()))
}

/// Runs the same statement on each of the shards.
pub(super) async fn change_each(
    requester: &mut Requester<'_>,
    output: &mut Output,
    planned: Planned<'_>,
    filled: &Filled,
    shards: &[u16],
) -> Result<String> {
    let parts = shards.iter().map(|shard| Part { shard: *shard, filled: filled.clone(), rows: Vec::new() });
    change(requester, output, planned, parts.collect()).await.map_err(not_rewritable)
}

/// Runs the parts, which must be in the order of their shards, in the current transaction.
pub(super) async fn change(
    requester: &mut Requester<'_>,
    output: &mut Output,
    planned: Planned<'_>,
    parts: Vec<Part>,
) -> Result<String> {
    let Planned { execution, catalog, plan } = planned;
    let shards: Vec<u16> = parts.iter().map(|part| part.shard).collect();
    if execution.statement.adds_data() {
        requester.context.check_space(&shards)?;
    }

    let connections = requester.transaction.enter(&shards, RunOn::Primary, planned.needs()).await?;
    requester.before_code(&connections, planned);
    let settings = requester.transaction.settings_before(&connections, plan.effects).await?;
    let is_reference_table = matches!(plan.route, Route::AllShards(_));
    if is_reference_table {
        requester.transaction.note_change_of_copies(catalog);
    }

    let mut space_left = BUFFER_LIMIT;
    let mut responses = Vec::new();
    let mut digests = Vec::new();
    // In the order of the shards, so that a deadlock occurs on one shard, where PostgreSQL detects it.
    for (connection, part) in connections.iter().zip(&parts) {
        let oids = requester.context.oids(catalog, connection.shard).await?;
        requester.context.handle.interrupts.check()?;
        let sql = output.last_step(&part.filled.sql);
        let instance = requester.transaction.connections.get(*connection)?;

        // All copies of a reference table give the same response, so the client gets only the first.
        let is_repetition = is_reference_table && !responses.is_empty();
        let discarded = &mut BytesMut::new();
        let notices = if is_repetition { discarded } else { &mut requester.client.out };
        if is_reference_table {
            instance.queue(BEGIN_COPIES)?;
            space_left = BUFFER_LIMIT;
        }

        Request { sql: &sql, ..part.filled.request() }.send(instance, &oids).await?;
        let mut response =
            buffer(notices, instance, &oids, &mut space_left).await.map_err(without_position)?;
        if let Output::Analysis(analysis) = output {
            analysis.add_plan("", part.shard, &mut response)?;
        }
        if !response.rows.is_empty()
            && !requester.client.can_read(response.columns.iter().map(|column| column.oid))
        {
            return Err(changed_result().into());
        }

        note_tag(instance, catalog, &response.tag);
        if is_reference_table {
            digests.push((response.tag.clone(), instance.value(END_COPIES).await?));
        }
        if !is_repetition {
            responses.push(response);
        }
    }

    if digests.iter().any(|digest| *digest != digests[0]) {
        let same_count = digests.iter().all(|(tag, _)| *tag == digests[0].0);
        return Err(copies_differ(same_count).into());
    }
    if plan.effects.changes_session() {
        requester.transaction.share_changes(requester.client, &connections, &settings).await?;
    }
    Ok(send_rows(requester, responses, parts.into_iter().flat_map(|part| part.rows).collect()))
}

/// Sends the rows of RETURNING to the client, and returns the tag with the sum of the row counts.
/// `positions`: the original position of each row.
fn send_rows(requester: &mut Requester<'_>, responses: Vec<Buffered>, positions: Vec<usize>) -> String {
    let count = responses.iter().map(|response| rows_of(&response.tag)).sum();
    let tag = with_rows(responses.first().map_or("", |response| &response.tag), count);

    let mut rows: Vec<Bytes> = responses.into_iter().flat_map(|response| response.rows).collect();
    if positions.len() == rows.len() {
        let mut sorted: Vec<_> = positions.into_iter().zip(rows).collect();
        sorted.sort_by_key(|(position, _)| *position);
        rows = sorted.into_iter().map(|(_, row)| row).collect();
    }

    for body in rows {
        Frame { tag: Backend::DataRow, body }.write(&mut requester.client.out);
    }
    tag
}

/// Before a statement changes rows on several shards.
pub(crate) async fn confirm_for_change(
    requester: &mut Requester<'_>,
    planned: Planned<'_>,
    strategy: &Strategy,
    shards: &[u16],
) -> Result<()> {
    let is_evaluated = matches!(strategy, Strategy::Evaluated)
        || (matches!(strategy, Strategy::Local(_)) && planned.plan.effects.changes_session());
    let fetches = is_evaluated || is_broadcast_with_rows(planned, strategy);
    if fetches && may_lock_targets(planned) {
        return Ok(());
    }

    requester.transaction.begin(Kind::Statement);
    let connections = if is_evaluated {
        // Its rows may need no other shard than one where the transaction has locked their table. DDL may be waiting
        // for that lock, and have those of the shards before it.
        let shard = requester.transaction.first_shard_with(&planned.execution.statement.scan.targets);
        requester.transaction.enter_for_more(&[shard.unwrap_or(0)], false).await?
    } else {
        let mut shards = shards.to_vec();
        shards.sort_unstable();
        shards.dedup();
        requester.transaction.enter(&shards, RunOn::Primary, planned.needs()).await?
    };
    requester.confirm_catalog(planned, &connections).await
}

/// Whether the shards need fetched rows for their change.
pub(crate) fn is_broadcast_with_rows(planned: Planned<'_>, strategy: &Strategy) -> bool {
    matches!(strategy, Strategy::Broadcast) && planned.execution.statement.scan.relations.len() > 1
}

/// Sends the request, and returns `None` when `quartet.started` has run. If the statement ends without that, returns its response.
async fn start(
    instance: &mut ServerConnection,
    request: Request<'_>,
    oids: &Oids,
) -> Result<Option<Buffered>> {
    request.send(instance, oids).await?;

    let mut response = Buffered::default();
    while let Some(frame) = instance.next_message().await? {
        match frame.tag {
            Backend::NoticeResponse if field_of(&frame.body, Field::Constraint) == "quartet_started" => {
                return Ok(None);
            }
            Backend::DataRow => response.rows.push(frame.body),
            Backend::CommandComplete => response.tag = Reader::new(frame.body).text()?,
            _ => {}
        }
    }
    Ok(Some(response))
}

/// Another number of rows comes from a concurrent transaction, other values from the statement itself.
pub(crate) fn copies_differ(same_count: bool) -> SqlError {
    let why = "the statement would change this reference table differently on different shards";
    if same_count {
        return SqlError::unsupported(
            why,
            "The statement and its triggers must compute the same values on each shard.",
        );
    }
    SqlError::new(SqlState::T_R_SERIALIZATION_FAILURE, why)
        .hint("Another transaction may have changed the table at the same time. Try again.")
}
