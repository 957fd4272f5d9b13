//! Backups of both databases that one version takes, and another one restores to a time.

use anyhow::Result;
use serde_json::{Value, json};

use super::galera_cluster::Bank;
use super::life::step;
use super::sharded_database::Transfers;
use super::steps::{self, BACKUP_DEADLINE};
use super::{Bucket, Saved, spec, with};
use crate::stage::Stage;
use crate::subject::Subject;

const MEBIBYTES: usize = 2;

pub struct DatabaseBackups {
    galera: Taken<Bank>,
    sharded: Taken<Transfers>,
}

impl DatabaseBackups {
    /// Afterwards it deletes the databases, and all Secrets of the namespace.
    pub async fn take(stage: &Stage, bucket: &Bucket) -> Result<Self> {
        Ok(Self {
            galera: step("GaleraCluster backed up", Taken::new(stage, bucket, "saved-galera")).await?,
            sharded: step("ShardedDatabase backed up", Taken::new(stage, bucket, "saved-sharded")).await?,
        })
    }

    pub async fn restore(&self, stage: &Stage, bucket: &Bucket) -> Result<()> {
        bucket.publish(stage).await?;
        step("GaleraCluster restored", self.galera.restore(stage)).await?;
        step("ShardedDatabase restored", self.sharded.restore(stage)).await
    }
}

struct Taken<S> {
    name: &'static str,
    saved: S,
    /// `spec.restore`.
    restore: Value,
}

impl<S: Saved> Taken<S> {
    async fn new(stage: &Stage, bucket: &Bucket, name: &'static str) -> Result<Self> {
        let s3 = with(&bucket.s3(), "prefix", json!(name));
        let spec = with(&spec::<S>(1, MEBIBYTES), "backup", json!({"s3": s3}));
        bucket.publish(stage).await?;
        let cluster = Subject::<S::Kind>::create_within(stage, name, spec, BACKUP_DEADLINE).await?;
        // The first backup starts by itself, and Galera's only member refuses DDL while it is paused.
        steps::backed_up(&cluster, None, BACKUP_DEADLINE).await?;

        let mut saved = S::default();
        saved.write(&cluster, MEBIBYTES).await?;
        steps::back_up(&cluster).await?;
        let time = saved.write_late(&cluster).await?;

        steps::lose(&cluster).await?;
        Ok(Self { name, saved, restore: json!({"s3": s3, "time": time}) })
    }

    async fn restore(&self, stage: &Stage) -> Result<()> {
        let spec = with(&spec::<S>(1, MEBIBYTES), "restore", self.restore.clone());
        let cluster = Subject::<S::Kind>::create_within(stage, self.name, spec, BACKUP_DEADLINE).await?;
        self.saved.check(&cluster).await
    }
}
