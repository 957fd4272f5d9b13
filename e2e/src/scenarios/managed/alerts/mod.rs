//! The chart's alerts in a real Prometheus, through the life of one resource of each kind.

mod prometheus;

use std::time::Duration;

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::{Pod, ResourceQuota};
use kube::api::{DeleteParams, ListParams};
use serde_json::json;

use self::prometheus::Prometheus;
use super::all_kinds::{AllKinds, READY_DEADLINE};
use crate::scenarios::backup::{Bucket, short};
use crate::stage::Stage;
use crate::wait::until;

const KINDS: usize = 4;
const SOON: Duration = Duration::from_mins(3);
/// For the series and the alerts of a deleted resource.
const GONE: Duration = Duration::from_secs(30);
/// These alerts depend on the disk of this machine, which all volumes share.
const OF_THE_DISK: &str = "Quartet(SlowDisk|.*VolumeF.*|StorageInodesFilling|StorageOutOfSpace)";

pub(super) async fn run(stage: Stage) -> Result<()> {
    let prometheus = Prometheus::start(&stage).await?;
    tokio::select! {
        result = Box::pin(life(&stage, &prometheus)) => result,
        result = prometheus.follow_pods() => result,
    }
}

async fn life(stage: &Stage, prometheus: &Prometheus) -> Result<()> {
    let namespace = &stage.namespace;
    let all = AllKinds::apply(stage, &json!({})).await?;
    let is_silent = async |operation: &str| -> Result<()> {
        all.ready().await?;
        let scraped = format!(r#"min by (resource) (up{{namespace="{namespace}"}}) == 1"#);
        prometheus.wait_for_series(&scraped, KINDS, SOON).await?;

        let own = format!(r#"namespace=~"{namespace}.*",alertname!~"{OF_THE_DISK}""#);
        let fired =
            prometheus.series(&format!(r#"max_over_time(ALERTS{{alertstate="firing",{own}}}[1h])"#)).await?;
        ensure!(fired.is_empty(), "alerts have fired during {operation}: {}", fired.join(", "));
        println!("    no alert during {operation}");
        Ok(())
    };

    Box::pin(back_up_and_restore(stage)).await?;
    is_silent("the creation, a backup and a restore").await?;
    all.change(&json!({"podTemplate": {"metadata": {"annotations": {"example.com/update": "1"}}}})).await?;
    is_silent("a rolling update").await?;

    all.change(&json!({"hibernated": true})).await?;
    let own = format!(r#"resource_namespace="{namespace}""#);
    let hibernated = format!(r#"quartet_condition{{{own},condition="Ready",reason="Hibernated"}}"#);
    prometheus.wait_for_series(&hibernated, KINDS, READY_DEADLINE).await?;
    all.change(&json!({"hibernated": false})).await?;
    is_silent("a hibernation").await?;

    lose_all_pods(stage).await?;
    let critical = r#"alertname="QuartetUnavailable",alertstate="firing",severity="critical""#;
    prometheus
        .wait_for_series(&format!(r#"ALERTS{{namespace="{namespace}",{critical}}}"#), KINDS, SOON)
        .await?;

    all.sync.delete(SOON).await?;
    all.storage.delete(SOON).await?;
    all.galera.delete(SOON).await?;
    all.sharded.delete(SOON).await?;
    let left = format!(
        r#"count by (__name__, resource) ({{{own}}}) or ALERTS{{namespace="{namespace}",alertname!~"{OF_THE_DISK}"}}"#
    );
    prometheus.wait_for_series(&left, 0, GONE).await?;

    // A rule that fails is silent, too.
    prometheus.wait_for_series("sum(prometheus_rule_evaluation_failures_total) == 0", 1, GONE).await
}

/// The resource that is backed up and restored runs in the namespace of the bucket.
async fn back_up_and_restore(stage: &Stage) -> Result<()> {
    let (bucket, server) = Bucket::beside(stage, false).await?;
    bucket.publish(&server.stage).await?;
    let cluster = short::create(&server.stage, &bucket.s3()).await?;
    short::back_up_and_restore(&cluster, &bucket.s3()).await?;
    server.stage.clear().await
}

/// A quota keeps them from coming back.
async fn lose_all_pods(stage: &Stage) -> Result<()> {
    let quota = json!({
        "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "no-pods"}, "spec": {"hard": {"pods": "0"}},
    });
    stage.apply(&quota.to_string()).await?;
    until("the quota to apply", SOON, async || {
        let status = stage.api::<ResourceQuota>().get("no-pods").await?.status;
        ensure!(status.is_some_and(|status| status.hard.is_some()), "it has no status");
        Ok(())
    })
    .await?;

    let at_once = DeleteParams::default().grace_period(1);
    stage.api::<Pod>().delete_collection(&at_once, &ListParams::default()).await?;
    Ok(())
}
