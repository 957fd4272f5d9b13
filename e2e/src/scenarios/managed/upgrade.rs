//! `helm upgrade` from an earlier commit: CRDs, operator, and then every pod of every kind. The backups of that commit are restored.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kube::ResourceExt;
use serde_json::json;

use super::all_kinds::{AllKinds, Data};
use crate::cluster::images::Images;
use crate::cluster::install;
use crate::earlier::{self, Earlier};
use crate::paths::Paths;
use crate::progress::Progress;
use crate::scenarios::backup::Bucket;
use crate::scenarios::backup::across_versions::DatabaseBackups;
use crate::stage::Stage;
use crate::wait::until;

const ROLLOUT_DEADLINE: Duration = Duration::from_mins(15);

pub(super) async fn under_load(stage: Stage) -> Result<()> {
    let paths = Paths::find()?;
    let images = stage.images.as_ref().context("needs the images of a kind cluster")?;
    let from = earlier::release();
    let earlier = Earlier::build(&paths, &from).await?;
    let [operator, node] = earlier.images(&paths).await?;
    // The images of the databases contain nothing of Quartet.
    let old_images = Images { operator, node, ..images.clone() };
    let install_current =
        async || install::operator(&paths, &Progress::default(), &stage.client, images).await;
    // The earlier operator does not watch its namespace.
    let (bucket, server) = Bucket::beside(&stage, false).await?;

    let filled = async {
        install_earlier(&paths, &stage, &earlier, &old_images).await?;
        let backups = DatabaseBackups::take(&stage, &bucket).await?;
        let all = AllKinds::apply(&stage, &json!({})).await?;
        let data = Data::fill(&all).await?;
        all_pods_run(&stage, &old_images.node.to_string()).await?;
        anyhow::Ok((all, data, backups))
    };
    let upgraded = async {
        let (all, mut data, backups) =
            Box::pin(filled).await.with_context(|| format!("with commit {from}"))?;
        let upgrade = async {
            let started = Instant::now();
            install_current().await?;
            let image = images.node.to_string();
            until("all pods to be upgraded", ROLLOUT_DEADLINE, async || all_pods_run(&stage, &image).await)
                .await?;
            all.ready().await?;
            println!("    upgraded and Ready after {:.0?}", started.elapsed());
            Ok(())
        };
        data.write_during(upgrade).await?;
        data.check().await?;
        // Routers report rows on wrong shards in the status.
        all.ready().await?;

        backups.restore(&stage, &bucket).await?;
        server.stage.clear().await
    };

    let upgraded = Box::pin(upgraded).await;
    if upgraded.is_err() {
        // Later scenarios need it.
        install_current().await.context("install the current operator again")?;
    }
    upgraded
}

/// It watches only the scenario's namespace, so that it does not downgrade other resources.
async fn install_earlier(paths: &Paths, stage: &Stage, earlier: &Earlier, images: &Images) -> Result<()> {
    let namespace = format!("watchNamespace={}", stage.namespace);
    install::helm(paths, &earlier.chart(), images, &["--set-string", &namespace]).await
}

/// Every pod has this image of `quartet-node`, as its container or to install the program.
async fn all_pods_run(stage: &Stage, image: &str) -> Result<()> {
    for pod in stage.pods("").await? {
        let spec = pod.spec.as_ref().context("a pod has no spec")?;
        let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        let has_it = containers.any(|container| container.image.as_deref() == Some(image));
        ensure!(has_it, "{} does not have the image {image}", pod.name_any());
    }
    Ok(())
}
