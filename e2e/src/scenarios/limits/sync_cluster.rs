//! A backlog in eight queues, beside locks.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use quartet_client::queue::{Consume, NewMessage, Publish, Settle};
use quartet_client::{ClientError, SyncClient};
use quartet_crds::sync_cluster::SyncCluster;
use serde_json::{Value, json};

use super::Filled;
use crate::sync_cluster::{Cluster, exclusive, name_in};
use crate::wait::until;

pub const QUEUES: usize = 8;
pub const MESSAGE_BYTES: usize = 16 << 10;
pub const BATCH: usize = 32;
/// The default of `queue.maxBytes`, less what locks and the overhead of messages take.
const BACKLOG_BYTES_MIN: usize = 240 << 20;
/// Two segments of the log, and the file system's own data.
const DRAINED_MEBIBYTES_MAX: u64 = 48;
const SOON: Duration = Duration::from_mins(1);

/// The numbers of the acknowledged messages of each queue.
pub(super) struct Backlog(Vec<BTreeSet<usize>>);

impl Filled for Backlog {
    type Kind = SyncCluster;

    /// The limit is the default request, so that a member that needs more is killed.
    fn spec(class: &str) -> Value {
        json!({"storage": {"storageClassName": class}, "resources": {"limits": {"memory": "1Gi"}}})
    }

    async fn fill(cluster: &Cluster) -> Result<Self> {
        let client = cluster.client().await?;
        let backlog = Self(try_join_all((0..QUEUES).map(|queue| fill(&client, queue))).await?);
        let bytes = backlog.0.iter().map(BTreeSet::len).sum::<usize>() * MESSAGE_BYTES;
        println!("    {} MiB published; resident: {:?}", bytes >> 20, cluster.resident_bytes().await?);
        ensure!(bytes >= BACKLOG_BYTES_MIN, "only {} MiB were accepted", bytes >> 20);
        locks_work(cluster, &client, "before").await?;
        Ok(backlog)
    }

    async fn read(&mut self, cluster: &Cluster) -> Result<()> {
        let client = cluster.client().await?;
        for (queue, published) in self.0.iter().enumerate() {
            let status =
                until("a queue's status", SOON, async || Ok(client.queue(&name(queue)).await?)).await?;
            ensure!(status.ready == published.len() as u64, "{} published: {status:?}", published.len());
        }
        println!("    resident: {:?}", cluster.resident_bytes().await?);
        locks_work(cluster, &client, "after").await
    }

    async fn delete(&mut self, cluster: &Cluster) -> Result<()> {
        let client = cluster.client().await?;
        let consumed = try_join_all((0..QUEUES).map(|queue| drain(&client, queue, MESSAGE_BYTES))).await?;
        ensure!(consumed == self.0, "the consumed messages differ from the published ones");
        for ordinal in 0..3 {
            let volume = cluster.volume(ordinal).await?;
            until(&format!("member {ordinal} to free its disk space"), SOON, async || {
                let used = volume.used_mebibytes().await?;
                ensure!(used <= DRAINED_MEBIBYTES_MAX, "{used} MiB are used");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    async fn write_again(&mut self, cluster: &Cluster) -> Result<()> {
        let client = cluster.client().await?;
        for queue in 0..QUEUES {
            ensure!(publish(&client, queue, 0).await?, "queue {queue} is still full");
            ensure!(
                drain(&client, queue, MESSAGE_BYTES).await? == (0..BATCH).collect(),
                "queue {queue} has other messages"
            );
        }
        Ok(())
    }
}

pub fn name(queue: usize) -> String {
    format!("backlog-{queue}")
}

pub fn body(number: usize, bytes: usize) -> String {
    format!("{number:08}").repeat(bytes / 8)
}

async fn fill(client: &SyncClient, queue: usize) -> Result<BTreeSet<usize>> {
    let mut count = 0;
    while publish(client, queue, count).await? {
        count += BATCH;
    }
    Ok((0..count).collect())
}

/// False if the batch was refused for lack of room.
pub async fn publish(client: &SyncClient, queue: usize, first: usize) -> Result<bool> {
    let messages =
        (first..first + BATCH).map(|number| NewMessage::text(body(number, MESSAGE_BYTES))).collect();
    let (client, batch) = (client.keyed(uuid::Uuid::new_v4()), Publish::batch(name(queue), messages));
    until("an answer to a publish", SOON, async || match client.publish(&batch).await {
        Ok(_) => Ok(true),
        Err(ClientError::Refused { status: 429, .. }) => Ok(false),
        Err(error) => Err(error.into()),
    })
    .await
}

/// Returns the numbers of the messages, after checking their bodies.
pub async fn drain(client: &SyncClient, queue: usize, message_bytes: usize) -> Result<BTreeSet<usize>> {
    let consume =
        Consume { queue: name(queue), max: Some(100), wait_ms: None, visibility_timeout_ms: Some(600_000) };
    let mut numbers = BTreeSet::new();
    loop {
        let keyed = client.keyed(uuid::Uuid::new_v4());
        let messages = until("messages", SOON, async || Ok(keyed.consume(&consume).await?.messages)).await?;
        if messages.is_empty() {
            return Ok(numbers);
        }
        for text in messages.iter().map(|message| message.body.as_deref().unwrap_or_default()) {
            let number = text.get(..8).context("a body is too short")?.parse()?;
            ensure!(text == body(number, message_bytes), "message {number} has changed");
            ensure!(numbers.insert(number), "message {number} was delivered twice");
        }
        let (keyed, settle) = (client.keyed(uuid::Uuid::new_v4()), Settle::all(name(queue), &messages));
        until("an acknowledgment", SOON, async || Ok(keyed.ack(&settle).await?)).await?;
    }
}

async fn locks_work(cluster: &Cluster, client: &SyncClient, prefix: &str) -> Result<()> {
    for partition in 0..cluster.partitions() {
        let lock = exclusive(&name_in(partition, cluster.partitions(), prefix), "owner", SOON);
        until("a new lock", SOON, async || Ok(client.acquire(&lock).await?)).await?;
    }
    Ok(())
}
