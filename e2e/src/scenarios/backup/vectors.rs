//! The transfers, and a sharded table with an index of pgvector.

use anyhow::{Result, ensure};
use quartet_crds::sharded_database::ShardedDatabase;
use serde_json::{Value, json};

use super::Saved;
use super::sharded_database::{Transfers, client};
use crate::sharded_database::Cluster;

/// These statements run as the application's user.
const SCHEMA: [&str; 3] = [
    "CREATE EXTENSION vector",
    "CREATE TABLE items (id bigint PRIMARY KEY, embedding vector(3))",
    "CREATE INDEX ON items USING hnsw (embedding vector_l2_ops)",
];
const BATCH: usize = 200;

#[derive(Default)]
pub(super) struct Vectors {
    transfers: Transfers,
    rows: usize,
}

impl Saved for Vectors {
    type Kind = ShardedDatabase;
    const CREDENTIAL: (&str, &str) = Transfers::CREDENTIAL;
    const TAKERS: &str = Transfers::TAKERS;
    const RESTORER: &str = Transfers::RESTORER;

    fn spec(replicas: u16) -> Value {
        let mut spec = Transfers::spec(replicas);
        if let Some(rules) = spec["sharding"].as_array_mut() {
            rules.push(json!({"table": "items", "column": "id", "hash": {}}));
        }
        spec
    }

    async fn write(&mut self, cluster: &Cluster, mebibytes: usize) -> Result<()> {
        self.add(cluster).await?;
        self.transfers.write(cluster, mebibytes).await
    }

    /// These vectors are only in the WAL.
    async fn write_late(&mut self, cluster: &Cluster) -> Result<Option<String>> {
        self.add(cluster).await?;
        self.transfers.write_late(cluster).await
    }

    async fn check(&self, cluster: &Cluster) -> Result<()> {
        let mut client = client(cluster).await?;
        client.rows("SET enable_seqscan = off").await?;
        for id in (BATCH / 2..self.rows).step_by(BATCH) {
            let nearest = client
                .rows(&format!("SELECT id FROM items ORDER BY embedding <-> '[{id}.2,0,1]' LIMIT 3"))
                .await?;
            ensure!(nearest == [id, id + 1, id - 1].map(|id| id.to_string()), "nearest to {id}: {nearest:?}");
        }
        self.transfers.check(cluster).await
    }
}

impl Vectors {
    async fn add(&mut self, cluster: &Cluster) -> Result<()> {
        let mut client = client(cluster).await?;
        for statement in SCHEMA.iter().filter(|_| self.rows == 0) {
            client.rows(statement).await?;
        }
        let rows: Vec<_> = (self.rows..self.rows + BATCH).map(|id| format!("({id}, '[{id},0,1]')")).collect();
        self.rows += BATCH;
        client.rows(&format!("INSERT INTO items (id, embedding) VALUES {}", rows.join(", "))).await.map(drop)
    }
}
