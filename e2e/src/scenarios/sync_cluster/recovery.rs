//! Acknowledged data survives the crash of all processes and the loss of one volume. After the loss of two, the cluster
//! must not start with empty data.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join_all;
use quartet_client::admin::{MemberState, Peer};
use quartet_crds::sync_cluster::MemberRole;
use uuid::Uuid;

use super::loaded::Loaded;
use super::partitioned;
use crate::faults::process;
use crate::scenarios::monitoring;
use crate::stage::Stage;
use crate::sync_cluster::{Cluster, exclusive, name_in};
use crate::told::Told;
use crate::wait::{throughout, until};

const MEMBERS: u16 = 3;
const SOON: Duration = Duration::from_mins(1);
const RECOVERY_DEADLINE: Duration = Duration::from_mins(2);
/// Time between two status queries, shorter than any phase of the member's replacement.
const PACE: Duration = Duration::from_millis(50);
/// Several election timeouts and rounds of the operator.
const OBSERVED: Duration = Duration::from_secs(20);

pub(super) async fn killed_and_wiped(stage: Stage) -> Result<()> {
    let mut loaded = Loaded::with(&stage, partitioned(MEMBERS), RECOVERY_DEADLINE).await?;
    monitoring::exported(&stage, "synccluster").await?;
    monitoring::exported_by_operator(&stage).await?;

    all_killed(&loaded.cluster).await?;
    loaded.wait_recovered(SOON).await?;
    loaded.held_locks.renew(&loaded.cluster).await?;

    one_wiped(&loaded.cluster).await?;
    loaded.wait_recovered(SOON).await?;
    loaded.load.stop().await?.check()?;

    two_wiped(&loaded.cluster).await
}

/// Kills all members at once under load.
async fn all_killed(cluster: &Cluster) -> Result<()> {
    let before = cluster.targets(MEMBERS).await?;
    let started = Instant::now();
    try_join_all(before.iter().map(process::kill)).await?;
    for target in &before {
        let back = cluster.stage.wait_pod(&target.pod, Some(target), SOON).await?;
        ensure!(back.uid == target.uid, "pod {} was replaced", target.pod);
    }
    cluster.ready(SOON).await?;
    println!("    all killed: Ready again after {:.1?}", started.elapsed());
    Ok(())
}

/// The member restarts with a new incarnation. It must first be a learner, then a voter, without help.
async fn one_wiped(cluster: &Cluster) -> Result<()> {
    let (victim, _) = cluster.leader().await?;
    let before = incarnations(cluster).await?;
    let (old, target) = (before[&victim], cluster.target(victim).await?);
    let started = Instant::now();
    cluster.volume(victim).await?.wipe_in_use(&target).await?;
    if !wait_voter(cluster, victim, old).await? {
        // One query of the restarting member can outlast that phase.
        cluster.tells(Told::Event("ReplacingMember"), &["promoting learners to voters"]).await?;
    }
    cluster.ready(RECOVERY_DEADLINE).await?;
    println!("    one wiped: a voter again after {:.1?}", started.elapsed());
    cluster.tells(Told::Event("FullCopy"), &[&target.pod]).await?;
    let after = incarnations(cluster).await?;
    ensure!(after[&victim] != old, "member {victim} has kept its incarnation");
    for ordinal in (0..MEMBERS).filter(|ordinal| *ordinal != victim) {
        ensure!(after[&ordinal] == before[&ordinal], "member {ordinal} was replaced");
    }
    let pod = cluster.target(victim).await?;
    ensure!(pod.uid == target.uid, "its pod was replaced instead of its container");
    Ok(())
}

/// Waits until the member's new incarnation votes in all groups. Returns whether it was a learner before.
async fn wait_voter(cluster: &Cluster, victim: u16, old: Uuid) -> Result<bool> {
    let (started, mut learned) = (Instant::now(), false);
    while started.elapsed() < RECOVERY_DEADLINE {
        let mut votes_in = 0;
        // The victim too, which takes its share of the partitions when it votes.
        for ordinal in 0..MEMBERS {
            // Retry after an error.
            let Ok(report) = cluster.report(ordinal).await else { continue };
            let own = Some(Peer { ordinal: report.ordinal, incarnation: report.incarnation });
            let new = |peer: &Peer| peer.ordinal == victim && peer.incarnation != old;
            for group in report.groups.iter().filter(|group| group.leader == own) {
                let now = &group.configuration;
                learned |= now.learners.iter().any(new);
                let votes = now.committed && now.outgoing.is_empty() && now.voters.iter().any(new);
                votes_in += u16::from(votes);
            }
        }
        if votes_in == cluster.partitions() {
            return Ok(learned);
        }
        // Poll frequently, because the learner phase is short.
        tokio::time::sleep(PACE).await;
    }
    bail!("member {victim} was not a voter again within {RECOVERY_DEADLINE:?}")
}

async fn incarnations(cluster: &Cluster) -> Result<BTreeMap<u16, Uuid>> {
    let reports = try_join_all((0..MEMBERS).map(|ordinal| cluster.report(ordinal))).await?;
    Ok(reports.into_iter().map(|report| (report.ordinal, report.incarnation)).collect())
}

/// Neither the remaining member nor the two empty ones have a majority.
async fn two_wiped(cluster: &Cluster) -> Result<()> {
    let (kept, _) = cluster.leader().await?;
    let cluster_id = cluster.status().await?.cluster_id.context("the status has no cluster ID")?;
    let victims: Vec<_> = (0..MEMBERS).filter(|ordinal| *ordinal != kept).collect();
    let mut volumes = Vec::new();
    for victim in &victims {
        volumes.push((cluster.volume(*victim).await?, cluster.target(*victim).await?));
    }
    try_join_all(volumes.iter().map(|(volume, target)| volume.wipe_in_use(target))).await?;
    // The message names the missing members and what to do.
    let [one, other] = [victims[0], victims[1]].map(|member| cluster.pod(member));
    let parts = [&*one, &*other, "Bring", "bootstrapFrom"];
    cluster.condition_message("Ready", "False", "QuorumLost", &parts, RECOVERY_DEADLINE).await?;
    throughout("no member serves, and no new cluster is created", OBSERVED, async || {
        for (ordinal, member) in cluster.member_endpoints().await? {
            let client = member.sync_client()?.timeout(Duration::from_secs(2));
            let name = name_in(0, cluster.partitions(), "after-loss");
            let granted = client.acquire(&exclusive(&name, "anyone", SOON)).await;
            ensure!(granted.is_err(), "member {ordinal} granted {granted:?}");
        }
        for victim in &victims {
            // Retry, because a report may take long on a busy machine.
            let report = until("the member's report", SOON, async || cluster.report(*victim).await).await?;
            ensure!(
                report.state == MemberState::Empty && report.cluster.is_none(),
                "member {victim}: state {:?}, cluster {:?}",
                report.state,
                report.cluster
            );
        }
        Ok(())
    })
    .await?;
    let recorded = cluster.status().await?.cluster_id;
    ensure!(recorded == Some(cluster_id), "the cluster ID has changed: {recorded:?}");
    let members = cluster.incarnations().await?;
    for victim in &victims {
        let member = &members[victim];
        ensure!(member.1 == MemberRole::Empty, "status of member {victim}: {member:?}");
    }
    cluster.condition("Available", "False", "QuorumLost", SOON).await.map(drop)
}
