//! Reads the router's views `quartet.tables` and `quartet.activity`.

use std::collections::BTreeMap;

use futures::future::join_all;
use quartet_client::database::ConsoleSession;

use super::{connect_for_statistics, texts};
use crate::api::{Failure, TIMEOUT};
use crate::fleet::Sharded;
use crate::statistics::{QUERY_CHARS, RunningQuery, TableSize, by_urgency};

pub(super) struct SeenActivity {
    pub(super) queries: Vec<RunningQuery>,
    /// The replicas that may run queries, and have not answered.
    pub(super) silent: Vec<String>,
}

pub(super) async fn tables(sharded: &Sharded) -> Result<Vec<TableSize>, Failure> {
    let session = connect_for_statistics(sharded, ConsoleSession::Ordinary).await?;
    let client = session.without_transaction_timeout().await?;
    let rows = texts(&client, "SELECT schemaname, relname, shard, total_bytes FROM quartet.tables").await?;
    let size = |[schema, table, shard, bytes]: [String; 4]| TableSize {
        table: format!("{schema}.{table}"),
        shard: shard.parse().ok(),
        bytes: bytes.parse().ok(),
    };
    Ok(rows.into_iter().map(size).collect())
}

/// The queries and open transactions of users, on the primaries and on the replicas that clients read from.
pub(super) async fn queries(sharded: &Sharded) -> Result<SeenActivity, Failure> {
    let shards = if sharded.reads_from_replicas { &sharded.shards[..] } else { &[] };
    let replicas_max = shards.iter().map(|shard| shard.instances.len().saturating_sub(1)).max().unwrap_or(0);
    let on_replicas = (0..replicas_max).map(|number| {
        tokio::time::timeout(2 * TIMEOUT, sessions(sharded, ConsoleSession::AtReplica(number)))
    });
    let (on_primaries, on_replicas) =
        tokio::join!(sessions(sharded, ConsoleSession::Ordinary), join_all(on_replicas));

    // A shard that lacks such a replica answers from its primary again.
    let mut by_server = BTreeMap::new();
    for answer in on_replicas.into_iter().flatten().flatten().chain([on_primaries?]) {
        by_server.extend(answer);
    }
    let instances = shards.iter().flat_map(|shard| &shard.instances);
    let silent = instances
        .map(|instance| instance.name.clone())
        .filter(|name| !by_server.contains_key(name))
        .collect();
    Ok(SeenActivity { queries: by_urgency(by_server.into_values().flatten().collect()), silent })
}

/// All sessions of one instance of each shard, by its name. A session that the console may not see has no state, and
/// counts as work.
///
/// This must be the only statement of its session, because no other may use the emergency place of a full pool.
async fn sessions(
    sharded: &Sharded,
    kind: ConsoleSession,
) -> Result<BTreeMap<String, Vec<RunningQuery>>, Failure> {
    // With `pg_is_in_recovery`, each instance computes its own rows, and so reports its own name.
    let select = format!(
        "SELECT current_setting('cluster_name'), pid, usename, state, array_to_string(blocked_by, ','), \
         extract(epoch FROM clock_timestamp() - state_change)::bigint, \
         extract(epoch FROM clock_timestamp() - xact_start)::bigint, left(query, {QUERY_CHARS}), \
         state IS DISTINCT FROM 'idle' AND datname IS NOT NULL AND usename !~ '^(postgres|quartet|quartet .*)$' \
         AND application_name !~ '^quartet-console', pg_is_in_recovery() FROM quartet.activity WHERE leader_pid IS NULL"
    );
    let client = connect_for_statistics(sharded, kind).await?.client;

    let mut by_server = BTreeMap::<_, Vec<_>>::new();
    for [server, id, user, state, blockers, seconds, transaction_seconds, text, is_work] in
        texts(&client, &select).await?
    {
        by_server.entry(server.clone()).or_default().push(RunningQuery {
            server,
            id,
            user,
            state,
            seconds: seconds.parse().ok(),
            transaction_seconds: transaction_seconds.parse().ok(),
            blocked_by: blockers.split_terminator(',').map(str::to_owned).collect(),
            text,
            is_work: is_work == "t",
        });
    }
    Ok(by_server)
}
