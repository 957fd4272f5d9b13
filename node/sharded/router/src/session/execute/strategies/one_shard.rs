//! Runs a statement on one shard, which gets the client's own text.

use std::borrow::Cow;

use pg_query::NodeEnum;
use quartet_pgwire::{Bind, Delivery};
use quartet_plan::{self as plan, Action, Effects, Keys, Route, Statement, shared_time};

use super::lookup::look_up;
use super::sequence_loans::{change_with_loans, run_with_loans};
use crate::commit::{confirmed, is_sync};
use crate::session::connections::{ConnectionKey, RunOn};
use crate::session::execute::output::Output;
use crate::session::execute::output::parts::{is_in_parts, open_parts};
use crate::session::execute::request::response::{
    self, Describe, Request, Until, is_changed_result, may_be_from_delay, relay, without_position,
};
use crate::session::execute::request::{Execution, Planned, Requester, WRITE_WAL, may_commit};
use crate::session::transaction::Kind;
use crate::shards::connection::{QueryError, Result, outcome_unknown};
use crate::shards::topology::Role;

/// How often a read is tried if it loses its connection.
const TRIES_MAX: u32 = 3;

/// Runs the statement as it is. A read outside of a transaction is repeated if its instance fails.
pub(crate) async fn on_one_shard(
    requester: &mut Requester<'_>,
    output: &mut Output,
    planned: Planned<'_>,
    shard: u16,
) -> Result<String> {
    let Planned { execution, catalog, plan } = planned;
    if execution.statement.adds_data() {
        requester.context.check_space(&[shard])?;
    }

    if shard > 0 && matches!(plan.route, Route::Sharded { keys: Keys::WithFirstShard(_), .. }) {
        return Box::pin(change_with_loans(requester, output, planned, shard)).await;
    }
    if shard > 0 && requester.transaction.is_confined_to(shard) {
        let code = plan::effects_for_key(&catalog.schema, execution.statement);
        if code.has_any(Effects::SEQUENCE | Effects::DYNAMIC) {
            return Box::pin(run_with_loans(requester, output, planned, shard, code)).await;
        }
    }

    let mut run_on = requester.run_on(plan.reads);
    let mut needs = planned.needs();
    needs.snapshot = execution.statement.action != Action::FirstShard;
    // The values that a SELECT draws from sequences may go to another shard: see `serial_insert`.
    // A change on shard 0 writes WAL there anyway.
    let draws = plan.effects.has_any(Effects::SEQUENCE)
        && matches!(execution.statement.node, NodeEnum::SelectStmt(_))
        && catalog.schema.shards > 1;
    if draws {
        requester.transaction.begin(Kind::Statement);
    }

    let mut tries = 0;
    loop {
        let connection = requester.transaction.enter(&[shard], run_on, needs).await?[0];
        if draws {
            requester.secure_sequences(plan.effects, connection)?;
        }
        requester.before_code(&[connection], planned);

        let mark = requester.client.mark();
        let error = match run_at(requester, output, planned, connection, None).await {
            Err(error) if plan.reads && !requester.transaction.is_open() => error,
            done => return done,
        };

        tries += 1;
        let is_replica_late =
            connection.role == Role::Replica && may_be_from_delay(&error) && !requester.has_mismatch();
        let may_reconnect = matches!(error, QueryError::ConnectionLost(_)) && tries < TRIES_MAX;
        let may_repeat = is_replica_late || may_reconnect;
        if !may_repeat || !requester.client.withdraw(mark) {
            return Err(error);
        }
        if is_replica_late {
            run_on = RunOn::Primary;
        }
    }
}

