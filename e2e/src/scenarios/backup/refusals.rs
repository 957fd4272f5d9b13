//! Restores that must not begin, or not end.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::steps::{self, BACKUP_DEADLINE};
use super::sync_cluster::Messages;
use super::{Bucket, NAME, SOON, Saved, spec, with};
use crate::stage::Stage;
use crate::subject::is;
use crate::sync_cluster::Cluster;
use crate::wait::throughout;

const FAILED: (&str, &str) = ("Ready", "RestoreFailed");
/// Several attempts of the member.
const WATCHED: Duration = Duration::from_secs(10);

pub(super) async fn run(stage: Stage) -> Result<()> {
    let (bucket, server) = Bucket::beside(&stage, false).await?;
    bucket.publish(&stage).await?;
    let (spec, s3, mut saved) = (spec::<Messages>(1, 1), json!({"s3": bucket.s3()}), Messages::default());
    let (backed_up, restored) = (with(&spec, "backup", s3.clone()), with(&spec, "restore", s3));
    let other = Cluster::apply(&stage, "other", backed_up.clone()).await?;
    let cluster = Cluster::create_within(&stage, NAME, backed_up, SOON).await?;
    saved.write(&cluster, 1).await?;
    let backup = steps::back_up(&cluster).await?.name;
    let of_other = steps::backed_up(&other, None, BACKUP_DEADLINE).await?.name;
    let claims = cluster.claims().await?;
    tokio::try_join!(other.delete_with_pods(SOON), cluster.delete_with_pods(SOON))?;

    let cluster = Cluster::apply(&stage, NAME, restored.clone()).await?;
    steps::refused(&cluster, ("Accepted", "SpecInvalid"), &["spec.restore", "PersistentVolumeClaims"])
        .await?;
    ensure!(cluster.pods().await?.is_empty(), "a pod was created for the old volumes");
    ensure!(cluster.claims().await? == claims, "the old volumes were replaced");
    steps::lose(&cluster).await?;

    bucket.publish(&stage).await?;
    let cluster = Cluster::apply(&stage, NAME, restored).await?;
    steps::refused(&cluster, FAILED, &["several clusters", &backup, &of_other]).await?;

    let pieces =
        bucket.objects(&backup).await?.into_iter().filter(|(key, _)| !key.ends_with("/manifest.json"));
    let (key, _) = pieces.max_by_key(|(_, bytes)| *bytes).context("the backup has no objects")?;
    let whole = bucket.get(&key).await?;
    let mut damaged = whole.clone();
    *damaged.get_mut(whole.len() / 2).context("the largest object is empty")? ^= 1;
    bucket.put(&key, damaged).await?;
    cluster.change(json!({"restore": {"backup": backup}})).await?;
    steps::refused(&cluster, FAILED, &[&key, "damaged"]).await?;
    serves_nothing(&cluster).await?;

    bucket.put(&key, whole).await?;
    cluster.ready(BACKUP_DEADLINE).await.context("after the object was repaired")?;
    saved.check(&cluster).await?;
    tokio::try_join!(stage.clear(), server.stage.clear()).map(drop)
}

async fn serves_nothing(cluster: &Cluster) -> Result<()> {
    let url = format!("{}/readyz", cluster.member_endpoint(0).await?.url);
    throughout("the failed restore", WATCHED, async || {
        ensure!(is(&cluster.status().await?, "Ready", "True", "AllMembersReady").is_err(), "it is Ready");
        ensure!(cluster.stage.responds(&url, WATCHED).await.is_err(), "the member is ready for clients");
        Ok(())
    })
    .await
}
