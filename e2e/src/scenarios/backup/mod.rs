//! Backups and restores. One driver, in [`life`], serves all kinds; [`timed`] is its short form for the benchmark.
//!
//! A kind implements [`Saved`] in its own file and has an entry in [`SCENARIOS`].

pub(super) mod across_versions;
mod bucket;
mod galera_cluster;
mod life;
mod moves;
mod refusals;
mod sharded_database;
pub(super) mod short;
mod standby;
pub mod steps;
mod storage_cluster;
mod sync_cluster;
mod to_a_time;
mod vectors;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
pub use bucket::Bucket;
use serde_json::{Value, json};

use super::Scenario;
use crate::cluster::servers::{MARIADB_11_8, POSTGRES_17};
use crate::stage::Stage;
use crate::subject::{Kind, Subject};

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
    "backup-sync" = life::with_operator_killed::<sync_cluster::Messages>, on_kind, exclusive:
        "a member and the operator killed during a backup and a restore: messages are back, fencing tokens are higher";
    "backup-storage" = life::run::<storage_cluster::Files>, on_kind:
        "a member killed during a backup and a restore: only new blocks are sent, all files and objects are back";
    "backup-galera" = life::run::<galera_cluster::Bank>, on_kind, within_mins(25):
        "a member killed during a backup and a restore to a time: tables have their checksums, only the new password works";
    "backup-galera-11-8" = life::run::<galera_cluster::Bank>, server(MARIADB_11_8), on_kind, within_mins(25):
        "the same with MariaDB 11.8";
    "backup-sharded" = life::run::<sharded_database::Transfers>, on_kind, within_mins(25):
        "pods killed during a backup over HTTPS and a restore to a time amid transfers: the balances add up";
    "backup-sharded-17" = life::run::<vectors::Vectors>, server(POSTGRES_17), on_kind, within_mins(25):
        "the same with PostgreSQL 17 and pgvector: the nearest neighbors are found again";
    "sharded-move" = moves::run, server(POSTGRES_17), on_kind, exclusive, within_mins(25), no_faults:
        "a blocked and canceled move; then more shards and version 17 amid transfers, with the operator killed";
    "backup-standby" = standby::run, on_kind, within_mins(20):
        "a standby follows through a failover and a kill; without source and bucket it is promoted, and the balances add up";
    "backup-to-a-time" = to_a_time::run, server(POSTGRES_17), on_kind, within_mins(20), no_faults:
        "with the manual's commands: a restore to the exact time, one table for the source, and a copy for staging";
    "backup-refusals" = refusals::run:
        "a restore onto old volumes, of an ambiguous `latest` or with a damaged object says why, and is never Ready";
};

/// The kinds that [`timed`] measures.
pub const KINDS: [&str; 4] = ["sync", "storage", "galera", "sharded"];
const NAME: &str = "demo";
const SOON: Duration = Duration::from_mins(2);
const TIMED_DEADLINE: Duration = Duration::from_mins(20);

/// What clients have written to a resource, and expect after its restore.
trait Saved: Default {
    type Kind: Kind;
    /// The name and a key of a generated Secret that clients use.
    const CREDENTIAL: (&str, &str);
    /// The StatefulSet whose pods take backups.
    const TAKERS: &str = NAME;
    /// A pod that reads the backup in a restore.
    const RESTORER: &str = "demo-0";
    const HTTPS: bool = false;
    /// A backup sends only what the bucket lacks.
    const IS_INCREMENTAL: bool = false;

    /// Without `storage`. `replicas`: 1 or 3.
    fn spec(replicas: u16) -> Value;

    /// Adds about this much data.
    async fn write(&mut self, cluster: &Subject<Self::Kind>, mebibytes: usize) -> Result<()>;

    /// After the last backup: makes changes that a restore must undo. Returns `spec.restore.time`.
    async fn write_late(&mut self, cluster: &Subject<Self::Kind>) -> Result<Option<String>>;

    /// Checks a restored resource, with the credentials that it has generated.
    async fn check(&self, cluster: &Subject<Self::Kind>) -> Result<()>;
}

/// With a volume for this much data.
fn spec<S: Saved>(replicas: u16, mebibytes: usize) -> Value {
    with(&S::spec(replicas), "storage", json!({"size": format!("{}Mi", 1024 + 4 * mebibytes)}))
}

fn with(spec: &Value, field: &str, value: Value) -> Value {
    let mut spec = spec.clone();
    spec[field] = value;
    spec
}

/// Measures one backup and one restore of one of [`KINDS`], without replicas, and checks the data.
pub async fn timed(kind: &str, stage: &Stage, bucket: &Bucket, mebibytes: usize) -> Result<Value> {
    match kind {
        "sync" => Box::pin(measure::<sync_cluster::Messages>(stage, bucket, mebibytes)).await,
        "storage" => Box::pin(measure::<storage_cluster::Files>(stage, bucket, mebibytes)).await,
        "galera" => Box::pin(measure::<galera_cluster::Bank>(stage, bucket, mebibytes)).await,
        "sharded" => Box::pin(measure::<sharded_database::Transfers>(stage, bucket, mebibytes)).await,
        _ => bail!("\"{kind}\" is not one of {KINDS:?}"),
    }
}

async fn measure<S: Saved>(stage: &Stage, bucket: &Bucket, mebibytes: usize) -> Result<Value> {
    let (spec, mut saved, started) = (spec::<S>(1, mebibytes), S::default(), Instant::now());
    let cluster = Subject::<S::Kind>::create(stage, NAME, spec.clone()).await?;
    let empty = started.elapsed();
    saved.write(&cluster, mebibytes).await.context("write the data")?;

    bucket.publish(stage).await?;
    cluster.change(json!({"backup": {"s3": bucket.s3()}})).await?;
    // A GaleraCluster restarts for its binary log.
    cluster.ready(TIMED_DEADLINE).await?;
    let backup = steps::backed_up(&cluster, None, TIMED_DEADLINE).await?;
    steps::lose(&cluster).await?;

    bucket.publish(stage).await?;
    let (spec, started) = (with(&spec, "restore", json!({"s3": bucket.s3()})), Instant::now());
    let cluster = Subject::<S::Kind>::create_within(stage, NAME, spec, TIMED_DEADLINE).await?;
    let restore = started.elapsed();
    saved.check(&cluster).await.context("check the restored data")?;
    Ok(json!({
        "system": S::Kind::title(),
        "backup_s": backup.completed_at.0.duration_since(backup.started_at.0).as_secs_f64(),
        "restore_until_ready_s": restore.as_secs_f64(),
        "empty_until_ready_s": empty.as_secs_f64(),
        "stored_mib": backup.bytes >> 20,
    }))
}
