//! Small files until the members have no memory for more, then large ones until the volumes are full.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use quartet_client::storage::{LIST_LIMIT_MAX, NAME_BYTES_MAX, StorageClient};
use quartet_crds::storage_cluster::StorageCluster;
use serde_json::{Value, json};
use uuid::Uuid;

use super::Filled;
use crate::storage_cluster::Cluster;
use crate::wait::until;

const SMALL: Batch = Batch { bytes: 100, writers: 32, refusal: "too_many_files" };
const LARGE: Batch = Batch { bytes: 32 << 20, writers: 2, refusal: "disk_full" };
const REST: Batch = Batch { bytes: 256 << 10, writers: 16, refusal: "disk_full" };
/// The figures of the sizing table.
const LONG_NAMES_MIN: usize = 55_000;
const STORED_BYTES_MIN: usize = 4 << 30;
/// The least that a file takes on ext4.
const BLOCK_BYTES: usize = 4 << 10;
const SOON: Duration = Duration::from_mins(2);

/// Files of one size, which are stored until this refusal.
struct Batch {
    bytes: usize,
    writers: usize,
    refusal: &'static str,
}

/// The size of each acknowledged file.
#[derive(Default)]
pub(super) struct Files(BTreeMap<Uuid, usize>);

impl Filled for Files {
    type Kind = StorageCluster;
    const MEBIBYTES: u32 = 5 << 10;

    /// The limit is the default request, so that a member that needs more is killed.
    fn spec(class: &str) -> Value {
        json!({"storage": {"storageClassName": class}, "resources": {"limits": {"memory": "512Mi"}}})
    }

    async fn fill(cluster: &Cluster) -> Result<Self> {
        let (client, mut files) = (cluster.client().await?, Self::default());
        files.store(&client, &SMALL).await?;
        ensure!(files.0.len() >= LONG_NAMES_MIN, "only {} files were accepted", files.0.len());
        files.remove(&client, &SMALL, 1000).await?;
        files.store(&client, &LARGE).await?;
        files.store(&client, &REST).await?;
        let bytes: usize = files.0.values().map(|bytes| bytes.next_multiple_of(BLOCK_BYTES)).sum();
        println!("    {} files with {} MiB", files.0.len(), bytes >> 20);
        ensure!(bytes >= STORED_BYTES_MIN, "only {} MiB were accepted", bytes >> 20);
        Ok(files)
    }

    /// Lists all files, and reads the large ones and every 50th of the others.
    async fn read(&mut self, cluster: &Cluster) -> Result<()> {
        let client = &cluster.client().await?;
        let (mut missing, mut after) = (self.0.clone(), None);
        loop {
            let page =
                until("a list", SOON, async || Ok(client.list("", after.as_deref(), LIST_LIMIT_MAX).await?))
                    .await?;
            for file in page.files {
                missing.remove(&file.file_key);
            }
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        ensure!(missing.is_empty(), "{} acknowledged files are not listed", missing.len());
        let chosen =
            self.0.iter().enumerate().filter(|(at, (_, bytes))| **bytes == LARGE.bytes || at % 50 == 0);
        for (_, (key, bytes)) in chosen {
            read(client, *key, *bytes).await?;
        }
        Ok(())
    }

    async fn delete(&mut self, cluster: &Cluster) -> Result<()> {
        let client = cluster.client().await?;
        self.remove(&client, &LARGE, 8).await?;
        self.remove(&client, &SMALL, 1000).await
    }

    async fn write_again(&mut self, cluster: &Cluster) -> Result<()> {
        let client = cluster.client().await?;
        for Batch { bytes, .. } in [LARGE, SMALL] {
            let stored =
                until("an upload", SOON, async || Ok(client.put("again", content(bytes)).await?)).await?;
            read(&client, stored.file_key, bytes).await?;
        }
        Ok(())
    }
}

impl Files {
    async fn store(&mut self, client: &StorageClient, batch: &Batch) -> Result<()> {
        // The longest names reach the limit of the memory soonest.
        let (name, content) = ("n".repeat(NAME_BYTES_MAX), content(batch.bytes));
        let put = async || match client.put(&name, content.clone()).await {
            Ok(stored) => Ok(Some(stored.file_key)),
            Err(error) if error.code() == Some(batch.refusal) => Ok(None),
            Err(error) => Err(error.into()),
        };
        let writer = async || {
            let mut stored = Vec::new();
            while let Some(key) = until(&format!("a stored file or {}", batch.refusal), SOON, &put).await? {
                stored.push((key, batch.bytes));
            }
            anyhow::Ok(stored)
        };
        self.0.extend(try_join_all((0..batch.writers).map(|_| writer())).await?.into_iter().flatten());
        Ok(())
    }

    async fn remove(&mut self, client: &StorageClient, batch: &Batch, count: usize) -> Result<()> {
        let keys: Vec<Uuid> =
            self.0.extract_if(.., |_, bytes| *bytes == batch.bytes).take(count).map(|(key, _)| key).collect();
        let delete = |key| until("a deletion", SOON, async move || Ok(client.delete(key).await?));
        stream::iter(keys).map(delete).buffer_unordered(16).try_collect::<Vec<bool>>().await.map(drop)
    }
}

fn content(bytes: usize) -> Vec<u8> {
    let mut content = (0..251).collect::<Vec<u8>>().repeat(bytes.div_ceil(251));
    content.truncate(bytes);
    content
}

async fn read(client: &StorageClient, key: Uuid, bytes: usize) -> Result<()> {
    let found = until("a download", SOON, async || Ok(client.get(key).await?.bytes().await?)).await?;
    ensure!(found == content(bytes), "file {key} has changed");
    Ok(())
}
