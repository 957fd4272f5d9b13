//! For scenarios that treat all kinds alike: the spec, a write, and the check that no write is lost.

use std::time::Duration;

use anyhow::{Context, Result};
use mysql_async::prelude::Queryable;
use quartet_client::queue::Publish;
use quartet_crds::galera_cluster::GaleraCluster;
use quartet_crds::sharded_database::ShardedDatabase;
use quartet_crds::storage_cluster::StorageCluster;
use quartet_crds::sync_cluster::SyncCluster;
use serde_json::{Value, json};

use super::all_kinds::{QUEUE, consume_all, has_all};
use super::writes::Writes;
use crate::endpoint::Endpoint;
use crate::faults::target::Target;
use crate::load::bank::Account;
use crate::storage_cluster::Uploaded;
use crate::subject::{Kind, Subject};
use crate::wait::until;
use crate::{galera_cluster, sharded_database, storage_cluster, sync_cluster};

const DEADLINE: Duration = Duration::from_mins(6);
const TABLE: &str = "CREATE TABLE numbers (number BIGINT PRIMARY KEY)";

pub(super) trait Client: Sized {
    type Kind: Kind;
    /// What an acknowledgment says.
    type Answer;
    /// The number of the resource's StatefulSets and Deployments.
    const WORKLOADS: usize = 1;

    fn spec() -> Value;

    async fn new(cluster: &Subject<Self::Kind>) -> Result<Self>;

    /// Opens a new connection, and does not use the API server.
    async fn write(&self, number: i64) -> Result<Self::Answer>;

    async fn check(&self, cluster: &Subject<Self::Kind>, writes: &Writes<Self::Answer>) -> Result<()>;

    /// The member to restart.
    async fn member(cluster: &Subject<Self::Kind>) -> Result<Target> {
        cluster.target(0).await
    }
}

pub(super) struct Messages(Endpoint);

impl Client for Messages {
    type Kind = SyncCluster;
    type Answer = ();

    fn spec() -> Value {
        json!({"replicas": 3})
    }

    async fn new(cluster: &sync_cluster::Cluster) -> Result<Self> {
        cluster.endpoint().await.map(Self)
    }

    async fn write(&self, number: i64) -> Result<()> {
        let message =
            Publish { queue: QUEUE.to_owned(), body: Some(number.to_string()), ..Publish::default() };
        self.0.sync_client()?.publish(&message).await?;
        Ok(())
    }

    async fn check(&self, cluster: &sync_cluster::Cluster, writes: &Writes<()>) -> Result<()> {
        has_all("the queue", writes, &consume_all(cluster).await?)
    }
}

pub(super) struct Files(Endpoint);

impl Client for Files {
    type Kind = StorageCluster;
    type Answer = Uploaded;

    fn spec() -> Value {
        json!({"replicas": 3})
    }

    async fn new(cluster: &storage_cluster::Cluster) -> Result<Self> {
        cluster.endpoint().await.map(Self)
    }

    async fn write(&self, number: i64) -> Result<Uploaded> {
        Uploaded::upload(&self.0.storage_client()?, &format!("file-{number}"), 1000).await
    }

    async fn check(&self, cluster: &storage_cluster::Cluster, writes: &Writes<Uploaded>) -> Result<()> {
        let client = cluster.client().await?;
        for file in writes.acknowledged.values() {
            file.reads_back(&client).await?;
        }
        Ok(())
    }
}

pub(super) struct GaleraRows(Account);

impl Client for GaleraRows {
    type Kind = GaleraCluster;
    type Answer = ();
    const WORKLOADS: usize = 2;

    fn spec() -> Value {
        let mut spec = galera_cluster::Cluster::spec(3);
        spec["databases"][0]["initSql"] = json!(TABLE);
        spec
    }

    async fn new(cluster: &galera_cluster::Cluster) -> Result<Self> {
        cluster.account().await.map(Self)
    }

    async fn write(&self, number: i64) -> Result<()> {
        let mut connection = self.0.connect().await?;
        connection.query_drop(format!("INSERT INTO numbers VALUES ({number})")).await?;
        // The row is acknowledged in any case.
        let _ = connection.disconnect().await;
        Ok(())
    }

    async fn check(&self, cluster: &galera_cluster::Cluster, writes: &Writes<()>) -> Result<()> {
        cluster.equal_everywhere(3, &["numbers"], DEADLINE).await?;
        let mut connection = until("a connection", DEADLINE, async || Ok(self.0.connect().await?)).await?;
        let rows: Vec<i64> = connection.query("SELECT number FROM numbers").await?;
        has_all("the table", writes, &rows.into_iter().collect())
    }

    /// The only member that has clients.
    async fn member(cluster: &galera_cluster::Cluster) -> Result<Target> {
        let writer = cluster.status().await?.primary.context("the status has no writer")?;
        cluster.stage.target(&writer).await
    }
}

/// Each write needs both shards.
pub(super) struct ShardedRows(sharded_database::Client);

impl Client for ShardedRows {
    type Kind = ShardedDatabase;
    type Answer = ();
    const WORKLOADS: usize = 3;

    fn spec() -> Value {
        let ranges = json!([{"shard": 0, "to": 0}, {"shard": 1, "from": 0}]);
        json!({
            "shards": 2, "replicasPerShard": 1, "storage": {"size": "1Gi"},
            "databases": [{"name": "app", "initSql": TABLE}],
            "sharding": [{"table": "numbers", "column": "number", "range": ranges}],
            "users": [{"name": "app", "database": "app"}],
        })
    }

    async fn new(cluster: &sharded_database::Cluster) -> Result<Self> {
        cluster.client(&cluster.name).await.map(Self)
    }

    async fn write(&self, number: i64) -> Result<()> {
        self.0
            .another()
            .rows(&format!("INSERT INTO numbers (number) VALUES (-{number}), ({number})"))
            .await
            .map(drop)
    }

    async fn check(&self, _: &sharded_database::Cluster, writes: &Writes<()>) -> Result<()> {
        let rows = self.0.another().rows("SELECT number FROM numbers").await?;
        let numbers: Vec<i64> = rows.iter().map(|row| row.parse()).collect::<Result<_, _>>()?;
        has_all("shard 0", writes, &numbers.iter().map(|number| -number).collect())?;
        has_all("shard 1", writes, &numbers.into_iter().collect())
    }

    async fn member(cluster: &sharded_database::Cluster) -> Result<Target> {
        cluster.primary(0).await
    }
}
