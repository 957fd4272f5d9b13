//! Follows the manual's page on the loss of a region. That region is the namespace of the bucket and the source.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::{core::v1::Secret, events::v1::Event};
use kube::api::{DeleteParams, ListParams};
use serde_json::json;

use super::sharded_database::{ACCOUNTS, Transfers, client};
use super::steps::{self, BACKUP_DEADLINE};
use super::{Bucket, SOON, Saved, spec, with};
use crate::faults::process;
use crate::kubectl::Kubectl;
use crate::manual;
use crate::paths::Paths;
use crate::sharded_database::{Client, Cluster};
use crate::stage::Stage;
use crate::told::Told;
use crate::wait::until;

const PAGE: &str = "docs/sharded-database/standby.md";
/// As on that page.
const NAME: &str = "store";
const READY_DEADLINE: Duration = Duration::from_mins(6);

pub(super) async fn run(stage: Stage) -> Result<()> {
    let (bucket, server) = Bucket::beside(&stage, false).await?;
    let region = server.stage;
    let mut spec = spec::<Transfers>(1, 0);
    spec["replicasPerShard"] = json!(1);

    bucket.publish(&region).await?;
    let source = Cluster::create(&region, NAME, with(&spec, "backup", json!({"s3": bucket.s3()}))).await?;
    let mut writer = Box::pin(Writer::start(&source)).await.context("write the first transfers")?;
    steps::backed_up(&source, None, BACKUP_DEADLINE).await?;

    bucket.publish(&stage).await?;
    let restore = json!({"s3": bucket.s3(), "follow": true});
    let standby = Cluster::apply(&stage, NAME, with(&spec, "restore", restore)).await?;
    standby.condition_message("Ready", "True", "Following", &[], READY_DEADLINE).await?;
    standby.condition("Available", "False", "Following", SOON).await?;
    let read = standby.client(NAME).await?.rows("SELECT count(*) FROM accounts").await;
    ensure!(read.is_err(), "the standby serves clients: {read:?}");
    let early_warnings = warnings(&stage).await?;

    writer.transfer().await?;
    process::kill(&stage.target("store-shard-1-0").await?).await?;
    Box::pin(fail_over(&source)).await.context("fail the source over")?;
    Box::pin(writer.until_replayed(&standby)).await?;
    standby.condition("Ready", "True", "Following", SOON).await?;

    writer.transfer().await?;
    let lost_at = Timestamp::now();
    region.clear().await?;
    let s3 = bucket.s3();
    let secret = s3["secretRef"]["name"].as_str().context("the bucket has no Secret")?;
    stage.api::<Secret>().delete(secret, &DeleteParams::default()).await?;

    Box::pin(promote(&standby)).await.context("promote the standby")?;
    standby.tells(Told::Event("Promoted"), &[]).await?;
    let reached = replayed_until(&standby).await?;
    println!("    writes of at most the last {} s are lost", lost_at.duration_since(reached).as_secs());
    Box::pin(writer.check(&standby, reached)).await?;

    standby.ready(READY_DEADLINE).await.context("copy the replicas")?;
    ensure!(early_warnings.is_empty(), "the healthy standby had warnings: {early_warnings:?}");
    Ok(())
}

/// Sends transfers to the source.
struct Writer {
    client: Client,
    transfers: Transfers,
    /// Transfers, with a time by which they were confirmed.
    batches: Vec<(Timestamp, Vec<u64>)>,
}

impl Writer {
    async fn start(source: &Cluster) -> Result<Self> {
        let mut transfers = Transfers::default();
        transfers.write(source, 1).await?;
        Ok(Self { client: client(source).await?, transfers, batches: Vec::new() })
    }

    async fn transfer(&mut self) -> Result<()> {
        let confirmed = self.transfers.transfer(&mut self.client).await?;
        self.batches.push((Timestamp::now(), confirmed));
        Ok(())
    }

    /// Writes until the standby has reached a point amid these writes.
    async fn until_replayed(&mut self, standby: &Cluster) -> Result<()> {
        self.transfer().await?;
        let since = Timestamp::now();
        let mut greatest_lag = SignedDuration::ZERO;
        until("the standby to replay the new transfers", BACKUP_DEADLINE, async || {
            self.transfer().await?;
            let reached = replayed_until(standby).await?;
            greatest_lag = greatest_lag.max(Timestamp::now().duration_since(reached));
            ensure!(reached > since, "it has reached {reached}, not {since}");
            Ok(())
        })
        .await?;

        println!(
            "    after the failover and the kill, the standby was up to {} s behind",
            greatest_lag.as_secs()
        );
        Ok(())
    }

    async fn check(mut self, promoted: &Cluster, reached: Timestamp) -> Result<()> {
        let promised = self.batches.into_iter().filter(|(confirmed_by, _)| *confirmed_by <= reached);
        self.transfers.require(promised.flat_map(|(_, confirmed)| confirmed));
        self.transfers.check(promoted).await
    }
}

/// Pauses the primary, because a killed one may return before it is replaced.
async fn fail_over(source: &Cluster) -> Result<()> {
    let old = source.primary(0).await?;
    let paused = process::pause(&old).await?;
    until("another primary", SOON, async || {
        ensure!(source.primary(0).await?.pod != old.pod, "it is still {}", old.pod);
        Ok(())
    })
    .await?;

    paused.heal().await?;
    source.ready(READY_DEADLINE).await.map(drop)
}

async fn promote(standby: &Cluster) -> Result<()> {
    let paths = Paths::find()?;
    let commands = manual::block_after(&paths, PAGE, "## Promote it")?;
    let kubectl = Kubectl::for_stage(&paths, &standby.stage).await?;
    let mut client = standby.client(NAME).await?;

    let started = Instant::now();
    kubectl.shell(&commands).await?;
    for account in [0, ACCOUNTS] {
        let write = format!("UPDATE accounts SET balance = balance + 0 WHERE id = {account}");
        until("a write to each shard", SOON, async || client.rows(&write).await).await?;
    }
    println!("    writable {:.1?} after the edit", started.elapsed());
    Ok(())
}

async fn replayed_until(standby: &Cluster) -> Result<Timestamp> {
    let restore = standby.status().await?.backup.restore;
    Ok(restore.and_then(|restore| restore.replayed_until).context("the status has no replayedUntil")?.0)
}

/// The notes of the warnings about databases in this namespace.
async fn warnings(stage: &Stage) -> Result<Vec<String>> {
    let mut events = stage.api::<Event>().list(&ListParams::default()).await?.items;
    events.retain(|event| {
        let kind = event.regarding.as_ref().and_then(|about| about.kind.as_deref());
        kind == Some("ShardedDatabase") && event.type_.as_deref() == Some("Warning")
    });
    Ok(events.into_iter().filter_map(|event| event.note).collect())
}
