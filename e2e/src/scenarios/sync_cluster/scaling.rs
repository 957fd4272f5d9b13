//! Members are added and removed while clients use locks. Clients may see only retryable 503s.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quartet_crds::sync_cluster::MemberRole;
use serde_json::json;

use super::loaded::Loaded;
use super::partitioned;
use crate::load::RETRY_DEADLINE;
use crate::stage::Stage;
use crate::sync_cluster::Cluster;
use crate::wait::until;

const STEP: Duration = Duration::from_mins(3);
const SOON: Duration = Duration::from_mins(1);

pub(super) async fn members(stage: Stage) -> Result<()> {
    let loaded = Loaded::with(&stage, partitioned(3), RETRY_DEADLINE).await?;
    loaded.fill_cache().await?;
    for replicas in [5, 3, 1, 3] {
        let started = Instant::now();
        loaded.cluster.change(json!({"replicas": replicas})).await?;
        loaded.cluster.ready(STEP).await.with_context(|| format!("scale to {replicas}"))?;
        println!("    scaled to {replicas}: {:.1?}", started.elapsed());
        check_members(&loaded.cluster, replicas).await?;
        loaded.wait_recovered(SOON).await?;
        loaded.check_cache().await?;
    }
    loaded.load.stop().await?.all_answered(&["503"])
}

/// Checks that all wanted members are voters, and that the claims of removed members are deleted.
async fn check_members(cluster: &Cluster, replicas: u16) -> Result<()> {
    let wanted: BTreeSet<u16> = (0..replicas).collect();
    let members = cluster.incarnations().await?;
    let voters: BTreeSet<u16> = members
        .iter()
        .filter(|(_, (_, role))| *role == MemberRole::Voter)
        .map(|(ordinal, _)| *ordinal)
        .collect();
    ensure!(voters == wanted && members.len() == wanted.len(), "members: {members:?}");
    for ordinal in &wanted {
        for group in cluster.member(*ordinal).await?.raft_status().await?.groups {
            let voters: BTreeSet<u16> = group.members.iter().filter(|m| m.voter).map(|m| m.id).collect();
            ensure!(voters == wanted, "group {} of member {ordinal}: {voters:?}", group.group);
        }
    }
    let volumes: BTreeSet<_> = wanted.iter().map(|ordinal| cluster.claim(*ordinal)).collect();
    until("the claims of removed members to be deleted", SOON, async || {
        let left = cluster.claims().await?;
        ensure!(left.keys().eq(&volumes), "existing claims: {left:?}");
        Ok(())
    })
    .await
}
