//! Rows in two tables.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join_all;
use mysql_async::prelude::Queryable;
use quartet_crds::galera_cluster::GaleraCluster;
use serde_json::{Value, json};

use super::Filled;
use crate::galera_cluster::{Cluster, DATABASE, USER};
use crate::load::bank::Account;
use crate::wait::until;

const MEMBERS: u16 = 3;
const TABLES: [&str; 2] = ["kept", "dropped"];
pub const ROW_BYTES: usize = 64 << 10;
pub const BATCH: usize = 16;
/// About half of the volume.
const DATA_BYTES_MIN: usize = 450 << 20;
/// `ER_OPTION_PREVENTS_STATEMENT`.
const READ_ONLY: u16 = 1290;
/// `ER_DUP_ENTRY`.
const DUPLICATE: u16 = 1062;
const SOON: Duration = Duration::from_mins(2);
/// The highest resident memory of the server.
const PEAK: &str = "grep VmHWM /proc/$(cat /run/mysqld/mysqld.pid)/status";

/// The number of acknowledged rows of each table. Their IDs count from 0.
pub(super) struct Rows(Vec<usize>);

impl Filled for Rows {
    type Kind = GaleraCluster;

    fn spec(class: &str) -> Value {
        json!({
            "storage": {"storageClassName": class},
            "databases": [{"name": DATABASE}],
            "users": [{"name": USER, "database": DATABASE}],
        })
    }

    async fn fill(cluster: &Cluster) -> Result<Self> {
        let account = cluster.account().await?;
        for table in TABLES {
            let create = format!("CREATE TABLE IF NOT EXISTS {table} (id INT PRIMARY KEY, body MEDIUMBLOB)");
            until("a table", SOON, async || Ok(account.connect().await?.query_drop(&create).await?)).await?;
        }
        let rows = Self(try_join_all(TABLES.map(|table| fill(&account, table))).await?);
        let bytes = rows.0.iter().sum::<usize>() * ROW_BYTES;
        let peak = cluster.stage.exec(&cluster.pod(0), &["sh", "-c", PEAK]).await?;
        println!("    {} MiB inserted; {}", bytes >> 20, peak.trim());
        ensure!(bytes >= DATA_BYTES_MIN, "only {} MiB were accepted", bytes >> 20);
        cluster.condition("Degraded", "True", "VolumeNearlyFull", SOON).await?;
        cluster.synced(0..MEMBERS, SOON).await?;
        Ok(rows)
    }

    async fn read(&mut self, cluster: &Cluster) -> Result<()> {
        cluster.synced(0..MEMBERS, SOON).await?;
        let account = cluster.account().await?;
        for (table, rows) in TABLES.iter().zip(&self.0) {
            count(&account, table, *rows).await?;
        }
        ensure!(!insert(&account, TABLES[0], self.0[0]).await?, "a write was accepted after the restart");
        cluster.equal_everywhere(MEMBERS, &TABLES, SOON).await
    }

    async fn delete(&mut self, cluster: &Cluster) -> Result<()> {
        cluster.sql(0, &format!("DROP TABLE {DATABASE}.{}", TABLES[1])).await.map(drop)
    }

    async fn write_again(&mut self, cluster: &Cluster) -> Result<()> {
        let account = cluster.account().await?;
        until("a write", SOON, async || {
            ensure!(insert(&account, TABLES[0], self.0[0]).await?, "the server is read-only");
            Ok(())
        })
        .await?;
        count(&account, TABLES[0], self.0[0] + BATCH).await
    }
}

fn body(id: &str) -> String {
    format!("REPEAT(MD5({id}), {})", ROW_BYTES / 32)
}

async fn fill(account: &Account, table: &str) -> Result<usize> {
    let mut rows = 0;
    while insert(account, table, rows).await? {
        rows += BATCH;
    }
    Ok(rows)
}

/// False if the server is read-only. Each batch has its own connection.
pub async fn insert(account: &Account, table: &str, first: usize) -> Result<bool> {
    let rows: Vec<_> =
        (first..first + BATCH).map(|id| format!("({id}, {})", body(&id.to_string()))).collect();
    let insert = format!("INSERT INTO {table} VALUES {}", rows.join(", "));
    until("an answer to an insert", SOON, async || {
        let mut connection = account.connect().await?;
        let inserted = connection.query_drop(&insert).await;
        connection.disconnect().await.ok();
        match inserted {
            Ok(()) => Ok(true),
            // An earlier attempt was committed.
            Err(mysql_async::Error::Server(error)) if error.code == DUPLICATE => Ok(true),
            Err(mysql_async::Error::Server(error)) if error.code == READ_ONLY => Ok(false),
            Err(error) => bail!(error),
        }
    })
    .await
}

/// Checks that the first `rows` rows are there, unchanged.
pub async fn count(account: &Account, table: &str, rows: usize) -> Result<()> {
    let query = format!("SELECT COUNT(*) FROM {table} WHERE id < {rows} AND body = {}", body("id"));
    until(&format!("all rows of {table}"), SOON, async || {
        let found: usize = account.connect().await?.query_first(&query).await?.context("no answer")?;
        ensure!(found == rows, "{found} of {rows} rows were found");
        Ok(())
    })
    .await
}
