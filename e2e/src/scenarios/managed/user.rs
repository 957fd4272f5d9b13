//! User and group IDs like those that OpenShift assigns.

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::DeleteParams;
use serde_json::json;

use super::all_kinds::{AllKinds, Data, READY_DEADLINE};
use crate::galera_cluster::{Cluster, StateTransfer};
use crate::stage::Stage;

const USER: i64 = 1_000_680_000;

pub(super) async fn unknown(stage: Stage) -> Result<()> {
    let ids = json!({"securityContext": {"runAsUser": USER, "runAsGroup": 0, "fsGroup": USER}});
    let all = AllKinds::apply(&stage, &ids).await?;
    let mut data = Data::fill(&all).await?;
    for pod in stage.pods("").await? {
        let user = pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref()?.run_as_user);
        ensure!(user == Some(USER), "{} runs as {user:?}", pod.name_any());
    }
    for pod in ["shop-0", "store-shard-0-0"] {
        let owner = stage.exec(pod, &["stat", "-c", "%u", "/data/manager"]).await?;
        ensure!(owner.trim() == USER.to_string(), "the files of {pod} belong to {owner}");
    }
    has_transferred(&all.galera).await?;
    let logs = stage.log("store-shard-0-0").await? + &stage.log("store-shard-0-1").await?;
    ensure!(logs.contains("copied the primary"), "no instance of shard 0 has copied the other");

    let primary = all.sharded.status().await?.shards.first().and_then(|shard| shard.primary.clone());
    let restarted = ["demo-0", "files-0", "shop-0", "store-router-0", &primary.context("no primary")?];
    data.write_during(async {
        for name in restarted {
            let pods = stage.api::<Pod>();
            let old = pods.get(name).await?.uid().unwrap_or_default();
            pods.delete(name, &DeleteParams::default()).await?;
            stage.wait_replaced(name, &old, READY_DEADLINE).await?;
            stage.wait_pod(name, None, READY_DEADLINE).await?;
        }
        all.ready().await
    })
    .await?;
    data.check().await?;

    // The other method of transfers, with a group that no image knows either.
    all.galera.delete_with_pods(READY_DEADLINE).await?;
    let spec = json!({
        "sst": "rsync", "tls": {"enabled": false}, "proxy": {"replicas": 1}, "securityContext": {"runAsUser": USER},
    });
    has_transferred(&Cluster::create_within(&stage, "rsync", spec, READY_DEADLINE).await?).await
}

/// One member has created the data, and the other two have received a full copy.
async fn has_transferred(cluster: &Cluster) -> Result<()> {
    let mut copies = 0;
    for member in 0..3 {
        let transfer = cluster.state_transfer(member, Timestamp::UNIX_EPOCH).await;
        copies += usize::from(matches!(transfer, Ok(StateTransfer::Sst)));
    }
    ensure!(copies >= 2, "{copies} members of {} have received a full copy", cluster.name);
    Ok(())
}
