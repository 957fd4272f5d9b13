//! Follows "Continue from one member" in docs/operations.md, with the commands of that page.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quartet_client::queue::Publish;
use serde_json::json;
use tokio::try_join;

use crate::kubectl::Kubectl;
use crate::paths::Paths;
use crate::stage::Stage;
use crate::storage_cluster::{self, Uploaded};
use crate::subject::{Kind, Subject, is};
use crate::sync_cluster::{self, exclusive, small};
use crate::told::Told;
use crate::wait::until;

const PAGE: &str = include_str!("../../../../docs/operations.md");
const DEADLINE: Duration = Duration::from_mins(3);
const TTL: Duration = Duration::from_hours(1);

pub(super) async fn recovered(stage: Stage) -> Result<()> {
    let kubectl = Kubectl::for_stage(&Paths::find()?, &stage).await?;
    try_join!(Box::pin(locks_and_messages(&stage, &kubectl)), Box::pin(files(&stage, &kubectl))).map(drop)
}

async fn locks_and_messages(stage: &Stage, kubectl: &Kubectl) -> Result<()> {
    let cluster = sync_cluster::Cluster::create_within(stage, "demo", small(3), DEADLINE).await?;
    let acquire = async |owner: &str| {
        let lock = exclusive("orders", owner, TTL);
        until("the lock", DEADLINE, async || Ok(cluster.client().await?.acquire(&lock).await?)).await
    };
    let old = acquire("old").await?;
    cluster.client().await?.publish(&Publish::one("jobs", "kept")).await?;
    lose_two_and_continue(&cluster, kubectl).await?;
    let new = acquire("new").await?;
    ensure!(new.fencing_token > old.fencing_token, "{new:?} follows {old:?}");
    let queue =
        until("the queue", DEADLINE, async || Ok(cluster.client().await?.queue("jobs").await?)).await?;
    ensure!(queue.ready == 1, "the message is lost: {queue:?}");
    Ok(())
}

async fn files(stage: &Stage, kubectl: &Kubectl) -> Result<()> {
    let cluster =
        storage_cluster::Cluster::create_within(stage, "files", json!({"replicas": 3}), DEADLINE).await?;
    let upload = async || Uploaded::upload(&cluster.client().await?, "report", 1 << 20).await;
    let has_all_copies = async || {
        let files = cluster.client().await?.list("", None, 100).await?.files;
        ensure!(files.iter().all(|file| file.replicas == 3), "copies are missing: {files:?}");
        Ok(())
    };
    let file = until("an upload", DEADLINE, upload).await?;
    until("three copies", DEADLINE, has_all_copies).await?;
    lose_two_and_continue(&cluster, kubectl).await?;
    until("three copies again", DEADLINE, has_all_copies).await?;
    cluster.condition("FullyReplicated", "True", "AllCopiesStored", DEADLINE).await?;
    until("the file", DEADLINE, async || file.reads_back(&cluster.client().await?).await).await?;
    until("a new upload", DEADLINE, upload).await.map(drop)
}

async fn lose_two_and_continue<K: Kind>(cluster: &Subject<K>, kubectl: &Kubectl) -> Result<()> {
    let (before, survivor) = (json!(cluster.status().await?), cluster.pod(2));
    let (first, second, targets) = try_join!(cluster.volume(0), cluster.volume(1), cluster.targets(2))?;
    try_join!(first.wipe_in_use(&targets[0]), second.wipe_in_use(&targets[1]))?;
    let offers_survivor = |status: &K::Status| {
        let message = is(status, "Ready", "False", "QuorumLost")?.message;
        ensure!(message.contains(&format!("{{member: {survivor}, position: ")), "{survivor} is not offered");
        Ok(())
    };
    cluster.wait_status("the values for bootstrapFrom", DEADLINE, offers_survivor).await?;
    let lost = format!("The volumes of {} and {} are lost", cluster.pod(0), cluster.pod(1));
    cluster.tells(Told::Ready, &[&lost, "spec.recovery.bootstrapFrom"]).await?;

    let (_, section) = PAGE.split_once("### Continue from one member").context("the section is missing")?;
    let commands = section.split("```").nth(1).and_then(|block| block.strip_prefix("shell"));
    let commands = commands.context("it has no commands")?;
    kubectl.shell(&format!("export QUARTET_YES=1 POD={survivor}{commands}")).await?;

    let after = json!(cluster.ready(DEADLINE).await?);
    let id = &after["clusterId"];
    ensure!(
        *id != before["clusterId"] && *id == after["recovery"]["clusterId"],
        "no recovery is recorded: {after}"
    );
    let given = cluster.secret_value(&format!("{}-admin", cluster.name), "cluster-id").await?;
    ensure!(*id == given, "old members would be told of cluster {given}, not {id}");
    Ok(())
}
