//! Backups of all kinds that one version takes, and another one restores. The databases are restored to a time.

use anyhow::{Context, Result};
use futures::try_join;
use serde_json::{Value, json};

use super::galera_cluster::Bank;
use super::sharded_database::Transfers;
use super::steps::{self, BACKUP_DEADLINE};
use super::storage_cluster::Files;
use super::sync_cluster::Messages;
use super::{Bucket, Saved, spec, with};
use crate::stage::Stage;
use crate::subject::Subject;

const MEBIBYTES: usize = 2;

pub struct Backups {
    sync: Taken<Messages>,
    storage: Taken<Files>,
    galera: Taken<Bank>,
    sharded: Taken<Transfers>,
}

impl Backups {
    /// Afterwards it deletes the resources, and all Secrets of the namespace.
    pub async fn take(stage: &Stage, bucket: &Bucket) -> Result<Self> {
        bucket.publish(stage).await?;
        let (sync, storage, galera, sharded) = try_join!(
            Box::pin(Taken::new(stage, bucket, "saved-sync")),
            Box::pin(Taken::new(stage, bucket, "saved-storage")),
            Box::pin(Taken::new(stage, bucket, "saved-galera")),
            Box::pin(Taken::new(stage, bucket, "saved-sharded")),
        )?;

        try_join!(
            steps::lose(&sync.source),
            steps::lose(&storage.source),
            steps::lose(&galera.source),
            steps::lose(&sharded.source),
        )?;
        Ok(Self { sync, storage, galera, sharded })
    }

    pub async fn restore(&self, stage: &Stage, bucket: &Bucket) -> Result<()> {
        bucket.publish(stage).await?;
        try_join!(
            Box::pin(self.sync.restore()),
            Box::pin(self.storage.restore()),
            Box::pin(self.galera.restore()),
            Box::pin(self.sharded.restore()),
        )
        .map(drop)
    }
}

struct Taken<S: Saved> {
    source: Subject<S::Kind>,
    saved: S,
    /// `spec.restore`.
    restore: Value,
}

impl<S: Saved> Taken<S> {
    async fn new(stage: &Stage, bucket: &Bucket, name: &str) -> Result<Self> {
        let s3 = with(&bucket.s3(), "prefix", json!(name));
        let spec = with(&spec::<S>(1, MEBIBYTES), "backup", json!({"s3": s3}));
        let source = Subject::<S::Kind>::create_within(stage, name, spec, BACKUP_DEADLINE).await?;
        // The first backup starts by itself, and Galera's only member refuses DDL while it is paused.
        steps::backed_up(&source, None, BACKUP_DEADLINE).await?;

        let mut saved = S::default();
        saved.write(&source, MEBIBYTES).await.with_context(|| format!("write to {name}"))?;
        steps::back_up(&source).await?;

        let mut restore = json!({"s3": s3});
        if let Some(time) = saved.write_late(&source).await? {
            restore["time"] = json!(time);
        }
        Ok(Self { source, saved, restore })
    }

    async fn restore(&self) -> Result<()> {
        let Subject { stage, name, .. } = &self.source;
        let spec = with(&spec::<S>(1, MEBIBYTES), "restore", self.restore.clone());
        let cluster = Subject::<S::Kind>::create_within(stage, name, spec, BACKUP_DEADLINE).await?;
        self.saved.check(&cluster).await.with_context(|| format!("check the restored {name}"))
    }
}
