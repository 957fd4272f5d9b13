//! The life of a GaleraCluster: creation, growth, crashes, hibernation, deletion.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::stand::{LoadedCluster, MEMBERS, NAME, RECOVERY_DEADLINE, ROLLOUT_DEADLINE, SOON, Victims};
use crate::galera_cluster::{Cluster, READY_DEADLINE};
use crate::load::bank::{self, BankLoad, Options, Report, TABLES};
use crate::scenarios::monitoring;
use crate::stage::Stage;
use crate::wait::until;

/// Members stop one after the other, each after its clients have disconnected.
const HIBERNATION_DEADLINE: Duration = Duration::from_mins(4);
const DELETION_DEADLINE: Duration = Duration::from_mins(3);

/// Under load: one member, three members, different rows, one server killed, all pods killed, deletion.
pub(super) async fn whole(stage: Stage) -> Result<()> {
    let cluster = Cluster::create(&stage, NAME, Cluster::spec(1)).await?;
    until("the system tables to have time zones", SOON, async || {
        let time = cluster.sql(0, "SELECT CONVERT_TZ('2030-01-01 12:00', 'UTC', 'Asia/Tokyo')").await?;
        ensure!(time.concat().contains("21:00"), "noon is {time:?} in Tokyo");
        Ok(())
    })
    .await?;
    let account = cluster.account().await?;
    bank::create_tables(&account).await?;
    let load = BankLoad::start(&account, Options::default()).await?;
    load.wait_served(SOON).await?;
    let test = LoadedCluster { cluster: cluster.clone(), load };

    let since = Instant::now();
    cluster.change(json!({"replicas": MEMBERS})).await?;
    // Two members copy all data, one after the other.
    cluster.synced(0..MEMBERS, ROLLOUT_DEADLINE).await.context("scaled to three members")?;
    test.wait_recovered().await.context("scaled to three members")?;
    println!("    three members after {:.1?}", since.elapsed());
    monitoring::exported(&stage, "galeracluster").await?;
    different_rows(&cluster).await?;

    test.kill(Victims::Servers, [1]).await?;
    test.wait_recovered().await.context("one server killed")?;

    let since = test.kill(Victims::Pods, 0..MEMBERS).await?;
    test.writable("all killed", since, RECOVERY_DEADLINE).await?;
    test.wait_recovered().await.context("all killed")?;
    test.finish().await?;

    cluster.delete_with_pods(RECOVERY_DEADLINE).await?;
    let kept = cluster.claims().await?.len();
    ensure!(kept == usize::from(MEMBERS), "{kept} volumes were kept");
    Ok(())
}

async fn different_rows(cluster: &Cluster) -> Result<()> {
    cluster.sql(0, super::resync::DIFFERENT_ROW).await?;
    cluster.condition_message("Degraded", "True", "RowsDiffer", &["d.t"], ROLLOUT_DEADLINE).await?;
    cluster.sql(0, "UPDATE d.t SET token = UUID()").await?;
    cluster.condition("Degraded", "False", "Healthy", ROLLOUT_DEADLINE).await.map(drop)
}

/// The cluster is hibernated and resumed, then its resource is deleted and recreated, at first with too few members.
pub(super) async fn hibernated_and_recreated(stage: Stage) -> Result<()> {
    let LoadedCluster { cluster, load } = LoadedCluster::create(&stage).await?;
    let uuid = cluster.status().await?.cluster.context("the status has no UUID")?;
    let kept = cluster.claims().await?;
    ensure!(kept.len() == usize::from(MEMBERS), "claims: {kept:?}");
    let report = load.stop().await?;

    cluster.change(json!({"hibernated": true})).await?;
    cluster.condition("Ready", "False", "Hibernated", HIBERNATION_DEADLINE).await?;
    ensure!(cluster.member_pods().await?.is_empty(), "members are running in hibernation");
    ensure!(cluster.claims().await? == kept, "hibernation changed the volumes");
    cluster.change(json!({"hibernated": false})).await?;
    cluster.ready(READY_DEADLINE).await.context("after hibernation")?;
    check_data(&cluster, &uuid, &report).await.context("after hibernation")?;

    cluster.delete_with_pods(DELETION_DEADLINE).await?;
    ensure!(cluster.claims().await? == kept, "deletion changed the volumes");
    // The volumes of the other members may have newer data.
    Cluster::apply(&stage, NAME, Cluster::spec(1)).await?;
    cluster.condition_message("Ready", "False", "ForeignMember", &["replicas to 3"], READY_DEADLINE).await?;
    let cluster =
        Cluster::create(&stage, NAME, Cluster::spec(MEMBERS)).await.context("recreated on its volumes")?;
    check_data(&cluster, &uuid, &report).await.context("recreated on its volumes")
}

async fn check_data(cluster: &Cluster, uuid: &str, report: &Report) -> Result<()> {
    let now = cluster.status().await?.cluster;
    ensure!(now.as_deref() == Some(uuid), "the cluster has another UUID: {now:?}");
    cluster.equal_everywhere(MEMBERS, &TABLES, SOON).await?;
    bank::check_tables(&cluster.account().await?, report).await
}
