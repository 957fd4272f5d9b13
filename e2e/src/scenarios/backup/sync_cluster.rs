//! Messages in several queues, and the fencing tokens of a lock in each partition.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, ensure};
use quartet_client::SyncClient;
use quartet_crds::sync_cluster::SyncCluster;
use serde_json::{Value, json};

use super::{SOON, Saved};
use crate::scenarios::limits::sync_cluster::{BATCH, MESSAGE_BYTES, QUEUES, drain, publish};
use crate::sync_cluster::{Cluster, exclusive, name_in};
use crate::wait::until;

const TTL: Duration = Duration::from_hours(1);

#[derive(Default)]
pub(super) struct Messages {
    /// The numbers of the messages of each queue.
    published: [BTreeSet<usize>; QUEUES],
    /// The highest token of each lock.
    tokens: BTreeMap<String, u64>,
}

impl Saved for Messages {
    type Kind = SyncCluster;
    const CREDENTIAL: (&str, &str) = ("demo-token-app", "token");

    /// Each partition is saved separately. The short scenario has the default of one.
    fn spec(replicas: u16) -> Value {
        json!({"replicas": replicas, "partitions": 4, "queue": {"maxBytes": "1Gi"}})
    }

    async fn write(&mut self, cluster: &Cluster, mebibytes: usize) -> Result<()> {
        let client = cluster.client().await?;
        for queue in (0..QUEUES).cycle().take((mebibytes << 20) / (BATCH * MESSAGE_BYTES)) {
            let first = self.published[queue].len();
            ensure!(publish(&client, queue, first).await?, "queue {queue} is full");
            self.published[queue].extend(first..first + BATCH);
        }
        self.tokens.extend(acquire(cluster, &client, "early", "old").await?);
        Ok(())
    }

    /// The backup knows neither these tokens, nor that a queue was emptied.
    async fn write_late(&mut self, cluster: &Cluster) -> Result<Option<String>> {
        let client = cluster.client().await?;
        ensure!(drain(&client, 0, MESSAGE_BYTES).await? == self.published[0], "queue 0 has other messages");
        ensure!(publish(&client, 1, self.published[1].len()).await?, "queue 1 is full");
        self.tokens.extend(acquire(cluster, &client, "late", "old").await?);
        Ok(None)
    }

    async fn check(&self, cluster: &Cluster) -> Result<()> {
        cluster.refuses(None).await?;

        let client = cluster.client().await?;
        for (queue, published) in self.published.iter().enumerate() {
            let found = drain(&client, queue, MESSAGE_BYTES).await?;
            ensure!(found == *published, "queue {queue} has {} messages of {}", found.len(), published.len());
        }
        let highest = self.tokens.values().max();
        for locks in ["early", "late"] {
            for (lock, token) in acquire(cluster, &client, locks, "new").await? {
                ensure!(
                    Some(&token) > highest,
                    "{lock} has the token {token}, and {highest:?} was given before"
                );
            }
        }
        Ok(())
    }
}

/// One lock in each partition. Returns names and tokens.
async fn acquire(
    cluster: &Cluster,
    client: &SyncClient,
    prefix: &str,
    owner: &str,
) -> Result<Vec<(String, u64)>> {
    let mut tokens = Vec::new();
    for partition in 0..cluster.partitions() {
        let lock = exclusive(&name_in(partition, cluster.partitions(), prefix), owner, TTL);
        let grant = until("a lock to be granted", SOON, async || Ok(client.acquire(&lock).await?)).await?;
        tokens.push((lock.resource, grant.fencing_token));
    }
    Ok(tokens)
}
