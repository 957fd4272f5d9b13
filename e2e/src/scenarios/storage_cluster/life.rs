//! The life of a StorageCluster: files survive lost members, lost volumes and the deletion of the resource.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quartet_client::storage::{QueueStatus, StorageClient};
use quartet_crds::storage_cluster::MemberState;
use serde_json::{Value, json};

use crate::faults::process;
use crate::scenarios::{backup, monitoring};
use crate::stage::Stage;
use crate::storage_cluster::{Cluster, Uploaded};
use crate::told::Told;
use crate::wait::until;

const SOON: Duration = Duration::from_mins(1);
const RECOVERY_DEADLINE: Duration = Duration::from_mins(3);
const DELETION_DEADLINE: Duration = Duration::from_secs(90);
/// Empty, small, and with several pieces.
const SIZES: [usize; 3] = [0, 1000, 5 << 20];
const OBJECT: &str = "/backups/first.txt";
const CONTENT: &str = "stored through S3";

pub(super) async fn leader_killed(stage: Stage) -> Result<()> {
    let cluster = Cluster::create(&stage, "files", spec(3)).await?;
    let client = cluster.client().await?;
    let mut files = Files::default();
    files.upload(&client, "first").await?;

    let pod = cluster.status().await?.leader.context("the status has no leader")?;
    let leader = (0..3).find(|member| cluster.pod(*member) == pod).context(pod)?;
    killed(&cluster, leader, &client, &mut files).await?;
    files.read_back(&client).await
}

pub(super) async fn whole_life(stage: Stage) -> Result<()> {
    let cluster = Cluster::create(&stage, "files", spec(3)).await?;
    let client = cluster.client().await?;
    let mut files = Files::default();
    files.upload(&client, "first").await?;
    // The first attempts may come before the bucket exists.
    until("an object to be stored", SOON, async || cluster.s3("app", OBJECT, Some(CONTENT)).await).await?;
    object_reads_back(&cluster).await?;
    let s3 = json!({"bucket": "backups", "prefix": "sync", "secretRef": {"name": "files-s3-app"}});
    let sync = backup::short::create(&stage, &s3).await?;
    monitoring::exported(&stage, "storagecluster").await?;

    killed(&cluster, 1, &client, &mut files).await.context("a member killed")?;
    wiped(&cluster, &client, &files).await.context("a volume wiped")?;

    let restored = Box::pin(backup::short::back_up_and_restore(&sync, &s3));
    tokio::try_join!(grown(&cluster), async {
        restored.await.context("a SyncCluster restored from the bucket")
    })?;
    files.upload(&client, "grown").await?;
    files.read_back(&client).await?;
    object_reads_back(&cluster).await?;

    cluster.delete(DELETION_DEADLINE).await?;
    let again = Cluster::create_within(&stage, "files", spec(5), RECOVERY_DEADLINE).await;
    let cluster = again.context("recreated on its volumes")?;
    files.read_back(&cluster.client().await?).await.context("after the resource was recreated")
}

fn spec(replicas: u16) -> Value {
    json!({
        "replicas": replicas, "storage": {"size": "256Mi"}, "recovery": {"interval": "2s"},
        "s3": {"buckets": [{"name": "backups"}], "keys": [{"name": "app"}]},
    })
}

async fn object_reads_back(cluster: &Cluster) -> Result<()> {
    let content = cluster.s3("app", OBJECT, None).await?;
    ensure!(content == CONTENT, "the object has changed: {content}");
    Ok(())
}

#[derive(Default)]
struct Files(Vec<Uploaded>);

impl Files {
    async fn upload(&mut self, client: &StorageClient, prefix: &str) -> Result<()> {
        for bytes in SIZES {
            self.0.push(Uploaded::upload(client, &format!("{prefix}-{bytes}"), bytes).await?);
        }
        Ok(())
    }

    async fn read_back(&self, client: &StorageClient) -> Result<()> {
        for file in &self.0 {
            file.reads_back(client).await?;
        }
        Ok(())
    }
}

/// Files that are uploaded without the member must soon have all copies after its return.
async fn killed(cluster: &Cluster, member: u16, client: &StorageClient, files: &mut Files) -> Result<()> {
    let target = cluster.target(member).await?;
    process::kill(&target).await?;
    // Retry, because existing connections end with the member.
    until("uploads without the member", SOON, async || {
        Uploaded::upload(client, "meanwhile", 1000).await.map(drop)
    })
    .await?;
    files.upload(client, "without-it").await?;
    files.read_back(client).await?;
    cluster.stage.wait_pod(&target.pod, Some(&target), SOON).await?;
    cluster.ready(SOON).await?;
    all_copies(client).await?;
    cluster.tells_of_kill(&target.pod).await
}

async fn wiped(cluster: &Cluster, client: &StorageClient, files: &Files) -> Result<()> {
    let target = cluster.target(2).await?;
    let old = cluster.status().await?.members[2].incarnation.clone();
    let started = Instant::now();
    cluster.volume(2).await?.wipe_in_use(&target).await?;
    let back = cluster.wait_status("the wiped member to serve", RECOVERY_DEADLINE, |status| {
        let member = status.members.get(2).context("no member 2")?;
        let recovered = member.state == MemberState::Serving && member.incarnation != old;
        ensure!(recovered, "its state is {:?}", member.state);
        Ok(())
    });
    back.await?;
    cluster.ready(RECOVERY_DEADLINE).await?;
    all_copies(client).await?;
    println!("    volume wiped: all copies restored after {:.1?}", started.elapsed());
    cluster.tells(Told::Event("FullCopy"), &[&target.pod]).await?;
    files.read_back(client).await
}

async fn grown(cluster: &Cluster) -> Result<()> {
    let started = Instant::now();
    Cluster::apply(&cluster.stage, "files", spec(5)).await?;
    cluster.ready(RECOVERY_DEADLINE).await.context("scale to 5 members")?;
    println!("    3 to 5 members: {:.1?}", started.elapsed());
    Ok(())
}

async fn all_copies(client: &StorageClient) -> Result<()> {
    until("all copies of all files", RECOVERY_DEADLINE, async || {
        for status in [QueueStatus::Pending, QueueStatus::InProgress, QueueStatus::Failed] {
            let queue = client.replication_queue(Some(status)).await?;
            ensure!(queue.total == 0, "{} copies are missing", queue.total);
        }
        Ok(())
    })
    .await
}
