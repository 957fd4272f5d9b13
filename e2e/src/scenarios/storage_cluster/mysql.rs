//! `metadata.mysql` with a GaleraCluster.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use quartet_client::storage::StorageClient;
use serde_json::json;

use super::uploads::{DEADLINE, all_files};
use crate::galera_cluster;
use crate::scenarios::monitoring::{MYSQL_LAG, samples};
use crate::stage::Stage;
use crate::storage_cluster::{Cluster, Uploaded};
use crate::wait::until;

pub(super) async fn copied(stage: Stage) -> Result<()> {
    let mysql = json!({"galeraClusterRef": {"name": "shop"}, "database": "names"});
    // Ready although the GaleraCluster does not exist yet.
    let cluster = Cluster::create(&stage, "files", json!({"metadata": {"mysql": mysql}})).await?;
    cluster.condition_message("MetadataCopied", "False", "SecretNotFound", &["shop"], DEADLINE).await?;
    let client = cluster.client().await?;
    let first = Uploaded::upload(&client, "before", 1000).await?;

    let galera =
        galera_cluster::Cluster::create(&stage, "shop", json!({"replicas": 1, "proxy": {"replicas": 1}}))
            .await?;
    is_current(&cluster, &client, &galera).await?;
    let exported = samples(&stage.api(), &cluster.labels()).await?;
    ensure!(exported.contains(MYSQL_LAG), "no pod exports {MYSQL_LAG}");

    galera.change(json!({"hibernated": true})).await?;
    galera.condition("Ready", "False", "Hibernated", DEADLINE).await?;
    for number in 0..20 {
        Uploaded::upload(&client, &format!("meanwhile-{number}"), 1000)
            .await
            .context("while MySQL is away")?;
    }
    ensure!(client.delete(first.stored.file_key).await?, "the first file is gone");
    cluster.condition_message("MetadataCopied", "False", "MysqlBehind", &["MySQL"], DEADLINE).await?;
    cluster.ready(DEADLINE).await.context("while MySQL is away")?;

    galera.change(json!({"hibernated": false})).await?;
    galera.ready(DEADLINE).await?;
    is_current(&cluster, &client, &galera).await.context("after MySQL has returned")
}

async fn is_current(
    cluster: &Cluster,
    client: &StorageClient,
    galera: &galera_cluster::Cluster,
) -> Result<()> {
    cluster.condition("MetadataCopied", "True", "MysqlCurrent", DEADLINE).await?;
    until("the tables to match the files", DEADLINE, async || {
        let keys: BTreeSet<_> =
            all_files(client).await?.iter().map(|file| file.file_key.to_string()).collect();
        let rows = BTreeSet::from_iter(galera.sql(0, "SELECT file_key FROM names.files").await?);
        ensure!(rows == keys, "the table has {rows:?}, the cluster {keys:?}");
        let count = "SELECT COUNT(*) FROM names.nodes UNION ALL SELECT COUNT(*) FROM names.file_locations";
        let counts = galera.sql(0, count).await?;
        ensure!(
            counts == [3, 3 * keys.len()].map(|count| count.to_string()),
            "nodes and locations: {counts:?}"
        );
        Ok(())
    })
    .await
}
