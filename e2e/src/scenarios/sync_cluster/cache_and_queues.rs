//! The cache and the queues while members fail.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::partitioned;
use crate::faults::process;
use crate::load::{CacheLoad, QueueLoad};
use crate::stage::Stage;
use crate::sync_cluster::{Cluster, READY_DEADLINE};
use crate::wait::{throughout, until};

/// Includes an election, the leases of a key's lost home, and a reserve for a busy machine.
const FAILOVER_MAX: Duration = Duration::from_secs(10);
const SOON: Duration = Duration::from_mins(1);
/// Longer than any lease.
const PAUSE: Duration = Duration::from_secs(6);

/// No member may return a value that was overwritten.
pub(super) async fn cache(stage: Stage) -> Result<()> {
    let cluster = Cluster::create(&stage, "cache", partitioned(3)).await?;
    let members: Vec<_> = cluster.member_endpoints().await?.into_values().collect();
    let load = CacheLoad::start(cluster.application(), &members)?;
    load.wait_served(3, SOON).await?;

    let (home, led) = cluster.leader().await?;
    let (target, began) = (cluster.target(home).await?, Instant::now());
    process::kill(&target).await?;
    load.wait_served(2, FAILOVER_MAX).await.context("after the home was killed")?;
    let (homes, took) = (led.len(), began.elapsed());
    println!(
        "    member {home}, home of {homes} partitions, killed: written and read again after {took:.1?}"
    );
    cluster.ready(READY_DEADLINE).await?;
    load.wait_served(3, SOON).await?;
    cluster.tells_of_kill(&target.pod).await?;

    // Pause the main leader, so that it resumes as a replaced home with outdated entries.
    let (home, _) = cluster.leader().await?;
    let target = cluster.target(home).await?;
    let fault = process::pause(&target).await?;
    let began = Instant::now();
    load.wait_served(2, FAILOVER_MAX).await.context("while a member is paused")?;
    let others = cluster.member((home + 1) % 3).await?;
    throughout("the others respond", PAUSE.saturating_sub(began.elapsed()), async || {
        others.cache_get("anything").await.map(drop).context("query another member")
    })
    .await?;
    fault.heal().await?;
    cluster.ready(READY_DEADLINE).await?;
    load.wait_served(3, SOON).await?;

    let (found, written) = until("enough reads and writes", SOON, async || {
        let (found, written) = load.counts();
        ensure!(found > 500 && written > 100, "{found} reads, {written} writes");
        Ok((found, written))
    })
    .await?;
    load.stop().await?;
    println!("    {found} reads found a value, {written} writes were acknowledged, none was stale");
    Ok(())
}

/// No message may be lost, delivered again before its visibility timeout, or settled with a stale receipt.
pub(super) async fn queues(stage: Stage) -> Result<()> {
    let cluster = Cluster::create(&stage, "queues", json!({"replicas": 3})).await?;
    let members: Vec<_> = cluster.member_endpoints().await?.into_values().collect();
    let load = QueueLoad::start(cluster.application(), &members)?;
    load.wait_served(SOON).await?;
    for _ in 0..2 {
        let (leader, led) = cluster.leader().await?;
        let (target, began) = (cluster.target(leader).await?, Instant::now());
        process::kill(&target).await?;
        load.wait_served(FAILOVER_MAX).await.context("after the leader was killed")?;
        let (led, took) = (led.len(), began.elapsed());
        println!(
            "    member {leader}, leader of {led} partitions, killed: every queue delivers again after {took:.1?}"
        );
        cluster.ready(READY_DEADLINE).await?;
        load.wait_served(SOON).await?;
        cluster.tells_of_kill(&target.pod).await?;
    }

    let (published, delivered) = until("enough messages", SOON, async || {
        let (published, delivered) = load.counts();
        ensure!(published > 500 && delivered > 500, "{published} published, {delivered} delivered");
        Ok((published, delivered))
    })
    .await?;
    load.stop().await?;
    println!("    {published} messages published, {delivered} deliveries, none lost");
    Ok(())
}
