//! Replaces the input `'now'` with the time of the transaction. PostgreSQL would read each shard's own clock for it.

use std::ops::Range;
use std::sync::Arc;

use quartet_pgwire::{Bind, SqlError, SqlState, Type};
use quartet_plan::{self as plan, is_now_input, now_literals};

use crate::session::connections::ConnectionKey;
use crate::session::execute::request::prepared::Prepared;
use crate::session::execute::request::{Execution, Requester};
use crate::session::transaction::Kind;
use crate::session::transaction::participants::Needs;
use crate::shards::connection::Result;

const TIME_TYPES: [Type; 5] = [Type::DATE, Type::TIME, Type::TIMESTAMP, Type::TIMESTAMPTZ, Type::TIMETZ];
/// Each literal needs a request to a shard.
const LITERALS_MAX: usize = 100;

/// `None` if the statement can run as it is.
pub(super) async fn without_now(
    requester: &mut Requester<'_>,
    execution: Execution<'_>,
) -> Result<Option<(Arc<Prepared>, Bind)>> {
    let Execution { prepared, statement, bind, .. } = execution;
    if !says_now(execution) || requester.catalog().await?.schema.shards < 2 {
        return Ok(None);
    }

    let literals = now_literals(&statement.text);
    if literals.len() > LITERALS_MAX {
        let why = format!("a statement can contain the literal 'now' at most {LITERALS_MAX} times");
        return Err(SqlError::unsupported(why, "Use now(), or a parameter.").into());
    }

    let types = requester.describe(prepared).await?.parameters.clone();
    requester.transaction.begin(Kind::Statement);
    let shard = if requester.may_use_temporary(statement) {
        requester.context.home()
    } else {
        requester.transaction.any_participant().await?.shard
    };
    let connection = requester.enter_primary(shard, Needs::SNAPSHOT).await?;
    let time = requester.transaction.transaction_time().await?.replace('T', " ");

    let parameters: Vec<usize> = parameters_with_now(bind).collect();
    let mut text = statement.text.clone();
    let mut bind = bind.clone();
    for literal in literals.into_iter().rev() {
        if is_time(requester, connection, &text, &literal, &types).await? {
            text.replace_range(literal, &format!("'{time}'"));
        }
    }

    let is_time_type = |oid: &u32| TIME_TYPES.iter().any(|time_type| time_type.oid() == *oid);
    for at in parameters.into_iter().filter(|at| types.get(*at).is_some_and(is_time_type)) {
        bind.values[at] = Some(time.clone().into());
    }
    Ok(Some((Prepared::new(plan::read(&text)?.pop(), types, false), bind)))
}

/// A literal is a time if PostgreSQL rejects another word in its place as one.
async fn is_time(
    requester: &mut Requester<'_>,
    connection: ConnectionKey,
    text: &str,
    literal: &Range<usize>,
    types: &[u32],
) -> Result<bool> {
    let mut probe = text.to_owned();
    let catalog = requester.catalog().await?;
    probe.replace_range(literal.clone(), "'quartet'");
    requester.instance(connection)?.queue("SAVEPOINT quartet")?;
    let parsed = requester.ask_at(connection, &probe, types, &catalog).await;
    requester.instance(connection)?.query("ROLLBACK TO quartet; RELEASE quartet").await?;
    Ok(parsed.is_err_and(|error| error.code() == SqlState::INVALID_DATETIME_FORMAT))
}

pub(crate) fn says_now(execution: Execution<'_>) -> bool {
    execution.statement.scan.says_now || parameters_with_now(execution.bind).next().is_some()
}

fn parameters_with_now(bind: &Bind) -> impl Iterator<Item = usize> {
    (0..bind.values.len())
        .filter(|at| !bind.is_binary(*at) && bind.values[*at].as_deref().is_some_and(is_now_input))
}
