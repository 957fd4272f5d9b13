//! Under load, the CRDs and the operator are upgraded, and then every pod of every kind. Afterwards the open resources
//! are closed in the way that the upgrade notes describe.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::try_join;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::DeleteParams;
use serde_json::json;

use super::Upgrade;
use crate::cluster::images::Images;
use crate::endpoint::HttpKind;
use crate::scenarios::installation::admission::contains_all;
use crate::scenarios::managed::all_kinds::{AllKinds, Data, READY_DEADLINE};
use crate::stage::Stage;
use crate::subject::{Kind, Subject};
use crate::wait::until;

const ROLLOUT_DEADLINE: Duration = Duration::from_mins(15);
const SOON: Duration = Duration::from_mins(3);
const REQUEST_DEADLINE: Duration = Duration::from_secs(10);
const MEMBERS: u16 = 3;

pub(crate) async fn run(stage: Stage) -> Result<()> {
    Upgrade::during(&stage, async |upgrade| {
        let all = AllKinds::apply(&stage, &json!({})).await?;
        let mut data = Data::fill(&all).await?;
        all_pods_run(&stage, &upgrade.old_images).await?;

        // These clients have no token, because its Secret does not exist when they start.
        let open = async {
            roll_out(upgrade, &all).await?;
            try_join!(stays_open(&all.sync), stays_open(&all.storage)).map(drop)
        };
        data.write_during(Box::pin(open)).await?;
        all.galera.check_routing().await?;

        // These clients read the Secret.
        let closed = async { try_join!(close(&all.sync), close(&all.storage)).map(drop) };
        data.write_during(Box::pin(closed)).await?;

        data.check().await?;
        // Routers report rows on wrong shards in the status.
        all.ready().await
    })
    .await
}

async fn roll_out(upgrade: &Upgrade<'_>, all: &AllKinds) -> Result<()> {
    let started = Instant::now();
    upgrade.install_current().await?;
    until("all pods to be upgraded", ROLLOUT_DEADLINE, async || {
        all_pods_run(upgrade.stage, upgrade.new_images).await
    })
    .await?;
    all.ready().await?;
    println!("    upgraded and Ready after {:.0?}", started.elapsed());

    has_its_stored_fields(&all.sync).await?;
    has_its_stored_fields(&all.storage).await?;
    has_its_stored_fields(&all.galera).await?;
    has_its_stored_fields(&all.sharded).await
}

/// Every pod has this image of `quartet-node`, as its container or to install the program.
async fn all_pods_run(stage: &Stage, images: &Images) -> Result<()> {
    let image = images.node.to_string();
    for pod in stage.pods("").await? {
        let spec = pod.spec.as_ref().context("a pod has no spec")?;
        let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        let has_it = containers.any(|container| container.image.as_ref() == Some(&image));
        ensure!(has_it, "{} does not have the image {image}", pod.name_any());
    }
    Ok(())
}

/// Only fields that are new may get a default.
async fn has_its_stored_fields<K: Kind>(cluster: &Subject<K>) -> Result<()> {
    let live = cluster.stage.resources(&K::title()).get(&cluster.name).await?;
    ensure!(live.metadata.generation == Some(1), "the spec of {} was written", cluster.title());
    contains_all(&live.data["spec"], &cluster.spec, "spec").with_context(|| cluster.title())
}

/// It says that it is open, and stays so when its admin token is rotated. Remove after 0.8.
async fn stays_open<K: HttpKind>(cluster: &Subject<K>) -> Result<()> {
    let token_secret = format!("{}-token-app", cluster.name);
    cluster.condition_message("Degraded", "True", "Unauthenticated", &[&token_secret], SOON).await?;
    let token = cluster.secret_value(&token_secret, "token").await?;

    let old = cluster.admin_token().await?;
    cluster
        .stage
        .api::<Secret>()
        .delete(&format!("{}-admin", cluster.name), &DeleteParams::default())
        .await?;
    until("all members to accept a new admin token", SOON, async || {
        let new = cluster.admin_token().await?;
        ensure!(new != old, "the Secret has the old one");
        for member in 0..MEMBERS {
            cluster.admin_client(member, &new, REQUEST_DEADLINE).await?.security().await?;
        }
        Ok(())
    })
    .await?;

    cluster.ready(READY_DEADLINE).await?;
    cluster.condition("Degraded", "True", "Unauthenticated", SOON).await?;
    cluster.admits(None).await?;
    cluster.admits(Some(&token)).await
}

/// Remove after 0.8.
async fn close<K: HttpKind>(cluster: &Subject<K>) -> Result<()> {
    cluster.change(json!({"auth": {"tokens": [{"name": "app"}]}})).await?;
    cluster.ready(READY_DEADLINE).await?;
    cluster.refuses(None).await?;
    cluster.condition("Degraded", "False", "Healthy", SOON).await.map(drop)
}
