//! One backup and one restore of a small SyncCluster, for a default scenario that has a bucket anyway.

use anyhow::Result;
use serde_json::{Value, json};

use super::sync_cluster::Messages;
use super::{NAME, SOON, Saved, steps, with};
use crate::stage::Stage;
use crate::sync_cluster::{Cluster, small};

/// Does not wait, so that the cluster starts while the scenario does something else.
pub async fn create(stage: &Stage, s3: &Value) -> Result<Cluster> {
    Cluster::apply(stage, NAME, spec("backup", s3)).await
}

/// Writes messages, and finds them in a new resource.
pub async fn back_up_and_restore(cluster: &Cluster, s3: &Value) -> Result<()> {
    let mut saved = Messages::default();
    cluster.ready(SOON).await?;
    saved.write(cluster, 1).await?;
    steps::back_up(cluster).await?;
    saved.write_late(cluster).await?;
    saved.check(&Cluster::create_within(&cluster.stage, "restored", spec("restore", s3), SOON).await?).await
}

fn spec(field: &str, s3: &Value) -> Value {
    with(&small(1), field, json!({"s3": s3}))
}
