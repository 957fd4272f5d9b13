//! Kills the operator at random moments while it changes and repairs clusters. It must always converge.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use futures::try_join;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::DeleteParams;
use quartet_crds::sync_cluster::SyncClusterStatus;
use serde_json::json;
use uuid::Uuid;

use crate::cluster::OPERATOR_NAMESPACE;
use crate::faults::target::Target;
use crate::faults::{hosts, operator, process};
use crate::scenarios::sync_cluster::held_locks::HeldLocks;
use crate::stage::Stage;
use crate::subject::is;
use crate::sync_cluster::{Cluster, small, volumes};
use crate::told::Told;
use crate::wait::until;

const READY: Duration = Duration::from_mins(3);
const TAKEOVER: Duration = Duration::from_secs(20);
const TTL: Duration = Duration::from_mins(30);
const KILLS: usize = 4;
const MEMBERS: u16 = 3;
/// Rounds of losses, each with a kill of the operator.
const ROUNDS: usize = 2;
/// Maximum lifetime of a leader while clusters change. Shorter than any of the changes.
const CHANGES_MS: u64 = 5_000;
/// Maximum lifetime of a leader during repairs. Shorter than the time until a member with an empty volume votes.
const REPAIRS_MS: u64 = 800;
const ROLLED: &str = "example.com/rolled";

/// Creation, growth, shrinking, a rollout and hibernation of five clusters at the same time.
pub(super) async fn killed_at_random(stage: Stage) -> Result<()> {
    let wanted = [("grows", 1), ("shrinks", 3), ("rolls", 3), ("sleeps", 1)];
    let made = wanted.map(|(name, replicas)| Baseline::create(&stage, name, replicas));
    let made = try_join_all(made).await?;
    let [grows, shrinks, rolls, sleeps] = made.as_slice() else { anyhow::bail!("four clusters") };

    grows.cluster.change(json!({"replicas": 3})).await?;
    shrinks.cluster.change(json!({"replicas": 1})).await?;
    rolls.cluster.change(json!({"podTemplate": {"metadata": {"annotations": {ROLLED: "yes"}}}})).await?;
    sleeps.cluster.change(json!({"hibernated": true})).await?;
    let founded = Cluster::apply(&stage, "founded", small(3)).await?;
    let mut killed = BTreeSet::new();
    for number in 0..KILLS {
        let all = made.iter().map(|baseline| &baseline.cluster).chain([&founded]);
        let busy = try_join_all(all.map(unsettled)).await?.into_iter().flatten().collect::<Vec<_>>();
        // All changes must be running at the first kill. Later, some may have finished.
        ensure!(number > 0 || busy.len() == made.len() + 1, "only {busy:?} are changing");
        let leader = kill_leader(&stage).await?;
        println!("    killed {} while {} were changing", leader.pod, busy.join(", "));
        killed.insert(leader.uid);
    }
    ensure!(killed.len() == KILLS, "only {} of {KILLS} leaders were killed", killed.len());
    let leader =
        until("a leader after the last kill", TAKEOVER, async || operator::leader(&stage.client).await);
    ensure!(!killed.contains(&leader.await?.uid), "a killed replica is the leader");

    sleeps.cluster.condition("Ready", "False", "Hibernated", READY).await?;
    ensure!(sleeps.cluster.pods().await?.is_empty(), "pods are running in hibernation");
    sleeps.cluster.change(json!({"hibernated": false})).await?;
    founded.ready(READY).await?;
    for baseline in &made {
        baseline.is_unchanged().await.with_context(|| baseline.cluster.name.clone())?;
    }
    let claims = shrinks.cluster.claims().await?;
    ensure!(claims.len() == 1, "claims of removed members still exist: {claims:?}");
    let rolled = |pod: &Pod| {
        pod.metadata.annotations.as_ref().is_some_and(|annotations| annotations.contains_key(ROLLED))
    };
    ensure!(rolls.cluster.pods().await?.iter().all(rolled), "not all members were restarted");
    let voting = grows.cluster.wait_status("three voters", READY, |status| {
        is(status, "MembershipStable", "True", "AllMembersVote").map(drop)
    });
    ensure!(voting.await?.ready_replicas == 3, "the cluster has not grown");
    Ok(())
}

