//! Reads the router's views `quartet.tables` and `quartet.activity`.

use tokio_postgres::Client;

use super::texts;
use crate::api::Failure;
use crate::statistics::{QUERY_CHARS, ROWS, RunningQuery, TableSize};

pub(super) async fn tables(client: &Client) -> Result<Vec<TableSize>, Failure> {
    let rows = texts(client, "SELECT schemaname, relname, shard, total_bytes FROM quartet.tables").await?;
    let size = |[schema, table, shard, bytes]: [String; 4]| TableSize {
        table: format!("{schema}.{table}"),
        shard: shard.parse().ok(),
        bytes: bytes.parse().ok(),
    };
    Ok(rows.into_iter().map(size).collect())
}

/// The open transactions of users, oldest first. A session that the console may not see has no state, and is listed.
pub(super) async fn queries(client: &Client) -> Result<Vec<RunningQuery>, Failure> {
    let select = format!(
        "SELECT shard, pid, usename, state, array_to_string(blocked_by, ', '), \
         extract(epoch FROM now() - xact_start)::bigint, left(query, {QUERY_CHARS}) FROM quartet.activity \
         WHERE state IS DISTINCT FROM 'idle' AND leader_pid IS NULL AND datname IS NOT NULL \
         AND usename !~ '^(postgres|quartet|quartet .*)$' AND application_name <> 'quartet-console' \
         ORDER BY xact_start LIMIT {ROWS}"
    );
    let query = |[shard, id, user, state, blockers, seconds, text]: [String; 7]| RunningQuery {
        server: format!("shard {shard}"),
        id,
        user,
        state: if blockers.is_empty() { state } else { format!("blocked by {blockers}") },
        seconds: seconds.parse().ok(),
        text,
    };
    Ok(texts(client, &select).await?.into_iter().map(query).collect())
}
