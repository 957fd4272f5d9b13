//! Waits until the ShardedDatabase is ready, or until it is clear that it will not be.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use futures::future::try_join_all;
use quartet_client::database::{InstanceReport, InstanceState};
use quartet_postgres::Options;
use quartet_topology::view::View;
use tokio::sync::watch;

use super::spec::{Login, Spec};
use crate::dev::{POLL, console};

/// Creating and copying the databases takes most of this time.
const READY_WITHIN: Duration = Duration::from_secs(90);
/// Managers repeat what has failed. An error that is still there after this time needs another spec.
const ERROR_LASTS: Duration = Duration::from_secs(5);

/// Returns the text for the user when every shard has a primary with all databases, and its replicas.
pub(super) async fn wait(
    mut view: watch::Receiver<View>,
    spec: Spec,
    instances: Vec<Options>,
    address: SocketAddr,
) -> anyhow::Result<String> {
    let per_shard = usize::from(spec.instances());
    let complete = |view: &View| {
        view.is_complete() && view.shards.iter().all(|shard| shard.replicas.len() + 1 >= per_shard)
    };
    let all = async {
        try_join_all(instances.chunks(per_shard).map(|shard| has_databases(shard, &spec))).await?;
        view.wait_for(complete).await.context("the router stopped").map(drop)
    };
    match tokio::time::timeout(READY_WITHIN, all).await {
        Ok(ready) => ready?,
        Err(_) => bail!("the ShardedDatabase was not ready within {} s", READY_WITHIN.as_secs()),
    }
    let lines = spec.logins(&address.to_string()).into_iter().map(|login| format!("\n  psql {}", login.uri));
    Ok(format!(
        "ShardedDatabase: {} shards, {per_shard} instances each{}",
        instances.len() / per_shard,
        lines.collect::<String>()
    ))
}

async fn has_databases(shard: &[Options], spec: &Spec) -> anyhow::Result<()> {
    let (http, mut errors) = (console::http(), std::collections::HashMap::new());
    loop {
        for instance in shard {
            let answer =
                async { http.get(format!("http://{}/status", instance.http)).send().await?.json().await };
            let Ok::<InstanceReport, _>(report) = answer.await else { continue };
            let error = match report.state {
                InstanceState::Primary if are_initialised(&spec.logins(&instance.address)).await => {
                    return Ok(());
                }
                InstanceState::Primary => report.schema_error.filter(|it| it != quartet_postgres::REBUILDING),
                _ => report.message.and_then(|_| start_error(instance)),
            };
            if let Some(error) = error
                && errors.entry(error.clone()).or_insert_with(Instant::now).elapsed() > ERROR_LASTS
            {
                bail!("shard {}: {error}", instance.shard);
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Why PostgreSQL has ended, if its log ends with a start that has failed.
fn start_error(instance: &Options) -> Option<String> {
    let log = std::fs::read_to_string(instance.log.as_ref()?).ok()?;
    let mut lines = log.lines().rev();
    lines.next().filter(|last| last.ends_with("database system is shut down"))?;
    Some(format!("PostgreSQL cannot start: {}", lines.next()?.split_once("FATAL:")?.1.trim()))
}

async fn are_initialised(logins: &[Login]) -> bool {
    futures::future::join_all(logins.iter().map(is_initialised)).await.into_iter().all(|done| done)
}

/// True if the user can log in and the database's initSql has run.
async fn is_initialised(login: &Login) -> bool {
    let Ok((client, connection)) = tokio_postgres::connect(&login.uri, tokio_postgres::NoTls).await else {
        return false;
    };
    let connection = tokio::spawn(connection);
    let done = client
        .query_one("SELECT coalesce(current_setting('quartet.initialised', true), '') = 'true'", &[])
        .await;
    connection.abort();
    done.is_ok_and(|row| row.get::<_, bool>(0) || !login.has_init_sql)
}
