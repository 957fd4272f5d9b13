//! Runs a [`Lookup`] in the place of the client's text.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use quartet_pgwire::{SqlState, code_of};
use quartet_plan::Lookup;

use super::response::{Request, is_undefined, relay};
use super::{Executor, Planned};
use crate::session::connections::ConnectionKey;
use crate::shards::connection::QueryError;

impl Executor<'_> {
    /// Outside of a transaction. `None` if the client's text must run, because it would fail differently or not at all.
    pub(super) async fn look_up(
        &mut self,
        planned: Planned<'_>,
        lookup: &Lookup,
        connection: ConnectionKey,
    ) -> Result<Option<String>, QueryError> {
        let Lookup { sql, types, bind } = lookup;
        let number = BuildHasherDefault::<DefaultHasher>::new().hash_one((
            self.context.router.id,
            planned.catalog.snapshot.fingerprint,
            sql,
            types,
        ));

        let oids = self.context.oids(planned.catalog, connection.shard).await?;
        let mark = self.client.mark();
        let check = self.check_in_request(planned, connection);
        let instance = self.transaction.connections.get(connection)?;
        Request { number: Some(number), sql, types, bind }
            .send_checked(instance, &oids, false, check, planned.execution.describe)
            .await?;

        match relay(self.client, instance, &oids, Some(number), planned.execution.describe).await {
            Err(error) if depends_on_text(&error) && self.client.withdraw(mark) => {
                instance.close(number);
                Ok(None)
            }
            tag => tag.map(Some),
        }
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
