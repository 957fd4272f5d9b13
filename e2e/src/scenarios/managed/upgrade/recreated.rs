//! Manifests of the earlier commit are applied after the upgrade, to retained volumes or to restore its backups. The
//! resources have all their data, and the defaults of this commit.

use anyhow::{Result, ensure};
use serde_json::json;

use super::Upgrade;
use crate::scenarios::backup::Bucket;
use crate::scenarios::backup::across_versions::Backups;
use crate::scenarios::managed::all_kinds::{AllKinds, Data, READY_DEADLINE};
use crate::stage::Stage;
use crate::subject::{Kind, Subject};
use crate::sync_cluster;

pub(crate) async fn on_volumes(stage: Stage) -> Result<()> {
    Upgrade::during(&stage, async |upgrade| {
        let old = AllKinds::apply(&stage, &json!({})).await?;
        let mut data = Box::pin(Data::fill(&old)).await?;
        old.delete_with_pods().await?;

        upgrade.install_current().await?;
        let mut new = AllKinds::apply(&stage, &json!({})).await?;
        if new.sync.partitions() != old.sync.partitions() {
            new.sync = name_partitions(&new.sync, old.sync.partitions()).await?;
        }
        new.ready().await?;

        new.sync.refuses(None).await?;
        new.storage.refuses(None).await?;
        has_tls(&new.sync).await?;
        has_tls(&new.storage).await?;
        has_tls(&new.galera).await?;
        has_tls(&new.sharded).await?;

        data.all = new;
        data.write_during(async { Ok(()) }).await?;
        Box::pin(data.check()).await
    })
    .await
}

pub(crate) async fn from_backups(stage: Stage) -> Result<()> {
    // The earlier operator does not watch its namespace.
    let (bucket, server) = Bucket::beside(&stage, false).await?;
    Upgrade::during(&stage, async |upgrade| {
        let backups = Backups::take(&stage, &bucket).await?;
        upgrade.install_current().await?;
        backups.restore(&stage, &bucket).await
    })
    .await?;
    server.stage.clear().await
}

/// Follows the advice for a manifest that relied on an earlier default.
async fn name_partitions(refused: &sync_cluster::Cluster, partitions: u16) -> Result<sync_cluster::Cluster> {
    let advice = format!("create it with spec.partitions: {partitions}");
    refused.condition_message("Ready", "False", "ForeignMember", &[&advice], READY_DEADLINE).await?;
    refused.delete_with_pods(READY_DEADLINE).await?;
    sync_cluster::Cluster::apply(&refused.stage, &refused.name, json!({"partitions": partitions})).await
}

async fn has_tls<K: Kind>(cluster: &Subject<K>) -> Result<()> {
    let tls = &json!(cluster.status().await?)["tls"];
    ensure!(tls["mode"] == "enabled", "{} has the TLS status {tls}", cluster.title());
    Ok(())
}
