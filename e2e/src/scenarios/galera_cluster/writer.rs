//! Port 3306 of both Services must lead to one member at a time, even while the writer changes.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::DeleteParams;
use mysql_async::prelude::Queryable;
use serde_json::json;
use tokio::task::JoinSet;

use super::stand::{MEMBERS, NAME, RECOVERY_DEADLINE, ROLLOUT_DEADLINE, SERVER, SOON};
use crate::faults::process;
use crate::galera_cluster::Cluster;
use crate::load::bank::Account;
use crate::stage::Stage;
use crate::told::Told;
use crate::wait::until;

const CLIENTS: usize = 16;
/// The number of servers that become the writer.
const WRITERS: usize = 6;
const PACE: Duration = Duration::from_millis(10);
/// Maximum time without a writer.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Returns the member's name and an ID that changes at each start of the server.
const SERVER_ID: &str = "SELECT CONCAT(@@wsrep_node_name, ' ', VARIABLE_VALUE) FROM information_schema.GLOBAL_STATUS \
                   WHERE VARIABLE_NAME = 'wsrep_gcomm_uuid'";

pub(super) async fn one_at_a_time(stage: Stage) -> Result<()> {
    let cluster = Cluster::create(&stage, NAME, Cluster::spec(MEMBERS)).await?;
    let answers = Answers::default();
    let accounts = [cluster.account().await?, cluster.writer_account().await?];
    let mut clients = JoinSet::new();
    for account in accounts.iter().cycle().take(CLIENTS) {
        let (answers, account) = (answers.clone(), account.clone());
        clients.spawn(async move {
            loop {
                // Reconnect after any error.
                query(&account, &answers).await.ok();
                tokio::time::sleep(PACE).await;
            }
        });
    }
    let servers = async |count: usize| {
        until(&format!("{count} servers to have served as writer"), SOON, async || {
            let seen = answers.by_server().len();
            ensure!(seen >= count, "{seen} so far");
            Ok(())
        })
        .await
    };
    servers(1).await?;
    // On a graceful shutdown, it closes its clients' connections first.
    let pods: Api<Pod> = stage.api();
    let writer = cluster.status().await?.primary.context("the status has no writer")?;
    pods.delete(&writer, &DeleteParams::default()).await?;
    servers(2).await?;
    cluster.synced(0..MEMBERS, RECOVERY_DEADLINE).await?;
    cluster.ready(RECOVERY_DEADLINE).await?;
    cluster.tells(Told::Event("Switchover"), &[&format!("replaced {writer} as the writer")]).await?;
    // Restarts all members, the current writer last.
    cluster.change(json!({"server": {"gcacheSize": "160Mi"}})).await?;
    cluster.ready(ROLLOUT_DEADLINE).await?;
    servers(3).await?;
    // As many kills as members, so that one of them happens while no replacement is ready.
    for count in 4..=WRITERS {
        let writer = cluster.status().await?.primary.context("the status has no writer")?;
        let number =
            (0..MEMBERS).find(|member| cluster.pod(*member) == writer).with_context(|| writer.clone())?;
        process::kill_named(&cluster.target(number).await?, SERVER).await?;
        servers(count).await?;
        cluster.synced(0..MEMBERS, RECOVERY_DEADLINE).await?;
        cluster.ready(RECOVERY_DEADLINE).await?;
        cluster.tells(Told::Event("ServerCrashed"), &[&writer, "MariaDB exited"]).await?;
        cluster.tells(Told::Event("Failover"), &[&format!("replaced {writer} as the writer")]).await?;
    }
    clients.shutdown().await;

    let servers = answers.by_server();
    ensure!(servers.len() == WRITERS, "a returning member took over from the current writer: {servers:?}");
    for pair in servers.windows(2) {
        let (last, first) = (pair[0].2, pair[1].1);
        println!("    no writer for {:.2?}", first.saturating_duration_since(last));
        ensure!(first >= last, "two writers for {:?}", last - first);
        ensure!(first - last <= stage.speed_limit(WAIT_MAX), "no writer for {:?}", first - last);
    }
    Ok(())
}

async fn query(account: &Account, answers: &Answers) -> Result<()> {
    let mut conn = account.connect().await?;
    loop {
        let began = Instant::now();
        let server: String = conn.query_first(SERVER_ID).await?.context("no name")?;
        answers.note(server, began);
        tokio::time::sleep(PACE).await;
    }
}

/// For each server in order of appearance: the start of the first and the end of the last successful query.
#[derive(Clone, Default)]
struct Answers(Arc<Mutex<Vec<(String, Instant, Instant)>>>);

impl Answers {
    fn note(&self, server: String, began: Instant) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        match all.iter_mut().find(|(known, ..)| *known == server) {
            Some((_, first, last)) => (*first, *last) = (began.min(*first), now),
            None => all.push((server, began, now)),
        }
    }

    fn by_server(&self) -> Vec<(String, Instant, Instant)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
