//! SQL on a replication connection, such as the first copy of a table. It is passed on as it is.
//!
//! The connection has `row_security = off`, so a copy has all rows or fails.

use pg_query::NodeEnum;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_pgwire::{SqlError, SqlState};
use quartet_plan::Action;

use crate::shards::connection::{QueryError, Result, ServerConnection};

/// A shard trusts a text that begins so, because routers pass on no such statement of a client.
const ROUTERS_PREFIX: &str = "SET LOCAL quartet.";

/// What the relay remembers of the client's last query.
#[derive(Default)]
pub(super) struct LastQuery {
    /// A better error than the 42501 that PostgreSQL will send.
    pub(super) advice: Option<SqlError>,
    /// This query names a table or a view, or an earlier one does whose answer is not complete.
    pub(super) reads_table: bool,
    has_row_security: bool,
}

impl LastQuery {
    /// Call it before a query is passed on. `is_idle`: the primary has answered all earlier ones.
    pub(super) async fn prepare(
        &mut self,
        primary: &mut ServerConnection,
        text: &str,
        is_idle: bool,
    ) -> Result<()> {
        if text.starts_with(ROUTERS_PREFIX) {
            return Err(SqlError::unsupported("only routers can change Quartet's settings", "").into());
        }
        if std::mem::take(&mut self.has_row_security) {
            if !is_idle {
                return Err(SqlError::unsupported("a query was sent during COPY", "Wait for its end.").into());
            }
            // It fails in a transaction that has failed, whose rollback does the same.
            unless_refused(primary.query("SET LOCAL row_security = off").await)?;
        }

        // The commands of the replication protocol are no SQL.
        let statements = quartet_plan::read(text).unwrap_or_default();
        let names_table = statements.iter().any(|statement| !statement.scan.relations.is_empty());
        self.reads_table = names_table || self.reads_table && !is_idle;
        self.advice = statements.iter().find_map(|statement| match &statement.action {
            Action::Refused(error) if error.code == SqlState::INSUFFICIENT_PRIVILEGE => Some(error.clone()),
            _ => None,
        });

        if let [statement] = &statements[..]
            && let (NodeEnum::CopyStmt(_), [(schema, table)]) =
                (&statement.node, &statement.scan.relations[..])
            && is_idle
            && primary.target.shard > 0
        {
            self.has_row_security =
                !unless_refused(primary.query(&allow_guard(schema, table)).await)?.is_empty();
        }
        Ok(())
    }
}

/// Off shard 0, an unsharded table has row security only as a guard, which hides no rows. Returns a row for such a table.
fn allow_guard(schema: &str, table: &str) -> String {
    let parts = [schema, table].into_iter().filter(|part| !part.is_empty());
    let path = escape_literal(&parts.map(escape_identifier).collect::<Vec<_>>().join("."));
    format!(
        "SELECT pg_catalog.set_config('row_security', 'on', true) FROM pg_catalog.pg_policy \
         WHERE polrelid = pg_catalog.to_regclass({path}) AND polname = 'quartet_open'"
    )
}

/// After an error of PostgreSQL, the client's own query gets one, too.
fn unless_refused<T: Default>(result: Result<T>) -> Result<T> {
    match result {
        Err(QueryError::Postgres(_)) => Ok(T::default()),
        other => other,
    }
}
