//! One table that fills shard 0.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quartet_crds::conditions::{self, Type};
use quartet_crds::sharded_database::ShardedDatabase;
use serde_json::{Value, json};
use tokio_postgres::error::SqlState;

use super::Filled;
use crate::sharded_database::{Client, Cluster};
use crate::wait::until;

const ROW_BYTES: u64 = 1000;
const BATCH: u64 = 5000;
/// What the sizing table promises.
const DATA_BYTES_MIN: u64 = 1000 << 20;
const SOON: Duration = Duration::from_mins(3);

/// The number of confirmed batches.
pub(super) struct Rows(u64);

impl Filled for Rows {
    type Kind = ShardedDatabase;
    const MEBIBYTES: u32 = 2048;
    const VOLUMES_PER_HOST: u32 = 3;

    /// The limit is the default request, so that an instance that needs more is killed.
    fn spec(class: &str) -> Value {
        json!({
            "storage": {"size": "2Gi", "storageClassName": class}, "resources": {"limits": {"memory": "512Mi"}},
            "databases": [{"name": "app", "initSql": "CREATE TABLE data (id bigint PRIMARY KEY, value text)"}],
            "users": [{"name": "app", "database": "app"}],
        })
    }

    async fn fill(cluster: &Cluster) -> Result<Self> {
        let shared = cluster.stage.exec("full-shard-0-0", &["df", "--output=size", "-m", "/dev/shm"]).await?;
        ensure!(
            shared.split_whitespace().last() == Some("256"),
            "/dev/shm is not half of the memory: {shared}"
        );
        let (mut client, mut batches) = (client(cluster).await?, 0);
        let mut refused = Instant::now();
        // A checkpoint after the first refusal can make room for some more.
        loop {
            if insert(&mut client, batches).await? {
                (batches, refused) = (batches + 1, Instant::now());
                continue;
            }
            let conditions = cluster.status().await?.conditions;
            let degraded = conditions::find(&conditions, Type::Degraded);
            if degraded.is_some_and(|degraded| degraded.reason == "VolumeNearlyFull") {
                break;
            }
            ensure!(refused.elapsed() < SOON, "the full volume is not reported: {degraded:?}");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        let bytes = batches * BATCH * ROW_BYTES;
        println!("    {} MiB inserted", bytes >> 20);
        ensure!(bytes >= DATA_BYTES_MIN, "only {} MiB were accepted", bytes >> 20);
        Ok(Self(batches))
    }

    async fn read(&mut self, cluster: &Cluster) -> Result<()> {
        let count = "SELECT count(*), sum(length(value)) FROM data";
        let found = client(cluster).await?.rows(count).await?;
        let rows = self.0 * BATCH;
        ensure!(found == [format!("{rows}|{}", rows * ROW_BYTES)], "{rows} rows were confirmed: {found:?}");
        Ok(())
    }

    /// The oldest rows, which leaves the files as large as they are.
    async fn delete(&mut self, cluster: &Cluster) -> Result<()> {
        let mut client = client(cluster).await?;
        let delete = format!("DELETE FROM data WHERE id < {}", self.0 / 2 * BATCH);
        client.rows(&delete).await?;
        client.rows("VACUUM data").await.map(drop)
    }

    async fn write_again(&mut self, cluster: &Cluster) -> Result<()> {
        let mut client = client(cluster).await?;
        for batch in self.0..self.0 + 20 {
            until("rows to be accepted", SOON, async || {
                ensure!(insert(&mut client, batch).await?, "the shard is still full");
                Ok(())
            })
            .await?;
        }
        let found = client.rows(&format!("SELECT count(*) FROM data WHERE id >= {}", self.0 * BATCH)).await?;
        ensure!(found == [(20 * BATCH).to_string()], "{found:?}");
        Ok(())
    }
}

/// Waits until the table can be read.
async fn client(cluster: &Cluster) -> Result<Client> {
    until("the table to be read", SOON, async || {
        let mut client = cluster.client("full").await?;
        client.rows("SELECT id FROM data LIMIT 1").await?;
        Ok(client.waiting(SOON))
    })
    .await
}

/// False if the batch was refused for lack of room.
async fn insert(client: &mut Client, batch: u64) -> Result<bool> {
    let (first, last) = (batch * BATCH, (batch + 1) * BATCH - 1);
    let insert = format!(
        "INSERT INTO data SELECT id, repeat('x', {ROW_BYTES}) FROM generate_series({first}, {last}) AS id"
    );
    match client.rows(&insert).await {
        Ok(_) => Ok(true),
        Err(error)
            if error.downcast_ref().and_then(tokio_postgres::Error::code) == Some(&SqlState::DISK_FULL) =>
        {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}
