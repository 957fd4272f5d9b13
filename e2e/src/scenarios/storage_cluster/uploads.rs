//! Clients that upload all the time, and checks of what they have stored.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use quartet_client::storage::{FileEntry, LIST_LIMIT, StorageClient};
use tokio::sync::Mutex;

use crate::load::Clients;
use crate::storage_cluster::{Cluster, Uploaded};
use crate::wait::until;

pub(super) const DEADLINE: Duration = Duration::from_mins(4);
const WRITERS: usize = 2;
/// Limits the rate, so that the volumes do not fill up during a long wait.
const PACE: Duration = Duration::from_millis(100);
/// Most files fit into one piece.
const SIZES: [usize; 8] = [300_000, 0, 1000, 1000, 1000, 1000, 1000, 20_000];

pub(super) struct Uploads {
    acknowledged: Arc<Mutex<Vec<Uploaded>>>,
    writers: Clients,
}

impl Uploads {
    pub(super) fn start(cluster: &Cluster, client: &StorageClient) -> Self {
        let (acknowledged, mut writers) = (Arc::new(Mutex::new(Vec::new())), Clients::default());
        let application = cluster.application();
        for writer in 0..WRITERS {
            let application = application.clone();
            let (client, acknowledged) = (client.clone(), Arc::clone(&acknowledged));
            writers.add(async move |stop| {
                for number in (0..).take_while(|_| !stop.is_requested()) {
                    let name = format!("{writer}-{number}");
                    let upload = Uploaded::upload(&client, &name, SIZES[number % SIZES.len()]);
                    // Failed uploads were not acknowledged.
                    if let Ok(file) = application.attempt(upload, Result::is_ok).await {
                        acknowledged.lock().await.push(file);
                    }
                    tokio::time::sleep(PACE).await;
                }
                Ok(())
            });
        }
        Self { acknowledged, writers }
    }

    /// Waits until this number of further files is acknowledged.
    pub(super) async fn more(&self, files: usize) -> Result<()> {
        let before = self.acknowledged.lock().await.len();
        until(&format!("{files} uploads"), DEADLINE, async || {
            let now = self.acknowledged.lock().await.len() - before;
            ensure!(now >= files, "{now} files were uploaded");
            Ok(())
        })
        .await
    }

    /// Stops the clients, and reads every acknowledged file.
    pub(super) async fn read_back(mut self, client: &StorageClient) -> Result<()> {
        self.writers.stop(DEADLINE).await?;
        let files = self.acknowledged.lock().await;
        for file in files.iter() {
            file.reads_back(client).await?;
        }
        println!("    {} acknowledged files read back", files.len());
        Ok(())
    }
}

pub(super) async fn all_files(client: &StorageClient) -> Result<Vec<FileEntry>> {
    let (mut files, mut after) = (Vec::new(), None);
    loop {
        let page = client.list("", after.as_deref(), LIST_LIMIT).await?;
        files.extend(page.files);
        after = page.next;
        if after.is_none() {
            return Ok(files);
        }
    }
}

/// Waits until every file has exactly `copies` copies, and every member at least half of an equal share.
pub(super) async fn spread(
    cluster: &Cluster,
    client: &StorageClient,
    members: usize,
    copies: usize,
) -> Result<()> {
    cluster.condition("FullyReplicated", "True", "AllCopiesStored", DEADLINE).await?;
    let held = until("all copies, on all members", DEADLINE, async || {
        let (files, mut held) = (all_files(client).await?, BTreeMap::<String, usize>::new());
        for file in &files {
            ensure!(file.nodes.len() == copies, "{} is on {:?}", file.original_filename, file.nodes);
            for node in &file.nodes {
                *held.entry(node.clone()).or_default() += 1;
            }
        }
        let share = files.len() * copies / members;
        ensure!(held.len() == members && held.values().all(|held| held * 2 >= share), "{held:?}");
        Ok(held)
    });
    println!("    copies of each member: {:?}", held.await?);
    Ok(())
}
