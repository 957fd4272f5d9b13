//! Follows the manual's page on change data capture, while a client writes.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::try_join;
use serde_json::{Value, json};

use crate::kubectl::Kubectl;
use crate::manual::block_after;
use crate::paths::Paths;
use crate::sharded_database::Cluster;
use crate::stage::Stage;
use crate::subject::{CommonStatus, is};
use crate::wait::until;

const PAGE: &str = "docs/sharded-database/change-data-capture.md";
const CONDITION: &str = "ChangeStreamsProtected";
const DEADLINE: Duration = Duration::from_mins(6);
const PACE: Duration = Duration::from_millis(50);

pub(super) async fn run(stage: Stage) -> Result<()> {
    let paths = Paths::find()?;
    let kubectl = Kubectl::for_stage(&paths, &stage).await?;
    let yaml = |words| anyhow::Ok(serde_norway::from_str::<Value>(&block_after(&paths, PAGE, words)?)?);

    let cluster = Cluster::create(&stage, "store", yaml("Save it as `store.yaml`")?["spec"].take()).await?;
    start_consumer(&stage, &kubectl, yaml("Save it as `consumer.yaml`")?).await?;
    protected(&cluster).await?;

    let is_done = Cell::new(false);
    let restarted = async {
        let before = pod_ids(&cluster).await?;
        kubectl.shell(&block_after(&paths, PAGE, "restart all pods")?).await?;
        replaced(&cluster, &before, before.len()).await?;
        protected(&cluster).await?;

        let before = pod_ids(&cluster).await?;
        cluster.change(json!({"replication": {"keepChangeStreams": false}})).await?;
        replaced(&cluster, &before, 1).await?;
        is_done.set(true);
        anyhow::Ok(())
    };
    try_join!(Box::pin(restarted), Box::pin(write(&cluster, &is_done)))?;

    let status = CommonStatus::of(&cluster.status().await?)?;
    ensure!(status.condition(CONDITION).is_err(), "{CONDITION} remains");
    let rows: BTreeSet<_> = cluster.client("store").await?.rows("TABLE orders").await?.into_iter().collect();
    until("the consumer to have all rows", DEADLINE, async || {
        let log = kubectl.shell("kubectl logs consumer").await?;
        let inserted =
            log.lines().filter_map(|line| line.strip_prefix("table public.orders: INSERT: id[bigint]:"));
        let seen: BTreeSet<_> = inserted.map(str::to_owned).collect();
        ensure!(seen == rows, "it has {} of {} rows: {:?}", seen.len(), rows.len(), log.lines().last());
        Ok(())
    })
    .await
}

/// The pod gets the image of the instances, because the hosts may have no registry.
async fn start_consumer(stage: &Stage, kubectl: &Kubectl, mut pod: Value) -> Result<()> {
    let image =
        kubectl.shell("kubectl get pod store-shard-0-0 -o jsonpath='{.spec.containers[0].image}'").await?;
    pod["spec"]["terminationGracePeriodSeconds"] = json!(0);

    let container = &mut pod["spec"]["containers"][0];
    container["image"] = json!(image.trim());
    container["securityContext"] = json!({
        "runAsNonRoot": true, "runAsUser": 999, "seccompProfile": {"type": "RuntimeDefault"},
        "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]},
    });
    stage.apply(&pod.to_string()).await.map(drop)
}

async fn protected(cluster: &Cluster) -> Result<()> {
    let status = cluster.wait_status("the slot to be protected", DEADLINE, |status| {
        is(status, CONDITION, "True", "SlotsCopied").map(drop)
    });
    status.await.map(drop)
}

async fn pod_ids(cluster: &Cluster) -> Result<BTreeSet<String>> {
    Ok(cluster.pods().await?.into_iter().filter_map(|pod| pod.metadata.uid).collect())
}

/// Waits until so many of these pods were replaced, and the resource is Ready.
async fn replaced(cluster: &Cluster, before: &BTreeSet<String>, count: usize) -> Result<()> {
    until("pods to be replaced", DEADLINE, async || {
        let new = pod_ids(cluster).await?.difference(before).count();
        ensure!(new == count, "{new} of {count} are new");
        Ok(())
    })
    .await?;
    cluster.ready(DEADLINE).await.map(drop)
}

async fn write(cluster: &Cluster, is_done: &Cell<bool>) -> Result<()> {
    let mut client = cluster.client("store").await?;
    for id in (0..).take_while(|_| !is_done.get()) {
        // Whatever becomes of a failed statement, the consumer must agree with the table.
        client.rows(&format!("INSERT INTO orders VALUES ({id})")).await.ok();
        tokio::time::sleep(PACE).await;
    }
    Ok(())
}
