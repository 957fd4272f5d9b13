//! Runs a [`Lookup`] in the place of the client's text.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use quartet_pgwire::{SqlState, code_of};
use quartet_plan::Lookup;

use crate::session::connections::ConnectionKey;
use crate::session::execute::request::response::{Request, Until, is_undefined, relay};
use crate::session::execute::request::{Planned, Requester};
use crate::shards::connection::{QueryError, Result};

/// Outside of a transaction. `None` if the client's text must run, because it would fail differently or not at all.
pub(super) async fn look_up(
    requester: &mut Requester<'_>,
    planned: Planned<'_>,
    lookup: &Lookup,
    connection: ConnectionKey,
) -> Result<Option<String>> {
    let Lookup { sql, types, bind } = lookup;
    let number = BuildHasherDefault::<DefaultHasher>::new().hash_one((
        requester.context.router.id,
        planned.catalog.snapshot.fingerprint,
        sql,
        types,
    ));

    let oids = requester.context.oids(planned.catalog, connection.shard).await?;
    let describe = planned.execution.describe;
    let mark = requester.client.mark();
    let check = requester.check_in_request(planned, connection);
    let instance = requester.transaction.connections.get(connection)?;
    Request { number: Some(number), sql, types, bind }
        .send_checked(instance, &oids, false, check, describe)
        .await?;

    match relay(Until::EndOfResponse, requester.client, instance, &oids, Some(number), describe).await {
        Err(error) if depends_on_text(&error) && requester.client.withdraw(mark) => {
            instance.close(number);
            Ok(None)
        }
        tag => tag.map(Some),
    }
}

/// A wrong name or value, which has a position, or a table whose columns have changed.
fn depends_on_text(error: &QueryError) -> bool {
    let QueryError::Postgres(body) = error else { return false };
    let code = code_of(body);
    is_undefined(error)
        || code.code().get(..2) == SqlState::DATA_EXCEPTION.code().get(..2)
        || matches!(code, SqlState::FEATURE_NOT_SUPPORTED | SqlState::INVALID_SQL_STATEMENT_NAME)
}