/// In every round, one cluster loses its leader, one all its processes, one a volume. Finally, a host and two of three
/// volumes are lost. Each time, the operator is killed during the repair.
pub(super) async fn killed_beside_losses(stage: Stage) -> Result<()> {
    let made = ["leaderless", "crashed", "wiped"].map(|name| Baseline::create(&stage, name, MEMBERS));
    let made = try_join_all(made).await?;
    let [leaderless, crashed, wiped] = made.as_slice() else { anyhow::bail!("three clusters") };
    let mut interrupted = 0;
    for _ in 0..ROUNDS {
        let before = wiped.cluster.status().await?;
        let leader = leading(&stage).await?;
        let (led_by, _) = leaderless.cluster.leader().await?;
        let mut victims = crashed.cluster.targets(MEMBERS).await?;
        victims.push(leaderless.cluster.target(led_by).await?);
        try_join!(try_join_all(victims.iter().map(process::kill)), wipe(&wiped.cluster, 0))?;
        kill_after_random_time(&stage, &leader, REPAIRS_MS).await?;
        let unrepaired = is_replaced(&before, &wiped.cluster.status().await?).is_err();
        interrupted += usize::from(unrepaired);
        let replaced = wiped
            .cluster
            .wait_status("the member with the new volume to vote", READY, |now| is_replaced(&before, now));
        replaced.await?;
        for baseline in &made {
            baseline.cluster.ready(READY).await?;
            baseline
                .held_locks
                .check(&baseline.cluster)
                .await
                .with_context(|| baseline.cluster.name.clone())?;
        }
    }
    println!("    operator killed before the repair was complete in {interrupted} of {ROUNDS} rounds");
    ensure!(interrupted > 0, "every repair was complete before the operator was killed");

    let (led_by, _) = leaderless.cluster.leader().await?;
    let host = leaderless.cluster.target(led_by).await?.host;
    let mut lost_pods = wiped.cluster.targets(MEMBERS).await?;
    lost_pods.retain(|target| target.host == host);
    let lost = hosts::power_off(&host).await?;
    kill_leader(&stage).await?;
    hosts::start_again(&stage.client, &host, lost, READY).await?;
    for baseline in [leaderless, crashed] {
        baseline.is_unchanged().await.with_context(|| baseline.cluster.name.clone())?;
    }
    // The API server shows the old containers until the host's kubelet has reported.
    for target in &lost_pods {
        stage.wait_pod(&target.pod, Some(target), READY).await?;
    }
    wiped.cluster.ready(READY).await?;

    let id = wiped.cluster.status().await?.cluster_id;
    try_join!(wipe(&wiped.cluster, 0), wipe(&wiped.cluster, 1))?;
    kill_leader(&stage).await?;
    wiped.cluster.condition("Ready", "False", "QuorumLost", READY).await?;
    // An operator that is killed can lose an event, but not the status.
    wiped.cluster.tells(Told::Ready, &["The volumes of wiped-0 and wiped-1 are lost"]).await?;
    ensure!(wiped.cluster.status().await?.cluster_id == id, "the cluster was replaced by a new one");
    let leaders = wiped.cluster.leaders().await;
    ensure!(leaders.is_err(), "it has leaders without a majority: {leaders:?}");
    Ok(())
}

async fn wipe(cluster: &Cluster, ordinal: u16) -> Result<()> {
    let target = cluster.target(ordinal).await?;
    cluster.volume(ordinal).await?.wipe_in_use(&target).await
}

/// Checks that the first member has a new volume and votes.
fn is_replaced(before: &SyncClusterStatus, now: &SyncClusterStatus) -> Result<()> {
    ensure!(volumes(before).first() != volumes(now).first(), "the first member still has its old volume");
    is(now, "MembershipStable", "True", "AllMembersVote").map(drop)
}

/// A cluster and its state before the operator was killed.
struct Baseline {
    cluster: Cluster,
    held_locks: HeldLocks,
    before: SyncClusterStatus,
}

impl Baseline {
    async fn create(stage: &Stage, name: &str, replicas: u16) -> Result<Self> {
        let cluster = Cluster::create_within(stage, name, small(replicas), READY).await?;
        let held_locks = HeldLocks::acquire(&cluster, TTL).await?;
        let before = cluster.status().await?;
        Ok(Self { cluster, held_locks, before })
    }

    /// Checks that the cluster is Ready, no operation is pending, and the members' volumes and the locks are unchanged.
    async fn is_unchanged(&self) -> Result<()> {
        let after = self.cluster.ready(READY).await?;
        ensure!(after.operation.is_none(), "{:?} is still pending", after.operation);
        ensure!(after.cluster_id == self.before.cluster_id, "the cluster ID has changed");
        for (was, is) in volumes(&self.before).iter().zip(volumes(&after)) {
            ensure!(*was == is, "the volume {was:?} was replaced by {is:?}");
        }
        self.held_locks.check_after_downtime(&self.cluster).await
    }
}

/// Returns the cluster's name if it does not match its spec yet.
async fn unsettled(cluster: &Cluster) -> Result<Option<&str>> {
    let live = cluster.api().get(&cluster.name).await?;
    let seen = live.status.as_ref().filter(|seen| seen.observed_generation == live.metadata.generation);
    let settled = seen.is_some_and(|seen| {
        is(seen, "Ready", "True", "AllMembersReady").or(is(seen, "Ready", "False", "Hibernated")).is_ok()
    });
    Ok((!settled).then_some(cluster.name.as_str()))
}

/// Kills the leader after a random time.
async fn kill_leader(stage: &Stage) -> Result<Target> {
    let leader = leading(stage).await?;
    kill_after_random_time(stage, &leader, CHANGES_MS).await?;
    Ok(leader)
}

/// The current leader. Ignores a dead replica that still holds the Lease.
async fn leading(stage: &Stage) -> Result<Target> {
    let since = Timestamp::now();
    until("an operator that leads", TAKEOVER, async || operator::leader_since(&stage.client, since).await)
        .await
}

/// Sends SIGKILL and deletes the pod, so that a new replica starts without the kubelet's restart delay.
async fn kill_after_random_time(stage: &Stage, leader: &Target, most_ms: u64) -> Result<()> {
    let life = Duration::from_millis(Uuid::new_v4().as_u64_pair().1 % most_ms);
    println!("    killing the leader {} after {life:.1?}", leader.pod);
    // A random moment, not a replacement for a condition.
    tokio::time::sleep(life).await;
    process::kill(leader).await?;
    let pods = Api::<Pod>::namespaced(stage.client.clone(), OPERATOR_NAMESPACE);
    pods.delete(&leader.pod, &DeleteParams::default().grace_period(0)).await?;
    Ok(())
}
