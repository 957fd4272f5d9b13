//! The leader is lost in various ways while clients acquire and renew locks through the Service. Others must take over
//! within seconds, and no lock may be granted twice or lost.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::DeleteParams;

use super::loaded::Loaded;
use crate::cluster::hosts::list;
use crate::faults::target::Target;
use crate::faults::{hosts, network, process};
use crate::load::RETRY_DEADLINE;
use crate::stage::Stage;
use crate::sync_cluster::{LostLeader, READY_DEADLINE};
use crate::told::Told;
use crate::wait::{throughout, until};

/// Maximum time until a new leader serves.
const FAILOVER_MAX: Duration = Duration::from_secs(5);
const PACE: Duration = Duration::from_millis(50);
const SOON: Duration = Duration::from_mins(1);
/// Maximum memory of a member after minutes of load, to detect requests or log entries that are never freed.
const MEMORY_MAX: u64 = 192 << 20;
/// For a member whose host was lost, until the operator considers it healthy.
const RECOVERY_DEADLINE: Duration = Duration::from_mins(3);
const PAUSE: Duration = Duration::from_secs(20);

pub(super) async fn killed_and_deleted(stage: Stage) -> Result<()> {
    let loaded = Loaded::create(&stage, stage.speed_limit(RETRY_DEADLINE)).await?;

    let lost = lose_leader(&loaded, "kill -9", process::kill).await?.target;
    let back = stage.wait_pod(&lost.pod, Some(&lost), SOON).await?;
    ensure!(back.uid == lost.uid, "the pod was replaced instead of its container");
    loaded.wait_recovered(READY_DEADLINE).await?;
    loaded.cluster.tells_of_kill(&lost.pod).await?;

    let delete = async |target: &Target| {
        Ok(stage.api::<Pod>().delete(&target.pod, &DeleteParams::default()).await.map(drop)?)
    };
    let lost = lose_leader(&loaded, "pod deleted", delete).await?.target;
    until("the pod to be replaced", SOON, async || {
        let back = stage.wait_pod(&lost.pod, Some(&lost), SOON).await?;
        ensure!(back.uid != lost.uid, "the old pod still exists");
        Ok(())
    })
    .await?;
    loaded.wait_recovered(READY_DEADLINE).await?;
    finish(loaded).await
}

pub(super) async fn hosts_lost(stage: Stage) -> Result<()> {
    let loaded = Loaded::create(&stage, RETRY_DEADLINE).await?;
    let hosts: BTreeSet<_> = loaded.cluster.targets(3).await?.into_iter().map(|target| target.host).collect();
    ensure!(hosts.len() == 3, "members share hosts, so losing one may lose the quorum: {hosts:?}");

    let cut = async |target: &Target| network::isolate_host(&target.host).await;
    let lost = lose_leader(&loaded, "host isolated", cut).await?;
    does_not_respond(&stage, &lost.target).await?;
    lost.fault.heal().await?;
    loaded.wait_recovered(RECOVERY_DEADLINE).await?;

    // Not a shutdown, in which its members would transfer their leaderships first.
    let power_off = async |target: &Target| hosts::power_off(&target.host).await;
    let LostLeader { target, fault, .. } = lose_leader(&loaded, "host stopped", power_off).await?;
    let runs = list().await?.into_iter().any(|host| host.name == target.host && host.running);
    ensure!(!runs, "the host is still running");
    loaded.cluster.tells(Told::Ready, &[&target.pod, &target.host]).await?;
    hosts::start_again(&stage.client, &target.host, fault, RECOVERY_DEADLINE).await?;
    stage.wait_pod(&target.pod, Some(&target), RECOVERY_DEADLINE).await?;
    loaded.wait_recovered(RECOVERY_DEADLINE).await?;
    finish(loaded).await
}

pub(super) async fn paused(stage: Stage) -> Result<()> {
    let loaded = Loaded::create(&stage, RETRY_DEADLINE).await?;
    let began = Instant::now();
    let lost = lose_leader(&loaded, "paused", process::pause).await?;
    does_not_respond(&stage, &lost.target).await?;
    // Pause the member for longer than the TTL of locks that are renewed meanwhile.
    let others = loaded.cluster.member(lost.survivors[0]).await?;
    throughout("the others serve", PAUSE.saturating_sub(began.elapsed()), async || {
        others.lock("anything").await.map(drop).context("query a survivor")
    })
    .await?;
    loaded.cluster.tells(Told::Event("MemberDown"), &[&lost.target.pod, "no answer"]).await?;
    lost.fault.heal().await?;
    loaded.wait_recovered(READY_DEADLINE).await?;
    loaded.cluster.tells(Told::Event("Recovered"), &[&lost.target.pod]).await?;
    let after = stage.target(&lost.target.pod).await?;
    ensure!(after == lost.target, "the paused member was restarted");
    finish(loaded).await
}

async fn does_not_respond(stage: &Stage, lost: &Target) -> Result<()> {
    let url = format!("http://{}:8100/healthz", lost.address);
    ensure!(stage.responds(&url, Duration::from_secs(1)).await.is_err(), "the lost member responds");
    Ok(())
}

/// Injects a fault into the leader. Fails if a partition is unavailable for too long.
async fn lose_leader<F>(
    loaded: &Loaded,
    what: &str,
    fault: impl AsyncFnOnce(&Target) -> Result<F>,
) -> Result<LostLeader<F>> {
    let lost = loaded.cluster.lose_leader(PACE, fault).await.with_context(|| what.to_owned())?;
    loaded.load.wait_served(SOON).await.with_context(|| format!("after {what}"))?;
    println!(
        "    {what}: member {} led {} partitions; unavailable for at most {:.2?}; all clients served after {:.1?}",
        lost.member,
        lost.led.len(),
        lost.longest_outage()?,
        lost.since.elapsed()
    );
    let all = lost.outages.values().max().copied().unwrap_or_default();
    let limit = loaded.cluster.stage.speed_limit(FAILOVER_MAX);
    ensure!(all <= limit, "{what}: a partition was unavailable for {all:?}: {:?}", lost.outages);
    Ok(lost)
}

async fn finish(loaded: Loaded) -> Result<()> {
    let Loaded { cluster, load, held_locks } = loaded;

    // A start reads two whole segments of the log, and the allocator keeps those 128 MiB for a second.
    let members = until("no member has grown", SOON, async || {
        let members = cluster.resident_bytes().await?;
        for (ordinal, bytes) in &members {
            ensure!(*bytes <= MEMORY_MAX, "member {ordinal} has {} MiB", bytes >> 20);
        }
        Ok(members)
    });
    for (ordinal, bytes) in members.await? {
        println!("    member {ordinal} has {} MiB", bytes >> 20);
    }

    load.stop().await?.all_answered(&["503", "504", "unreachable", "no response"])?;
    held_locks.check(&cluster).await
}
