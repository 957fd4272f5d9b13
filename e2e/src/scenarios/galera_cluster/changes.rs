//! Planned changes under load. Clients lose at most one connection per change.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::{EvictParams, Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::json;

use super::stand::{LoadedCluster, MEMBERS, NAME, RECOVERY_DEADLINE, ROLLOUT_DEADLINE, SOON, load};
use crate::cluster::images;
use crate::cluster::{CONTEXT, client_without_retries};
use crate::faults::hosts::cordon;
use crate::galera_cluster::{Cluster, USER};
use crate::load::bank::{self, Account, Options, TABLES};
use crate::objects::MANAGER;
use crate::paths::Paths;
use crate::progress::Progress;
use crate::stage::Stage;
use crate::wait::until;

/// Time until the kubelet updates a changed Secret in pods.
const SECRET_DEADLINE: Duration = Duration::from_mins(2);
/// Longer than a member takes to restart.
const QUEUE: Duration = Duration::from_mins(1);
const NEW_PASSWORD: &str = "another 'one' \\ with \"quotes\"";

/// Clients like those of a connection pool, whose connections are mostly idle.
fn pools() -> Options {
    Options { rest: Duration::from_millis(250), connect_deadline: QUEUE, ..Options::default() }
}

pub(super) async fn rolled_and_scaled(stage: Stage) -> Result<()> {
    let mut spec = Cluster::spec(MEMBERS);
    spec["image"] = json!(images::old_mariadb(&Paths::find()?, &Progress::default()).await?.to_string());
    let test = LoadedCluster::balanced(&stage, spec, pools()).await?;
    // Each client may be disconnected twice: by the first member that restarts and by the last one.
    step(&test, "restarted one by one", restart(), MEMBERS, 2).await?;
    let before = version(&test).await?;
    // From now on, one member has no clients. It restarts first.
    step(&test, "upgraded to the current image", json!({"image": null}), MEMBERS, 1).await?;
    println!("    from MariaDB {before} to {}", version(&test).await?);
    step(&test, "five members", json!({"replicas": 5}), 5, 1).await?;
    step(&test, "three members", json!({"replicas": MEMBERS}), MEMBERS, 1).await?;
    let report = test.finish().await?;
    report.one_reconnect_at_most()
}

pub(super) async fn upgraded(stage: Stage) -> Result<()> {
    let (mut spec, wanted) =
        (Cluster::spec(MEMBERS), stage.server.context("the scenario has no server")?.version);
    spec["version"] = json!("10.11");
    let test = LoadedCluster::balanced(&stage, spec, pools()).await?;
    let before = version(&test).await?;
    step(&test, "upgraded", json!({"version": wanted}), MEMBERS, 2).await?;
    let after = version(&test).await?;
    ensure!(before.starts_with("10.11") && after.starts_with(wanted), "from MariaDB {before} to {after}");
    test.finish().await.map(drop)
}

fn restart() -> serde_json::Value {
    json!({"server": {"gcacheSize": "160Mi"}})
}

/// A cluster whose proxies queue new connections until a member is available.
pub(super) async fn queued(stage: Stage) -> Result<()> {
    let mut spec = Cluster::spec(MEMBERS);
    spec["proxy"] = json!({"queueTimeout": format!("{}s", QUEUE.as_secs())});
    let test = LoadedCluster::balanced(&stage, spec, pools()).await?;
    step(&test, "restarted one by one", restart(), MEMBERS, 1).await?;
    test.finish().await?.one_reconnect_at_most()
}

async fn version(test: &LoadedCluster) -> Result<String> {
    test.cluster.status().await?.version.context("the status has no version")
}

/// Applies a change. Fails if a client is disconnected more than `disconnects_max` times.
async fn step(
    test: &LoadedCluster,
    what: &str,
    change: serde_json::Value,
    replicas: u16,
    disconnects_max: usize,
) -> Result<()> {
    let started = Instant::now();
    test.cluster.change(change).await?;
    test.cluster.ready(ROLLOUT_DEADLINE).await.with_context(|| what.to_owned())?;
    test.cluster.synced(0..replicas, RECOVERY_DEADLINE).await?;
    test.load.wait_served(SOON).await?;
    check_disconnects(test, what, started, disconnects_max)
}

/// Checks that no client was disconnected more than `most` times. Of the clients that ping their connection first, each
/// may have one failed transaction: the connection may close just after the ping.
fn check_disconnects(test: &LoadedCluster, what: &str, since: Instant, most: usize) -> Result<()> {
    test.load.with_report(|report| {
        let (slowest, disconnects) = (report.slowest(since, Instant::now()), report.disconnects(since));
        let failed = report.failed_despite_ping(since);
        let slowest = slowest.context("no operations")?;
        println!(
            "    {what}: {:.1?}; a client waited at most {:.2?}; clients disconnected by: {disconnects:?}; \
             failed transactions of clients that ping first: {}",
            since.elapsed(),
            slowest.took(),
            failed.len()
        );
        println!("      {slowest}");
        for done in &failed {
            println!("      {done}");
        }
        let too_many = disconnects.values().find(|from| from.len() > most);
        ensure!(too_many.is_none(), "{what}: a client was disconnected too often: {too_many:?}");
        let clients: BTreeSet<u32> = failed.iter().map(|done| done.client).collect();
        ensure!(clients.len() == failed.len(), "{what}: several transactions of one client failed");
        Ok(())
    })
}