/// Sends the statement once on this connection, and passes the response on to the client.
/// `rewritten`: a text to send in the place of the client's.
pub(super) async fn run_at(
    requester: &mut Requester<'_>,
    output: &mut Output,
    planned: Planned<'_>,
    connection: ConnectionKey,
    mut rewritten: Option<String>,
) -> Result<String> {
    let Planned { execution: Execution { prepared, statement, describe, .. }, catalog, plan } = planned;
    if connection.role == Role::Replica {
        Box::pin(requester.confirm_names(planned, connection)).await?;
    }
    if let Some(lookup) = statement.lookup.as_ref().filter(|_| !requester.transaction.is_open())
        && let Some(tag) = Box::pin(look_up(requester, planned, lookup, connection)).await?
    {
        return Ok(tag);
    }

    if statement.scan.timed && !requester.transaction.has_own_time(connection) {
        rewritten = shared_time(rewritten.as_ref().unwrap_or(&statement.text), None).or(rewritten);
    }
    let number = (prepared.named && rewritten.is_none()).then_some(prepared.number);
    if must_confirm_columns(requester, planned, connection, number) {
        Box::pin(requester.describe(prepared)).await?;
    }
    requester.expect_columns(planned.execution);

    let oids = requester.context.oids(catalog, connection.shard).await?;
    let types = prepared.types();
    let bind = bind_for_shard(planned, &types);
    let sql = rewritten.as_ref().unwrap_or(&statement.text);
    let request = Request { number, sql, types: &types, bind: &bind };
    if let Output::Cursor(declaration) = output {
        Box::pin(requester.queue_check(planned, connection)).await?;
        return Box::pin(declaration.open(requester, catalog, request, &[connection])).await;
    }
    if is_in_parts(requester, planned) {
        return Box::pin(open_parts(requester, planned, request, &[connection])).await;
    }

    // Without an open transaction, the shard commits a write by itself, and `transaction/end.rs` does not see it.
    let commits = !plan.reads && !requester.transaction.is_open() && connection.role == Role::Primary;
    // Code can commit only outside of a transaction block, so the router first ends its own.
    let code_may_commit = may_commit(statement)
        && requester.transaction.is_single_statement()
        && !keeps_journal(requester, planned);
    let check = requester.check_in_request(planned, connection);
    let instance = requester.transaction.connections.get(connection)?;
    if code_may_commit {
        instance.queue("COMMIT")?;
    }
    request.send_checked(instance, &oids, commits && is_sync(instance), check, describe).await?;

    let mut tag = relay(Until::EndOfResponse, requester.client, instance, &oids, number, describe).await;
    response::note_tag(instance, catalog, tag.as_deref().unwrap_or_default());
    if plan.effects.has_any(Effects::DYNAMIC) {
        // The code may have run DEALLOCATE ALL.
        instance.forget_checks();
    }

    if commits && tag.as_ref().is_err_and(is_changed_result) {
        let why = "the statement has run, but a change of the schema has given its result other columns";
        tag = Err(outcome_unknown(connection.shard, why).into());
    }
    if commits || code_may_commit {
        tag = confirmed(instance, tag).await;
    }
    if code_may_commit && tag.is_ok() {
        let begun = instance.query(&begin_after_code(is_sync(instance))).await;
        let unknown = |error: QueryError| outcome_unknown(connection.shard, &error.describe());
        begun.map_err(unknown)?;
        Box::pin(requester.transaction.end_statement(requester.client)).await.map_err(unknown)?;
    }

    let tag = tag.map_err(|error| if rewritten.is_some() { without_position(error) } else { error })?;
    if commits && may_have_written(statement) {
        requester.transaction.connections.record_positions(&[connection]).await;
    }
    if plan.effects.changes_session() {
        Box::pin(requester.transaction.share_settings(requester.client, connection)).await?;
    }
    Ok(tag)
}

/// Whether the statement must be described again, because its columns may have changed.
fn must_confirm_columns(
    requester: &mut Requester<'_>,
    planned: Planned<'_>,
    connection: ConnectionKey,
    number: Option<u64>,
) -> bool {
    // PostgreSQL checks the columns only of statements that it has prepared itself.
    let is_prepared = number.is_some_and(|number| {
        requester.instance(connection).is_ok_and(|instance| instance.prepared.contains(&number))
    });
    let prepared = planned.execution.prepared;
    prepared.is_described() && (!is_prepared || prepared.has_old_description(planned.catalog, None))
}

/// If not, the shard rejects the DDL of the statement's code.
pub(crate) fn keeps_journal(requester: &Requester<'_>, planned: Planned<'_>) -> bool {
    let (Planned { catalog, plan, .. }, statement) = (planned, planned.execution.statement);
    plan.effects.has_any(Effects::DEFINES | Effects::DYNAMIC)
        && matches!(plan.route, Route::FirstShard)
        && catalog.schema.shards > 1
        && catalog.snapshot.guarded
        && !(may_commit(statement)
            && requester.transaction.is_single_statement()
            && statement.code_commits(plan.effects))
}

/// The client's Bind. In a database with one shard, a simple Query of the client stays a simple Query.
fn bind_for_shard<'a>(planned: Planned<'a>, types: &[u32]) -> Cow<'a, Bind> {
    let Execution { prepared, statement, bind, describe } = planned.execution;
    // Only a Query returns the rows of a rule's SELECT, and leaves no entry in `pg_cursors`.
    let is_query = planned.catalog.schema.shards == 1
        && describe == Describe::RowsOnly
        && !prepared.named
        && types.is_empty()
        && bind.delivery == Delivery::Whole
        && bind.results.is_empty()
        && !statement.text.contains('\\');

    let mut bind = Cow::Borrowed(bind);
    if is_query {
        bind.to_mut().delivery = Delivery::Simple;
    }
    bind
}

/// Begins a transaction whose commit waits until a replica has the commits of the code, whatever the code has set.
fn begin_after_code(is_synchronous: bool) -> String {
    format!("BEGIN; {}", if is_synchronous { WRITE_WAL } else { "" })
}

fn may_have_written(statement: &Statement) -> bool {
    statement.scan.writes || !statement.returns_result() || !statement.scan.functions.is_empty()
}
