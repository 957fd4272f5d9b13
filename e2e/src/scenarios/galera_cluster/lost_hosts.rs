//! A host is lost, then servers crash on other hosts: the cluster must recover without the host.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Node;
use kube::Api;

use super::stand::{LoadedCluster, MEMBERS, RECOVERY_DEADLINE, Victims, all_except};
use crate::cluster::ready;
use crate::faults::hosts::{power_off, start_again};
use crate::stage::Stage;
use crate::told::Told;
use crate::wait::until;

/// The longest failover for one surviving member.
const FAILOVER_MAX: Duration = Duration::from_secs(15);
/// If no server survives.
const RECOVERY_MAX: Duration = Duration::from_mins(1);

pub(super) async fn lost_and_a_crash(stage: Stage) -> Result<()> {
    lost_and(stage, FAILOVER_MAX, |_| vec![1]).await
}

pub(super) async fn lost_and_all_others_crash(stage: Stage) -> Result<()> {
    lost_and(stage, RECOVERY_MAX, |away| all_except(away).collect()).await
}

/// `crashed` returns the members whose servers are killed while the given member's host is down.
async fn lost_and(stage: Stage, limit: Duration, crashed: fn(u16) -> Vec<u16>) -> Result<()> {
    let test = LoadedCluster::create(&stage).await?;
    for away in [2, 0] {
        let crashed = crashed(away);
        let what = format!("the host of member {away} lost, then the servers of {crashed:?} killed");
        crash_without(&test, away, crashed, limit, &what).await.with_context(|| what.clone())?;
    }
    test.finish().await.map(drop)
}

async fn crash_without(
    test: &LoadedCluster,
    away: u16,
    crashed: Vec<u16>,
    limit: Duration,
    what: &str,
) -> Result<()> {
    let host = host_alone(test, away).await?;
    let lost = power_off(&host).await?;
    test.cluster.synced(all_except(away), RECOVERY_DEADLINE).await?;
    // Kubernetes then removes the host's proxies from the Service.
    wait_not_ready(test, &host).await?;
    test.cluster
        .tells(Told::Ready, &[&test.cluster.pod(away), &format!("node {host} is unreachable")])
        .await?;
    test.load.wait_served(RECOVERY_DEADLINE).await?;

    let since = test.kill(Victims::Servers, crashed).await?;
    test.writable(what, since, limit).await?;
    start_again(&test.cluster.stage.client, &host, lost, RECOVERY_DEADLINE).await?;
    test.wait_recovered().await.context("after the host has restarted")
}

/// The member's host. Fails if several members share a host.
async fn host_alone(test: &LoadedCluster, member: u16) -> Result<String> {
    let mut targets = test.cluster.targets(MEMBERS).await?;
    let hosts: BTreeSet<_> = targets.iter().map(|target| &target.host).collect();
    ensure!(hosts.len() == targets.len(), "members share hosts, so losing one may lose the majority");
    Ok(targets.swap_remove(usize::from(member)).host)
}

async fn wait_not_ready(test: &LoadedCluster, host: &str) -> Result<()> {
    let hosts = Api::<Node>::all(test.cluster.stage.client.clone());
    until(&format!("host {host} to be NotReady"), RECOVERY_DEADLINE, async || {
        let node = hosts.get(host).await?;
        ensure!(!ready::is_ready(&node), "it is still Ready");
        Ok(())
    })
    .await
}