/// Drains the hosts one by one like `kubectl drain`: evicts all pods at once, and repeats that while the
/// PodDisruptionBudget refuses. Meanwhile it must refuse to evict a second member.
pub(super) async fn drained(stage: Stage) -> Result<()> {
    let test = LoadedCluster::balanced(&stage, Cluster::spec(MEMBERS), pools()).await?;
    let client = client_without_retries(Some(CONTEXT)).await?;
    let pods: Api<Pod> = Api::namespaced(client, &stage.namespace);
    for member in 0..MEMBERS {
        let name = test.cluster.pod(member);
        let target = test.cluster.target(member).await?;
        let started = Instant::now();
        let cordoned = cordon(&stage.client, &target.host).await?;
        let on_it = [test.cluster.member_pods().await?, test.cluster.proxy_pods().await?].concat();
        let evicted = on_it.iter().filter(|pod| host_of(pod) == Some(&target.host));
        try_join_all(evicted.map(|pod| evict_and_wait(&pods, pod))).await?;
        let another = test.cluster.pod((member + 1) % MEMBERS);
        let evicted = evict(&pods, &another).await?;
        ensure!(!evicted, "{another} was evicted while {name} was down");
        test.load.wait_served(SOON).await?;
        cordoned.heal().await?;
        test.wait_recovered().await.with_context(|| format!("after the host of {name} was drained"))?;
        check_disconnects(&test, &format!("the host of {name} drained"), started, 1)?;
    }
    test.finish().await?.one_reconnect_at_most()
}

fn host_of(pod: &Pod) -> Option<&String> {
    pod.spec.as_ref()?.node_name.as_ref()
}

/// Returns false if the PodDisruptionBudget refuses.
async fn evict(pods: &Api<Pod>, pod: &str) -> Result<bool> {
    match pods.evict(pod, &EvictParams::default()).await {
        Ok(_) => Ok(true),
        Err(kube::Error::Api(status)) if status.code == 429 => Ok(false),
        Err(error) => Err(error).with_context(|| format!("evict {pod}")),
    }
}

/// Evicts the pod, with retries while its PodDisruptionBudget refuses, and waits until it has ended.
async fn evict_and_wait(pods: &Api<Pod>, pod: &Pod) -> Result<()> {
    let name = pod.name_any();
    until(&format!("{name} to be evicted"), RECOVERY_DEADLINE, async || {
        ensure!(evict(pods, &name).await?, "refused by its PodDisruptionBudget");
        Ok(())
    })
    .await?;
    until(&format!("{name} to end"), RECOVERY_DEADLINE, async || {
        let exists = pods.get_opt(&name).await?.is_some_and(|live| live.uid() == pod.uid());
        ensure!(!exists, "it still exists");
        Ok(())
    })
    .await
}

/// After a password change, no pod restarts, existing connections stay open, and only the new password is accepted.
pub(super) async fn password(stage: Stage) -> Result<()> {
    let secrets: Api<Secret> = stage.api();
    let given = |password: &str| {
        json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "given"}, "stringData": {"password": password},
        })
    };
    stage.apply(&given("the first one").to_string()).await?;
    let mut spec = Cluster::spec(MEMBERS);
    spec["users"][0]["passwordSecretRef"] = json!({"name": "given", "key": "password"});
    let cluster = Cluster::create(&stage, NAME, spec).await?;
    let first = cluster.account_with(USER, "the first one").await?;
    let load = load(&cluster, &first, Options::default()).await.context("with the first password")?;
    let restarts = cluster.member_restarts().await?;

    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    let started = Instant::now();
    secrets
        .patch("given", &parameters, &Patch::Merge(json!({"stringData": {"password": NEW_PASSWORD}})))
        .await?;
    let second = Account { password: NEW_PASSWORD.to_owned(), ..first.clone() };
    until("the new password to be accepted", SECRET_DEADLINE, async || {
        Ok(second.connect().await?.disconnect().await?)
    })
    .await?;
    println!("    applied after {:.1?}", started.elapsed());
    until("the old password to be rejected", SOON, async || {
        ensure!(first.connect().await.is_err(), "it is still accepted");
        Ok(())
    })
    .await?;
    load.wait_served(SOON).await.context("existing connections after the password change")?;
    ensure!(cluster.member_restarts().await? == restarts, "a pod was restarted");
    let report = load.stop().await?;
    println!("    {}", report.summary());
    report.all_acknowledged()?;
    let disturbed =
        report.operations.iter().find(|done| done.disconnects().next().is_some() || done.refused > 0);
    ensure!(disturbed.is_none(), "a connection broke, or a statement failed: {disturbed:?}");
    cluster.equal_everywhere(MEMBERS, &TABLES, SOON).await?;
    bank::check_tables(&second, &report).await
}
