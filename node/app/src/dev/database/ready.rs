//! Waits until the ShardedDatabase is ready, or until it is clear that it will not be.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use futures::future::try_join_all;
use quartet_client::database::{Database, INTERNAL_USER, InstanceReport, InstanceState};
use quartet_postgres::Options;
use quartet_topology::view::View;
use tokio::sync::watch;

use super::spec::{Login, Spec};
use crate::dev::{POLL, console};

/// The start may take any time, but fails after this time without progress.
const STALLED_AFTER: Duration = Duration::from_secs(90);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// Managers repeat what has failed. An error that is still there after this time needs another spec.
const ERROR_LASTS: Duration = Duration::from_secs(5);

/// Returns the text for the user when every shard has a primary with all databases, and its replicas.
/// `password`: that of the internal superuser.
pub(super) async fn wait(
    mut view: watch::Receiver<View>,
    spec: Spec,
    instances: Vec<Options>,
    address: SocketAddr,
    password: &str,
) -> anyhow::Result<String> {
    let per_shard = usize::from(spec.instances());
    let complete = |view: &View| {
        view.is_complete() && view.shards.iter().all(|shard| shard.replicas.len() + 1 >= per_shard)
    };
    let all = async {
        try_join_all(instances.chunks(per_shard).map(|shard| has_databases(shard, &spec, password))).await?;
        view.wait_for(complete).await.context("the router stopped").map(drop)
    };
    tokio::select! {
        ready = all => ready?,
        states = stalled(|| futures::future::join_all(instances.iter().map(progress))) => bail!(
            "the ShardedDatabase is not ready, and has made no progress for {} s: {}",
            STALLED_AFTER.as_secs(),
            states.join("; ")
        ),
    }
    let lines = spec.logins(&address.to_string()).into_iter().map(|login| format!("\n  {}", login.command));
    let import =
        if spec.import.is_some() { "\n  It is complete only after \"Importing: Done\"." } else { "" };
    Ok(format!(
        "ShardedDatabase: {} shards, {per_shard} instances each{}{import}",
        instances.len() / per_shard,
        lines.collect::<String>()
    ))
}

/// Returns the last states when there has been no new one for [`STALLED_AFTER`]. A loop of failures repeats its states.
async fn stalled<F: Future<Output = Vec<String>>>(mut states: impl FnMut() -> F) -> Vec<String> {
    let (mut seen, mut idle) = (BTreeSet::new(), Duration::ZERO);
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let now = states().await;
        idle = if now.iter().all(|state| seen.contains(state)) {
            idle + PROGRESS_INTERVAL
        } else {
            Duration::ZERO
        };
        if idle >= STALLED_AFTER {
            return now;
        }
        seen.extend(now);
    }
}

/// Describes how far an instance is. It counts in MiB, because an idle server also writes a little.
async fn progress(instance: &Options) -> String {
    let state = match report(&console::http(), instance).await {
        Ok(report) => format!("is {:?} at {} MiB of WAL", report.state, report.replayed.0 >> 20),
        Err(_) => "does not answer".to_owned(),
    };
    format!(
        "{} of shard {} {state}, with {} MiB of data",
        instance.address,
        instance.shard,
        size(&instance.data) >> 20
    )
}

/// The bytes in a folder, without files that disappear meanwhile.
fn size(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries
        .filter_map(|entry| {
            entry.metadata().ok().map(|it| if it.is_dir() { size(&entry.path()) } else { it.len() })
        })
        .sum()
}

async fn report(http: &reqwest::Client, instance: &Options) -> reqwest::Result<InstanceReport> {
    http.get(format!("http://{}/status", instance.http)).timeout(PROGRESS_INTERVAL).send().await?.json().await
}

async fn has_databases(shard: &[Options], spec: &Spec, password: &str) -> anyhow::Result<()> {
    let (http, mut errors) = (console::http(), std::collections::HashMap::new());
    loop {
        for instance in shard {
            let Ok(report) = report(&http, instance).await else { continue };
            let error = match report.state {
                InstanceState::Primary if is_set_up(instance, spec, password).await => {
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

async fn is_set_up(primary: &Options, spec: &Spec, password: &str) -> bool {
    for database in spec.databases.iter().filter(|database| !database.extensions.is_empty()) {
        if !has_extensions(primary, database, password).await {
            return false;
        }
    }

    let logins = spec.logins(&primary.address);
    futures::future::join_all(logins.iter().map(is_initialised)).await.into_iter().all(|done| done)
}

/// Asks as the superuser, because a database need not have a user.
async fn has_extensions(primary: &Options, database: &Database, password: &str) -> bool {
    let mut config = tokio_postgres::Config::new();
    config.host(primary.listen.ip().to_string()).port(primary.listen.port()).dbname(&database.name);
    config
        .user(INTERNAL_USER)
        .password(password)
        .options("-c search_path=pg_catalog,pg_temp -c local_preload_libraries=");
    let Ok((client, connection)) = config.connect(tokio_postgres::NoTls).await else { return false };

    let connection = tokio::spawn(connection);
    let has_all = "SELECT WHERE $1::text[] <@ \
        ARRAY(SELECT name::text FROM pg_available_extensions WHERE installed_version IS NOT NULL)";
    let found = client.query_one(has_all, &[&database.extensions]).await;
    connection.abort();
    found.is_ok()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_start_is_awaited_until_its_states_only_repeat() {
        let mut steps = (0..1000).map(|step| step / 10).chain([1, 2].into_iter().cycle()).enumerate();
        stalled(|| std::future::ready(vec![steps.next().unwrap().1.to_string()])).await;
        assert_eq!(steps.next().unwrap().0, 991 + 18);
    }
}
