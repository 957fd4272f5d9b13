//! Finishes prepared transactions that their router has left. Every router does it; all come to the same result.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use super::{await_replica, confirmed, outcome_unknown};
use crate::instance::{Instance, QueryError};
use crate::server::Router;
use crate::shards::Shards;
use crate::wire::SqlState;

/// A transaction that is still prepared at the next look is recovered.
const INTERVAL: Duration = Duration::from_millis(700);
/// Transactions of one shard that are recovered at the same time.
const AT_ONCE: usize = 4;
const CLEANUP_INTERVAL: Duration = Duration::from_mins(1);

/// The name of a prepared transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Prepared {
    pub(super) decider: u16,
    pub(super) id: Uuid,
}

impl fmt::Display for Prepared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "quartet_{}_{}", self.decider, self.id)
    }
}

impl Prepared {
    fn parse(name: &str) -> Option<Self> {
        let (decider, id) = name.strip_prefix("quartet_")?.split_once('_')?;
        Some(Self { decider: decider.parse().ok()?, id: id.parse().ok()? })
    }

    pub(super) fn finish(self, commit: bool) -> String {
        format!("{} PREPARED '{self}'", if commit { "COMMIT" } else { "ROLLBACK" })
    }
}

pub(super) async fn finish(
    instance: &mut Instance,
    prepared: Prepared,
    commit: bool,
) -> Result<(), QueryError> {
    let finished = match instance.query(&prepared.finish(commit)).await {
        // Another router has finished it.
        Err(error) if error.code() == SqlState::UNDEFINED_OBJECT => Ok(()),
        other => other.map(drop),
    };
    confirmed(instance, finished).await
}

/// Runs as long as the router.
pub(crate) async fn watch(router: Arc<Router>, shard: u16) {
    let mut earlier = BTreeSet::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Ok(open) = open(&router.shards, shard).await else { continue };
        router.metrics.set_unfinished(shard, open.intersection(&earlier).count());
        let can_ask =
            |(_, prepared): &&(String, Prepared)| router.shards.topology.primary(prepared.decider).is_some();
        let left: Vec<_> = open.intersection(&earlier).filter(can_ask).collect();
        for some in left.chunks(AT_ONCE) {
            let recoveries =
                some.iter().map(|(database, prepared)| recover(&router, database, shard, *prepared));
            for error in futures::future::join_all(recoveries).await.into_iter().filter_map(Result::err) {
                tracing::debug!(why = error.describe(), shard, "cannot finish a prepared transaction");
            }
        }
        earlier = open;
    }
}

/// With their databases.
async fn open(shards: &Shards, shard: u16) -> Result<BTreeSet<(String, Prepared)>, QueryError> {
    let mut primary = shards.admin("postgres", shard).await?;
    let rows = primary.query("SELECT database, gid FROM pg_prepared_xacts").await;
    // The list of a replaced primary may lack transactions whose decisions are still needed.
    let rows = confirmed(&primary, rows).await?;
    Ok(rows.iter().filter_map(|row| Some((row.first()?.clone(), Prepared::parse(row.get(1)?)?))).collect())
}

async fn recover(router: &Router, database: &str, shard: u16, prepared: Prepared) -> Result<(), QueryError> {
    // The insert waits for a deciding transaction that is still open. The update makes this commit wait for a replica,
    // which then has the decision, too.
    let sql = format!(
        "INSERT INTO quartet.decisions (id, committed) VALUES ('{}', false) \
         ON CONFLICT (id) DO UPDATE SET made = excluded.made RETURNING committed",
        prepared.id
    );
    let mut decider = router.shards.admin(database, prepared.decider).await?;
    let decision = decider.value(&sql).await;
    let committed = match confirmed(&decider, decision).await?.as_str() {
        "t" => true,
        "f" => false,
        _ => return Err(outcome_unknown(prepared.decider, "it has returned no decision").into()),
    };
    await_replica(&mut decider).await?;
    drop(decider);
    finish(&mut *router.shards.admin(database, shard).await?, prepared, committed).await?;
    router.metrics.recovered.inc();
    tracing::info!(shard, %prepared, committed, "finished a prepared transaction");
    // It may have been DDL.
    router.definitions_changed(database).await;
    Ok(())
}

/// Deletes old decisions. Runs as long as the router.
pub(crate) async fn clean_up(router: Arc<Router>) {
    loop {
        tokio::time::sleep(CLEANUP_INTERVAL).await;
        if let Err(error) = delete_decisions(&router).await {
            tracing::debug!(why = error.describe(), "cannot delete old commit decisions");
        }
    }
}

/// Only while all shards respond, so that no prepared transaction is overlooked.
async fn delete_decisions(router: &Router) -> Result<(), QueryError> {
    let (count, mut needed) = (router.settings.borrow().shards, Vec::new());
    for shard in 1..count {
        needed.extend(open(&router.shards, shard).await?.iter().map(|(_, prepared)| prepared.id.to_string()));
    }
    let needed = needed.join(",");
    let sql = format!(
        "DELETE FROM quartet.decisions WHERE made < now() - interval '5 min' AND id <> ALL ('{{{needed}}}')"
    );
    for database in router.catalogs.databases() {
        // The last shard never decides.
        for shard in 0..count.saturating_sub(1) {
            router.shards.admin(&database, shard).await?.query(&sql).await?;
        }
    }
    Ok(())
}
