//! A rolling image change under load: one member at a time, those that lead the fewest partitions first.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures::StreamExt;
use kube::ResourceExt;
use kube::runtime::{WatchStreamExt, watcher};
use quartet_crds::sync_cluster::{OperationKind, SyncCluster};
use serde_json::json;
use tokio::time::MissedTickBehavior;

use super::loaded::Loaded;
use super::partitioned;
use crate::cluster::images;
use crate::cluster::ready::pod_is_ready;
use crate::load::RETRY_DEADLINE;
use crate::paths::Paths;
use crate::progress::Progress;
use crate::stage::Stage;
use crate::sync_cluster::Cluster;
use crate::wait::until;

const MEMBERS: u16 = 3;
const STEP: Duration = Duration::from_mins(3);
const SOON: Duration = Duration::from_mins(1);
/// Time between two queries for the leaders.
const PACE: Duration = Duration::from_millis(50);
/// The operator decides with leaders that are at most this old when the decision becomes visible.
const DECISION_AGE_MAX: Duration = Duration::from_secs(2);

pub(super) async fn rolled(stage: Stage) -> Result<()> {
    let loaded = Loaded::with(&stage, partitioned(3), RETRY_DEADLINE).await?;
    loaded.fill_cache().await?;
    let cluster = &loaded.cluster;
    let before: BTreeSet<_> = cluster.pods().await?.iter().filter_map(ResourceExt::uid).collect();
    let node = &stage.images.as_ref().context("needs the images of a kind cluster")?.node;
    let image = images::next(&Paths::find()?, &Progress::default(), node).await?.to_string();

    let (started, order) = (Instant::now(), Order::default());
    let change = async {
        cluster.change(json!({"image": image})).await?;
        all_rolled(cluster, &before).await
    };
    tokio::select! {
        changed = change => changed?,
        checked = order.watch(cluster) => checked.context("watch the order")?,
    }
    let summary = order.summary();
    println!("    all restarted after {:.1?}: {summary}", started.elapsed());
    ensure!(
        order.decided.borrow().len() == usize::from(MEMBERS),
        "not all restarts were observed: {summary}"
    );
    for pod in cluster.pods().await? {
        let spec = pod.spec.context("a pod has no spec")?;
        let same = spec.containers.iter().all(|container| container.image.as_ref() == Some(&image));
        ensure!(same, "another image: {:?}", spec.containers);
    }
    loaded.wait_recovered(SOON).await?;
    loaded.check_cache().await?;
    loaded.load.stop().await?.all_answered(&["503"])
}

/// Waits until all pods are replaced and the cluster is Ready. At most one member may be unavailable at a time.
async fn all_rolled(cluster: &Cluster, before: &BTreeSet<String>) -> Result<()> {
    let mut unavailable_max = 0;
    until("all members on the new image", STEP, async || {
        let pods = cluster.pods().await?;
        let ready: Vec<_> = pods.iter().filter(|pod| pod_is_ready(pod)).collect();
        unavailable_max = unavailable_max.max(usize::from(MEMBERS).saturating_sub(ready.len()));
        let old = pods.iter().filter_map(ResourceExt::uid).filter(|uid| before.contains(uid)).count();
        ensure!(old == 0 && ready.len() == usize::from(MEMBERS), "{old} old pods, {} ready", ready.len());
        cluster.ready(Duration::ZERO).await.map(drop)
    })
    .await?;
    ensure!(unavailable_max <= 1, "{unavailable_max} members were unavailable at once");
    Ok(())
}

/// How many partitions each member leads.
type Led = BTreeMap<u16, usize>;

/// The restarted members in order, with the number of partitions that each member led at the decision.
#[derive(Default)]
struct Order {
    recent: RefCell<VecDeque<(Instant, Led)>>,
    decided: RefCell<Vec<(u16, Led)>>,
}

impl Order {
    /// Checks each restart that the operator records against the leaders shortly before. Returns only on errors.
    async fn watch(&self, cluster: &Cluster) -> Result<()> {
        let leaders = async {
            self.record_leaders(cluster).await;
            Ok(())
        };
        tokio::try_join!(leaders, self.check_restarts(cluster)).map(drop)
    }

    async fn record_leaders(&self, cluster: &Cluster) {
        let mut ticks = tokio::time::interval(PACE);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let time = ticks.tick().await.into_std();
            // The operator restarts no member while a partition has no leader.
            let leaders = cluster.leaders().await;
            let mut recent = self.recent.borrow_mut();
            recent.extend(leaders.iter().map(|leaders| (time, count(leaders))));
            recent.retain(|(when, _)| when.elapsed() <= DECISION_AGE_MAX);
        }
    }

    async fn check_restarts(&self, cluster: &Cluster) -> Result<()> {
        let config = watcher::Config::default().fields(&format!("metadata.name={}", cluster.name));
        let changes = watcher(cluster.api(), config).default_backoff().applied_objects();
        let mut changes = std::pin::pin!(changes);
        while let Some(change) = changes.next().await {
            // A broken watch is resumed. A missed restart fails the check at the end.
            if let Ok(live) = change {
                self.check_restart(&live)?;
            }
        }
        bail!("the watch ended")
    }

    fn check_restart(&self, live: &SyncCluster) -> Result<()> {
        let operation = live.status.as_ref().and_then(|status| status.operation.as_ref());
        let restart = operation.filter(|operation| operation.kind == OperationKind::Restart);
        let Some(member) = restart.and_then(|restart| restart.members.first()) else { return Ok(()) };
        let chosen = u16::try_from(member.ordinal)?;
        let mut decided = self.decided.borrow_mut();
        let is_decided = |member: u16| decided.iter().any(|(earlier, _)| *earlier == member);
        if is_decided(chosen) {
            return Ok(());
        }
        let others: Vec<_> = (0..MEMBERS).filter(|other| *other != chosen && !is_decided(*other)).collect();
        let recent = self.recent.borrow();
        let (_, last) = recent.back().context("no leaders were recorded before the restart")?;
        let Some((_, led)) = recent.iter().find(|(_, led)| leads_least(chosen, &others, led)) else {
            bail!("member {chosen} was restarted before {others:?}, but leads more partitions: {last:?}")
        };
        decided.push((chosen, led.clone()));
        Ok(())
    }

    fn summary(&self) -> String {
        let decided = self.decided.borrow();
        let each = decided.iter().map(|(member, led)| format!("{member} (partitions led: {led:?})"));
        each.collect::<Vec<_>>().join(", then ")
    }
}

/// The number of partitions that each member leads, including 0. `leaders` has the leader of each partition.
fn count(leaders: &BTreeMap<u16, u16>) -> Led {
    let mut led: Led = (0..MEMBERS).map(|member| (member, 0)).collect();
    for leader in leaders.values() {
        *led.entry(*leader).or_default() += 1;
    }
    led
}

fn leads_least(chosen: u16, others: &[u16], led: &Led) -> bool {
    others.iter().all(|other| led.get(&chosen) <= led.get(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_member_that_leads_the_fewest_partitions_is_next() {
        let led = count(&BTreeMap::from([(0, 0), (1, 0), (2, 0), (3, 1), (4, 1)]));
        assert_eq!(led, BTreeMap::from([(0, 3), (1, 2), (2, 0)]));
        assert!(leads_least(2, &[0, 1], &led) && leads_least(1, &[0], &led) && leads_least(0, &[], &led));
        assert!(!leads_least(0, &[1], &led) && !leads_least(1, &[0, 2], &led));
    }
}
