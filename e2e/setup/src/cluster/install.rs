//! Installs the operator with its chart, and creates the samples.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures::future::try_join_all;
use kube::Client;
use serde_json::json;

use super::images::{self, Images};
use super::{CONTEXT, OPERATOR_NAMESPACE};
use crate::command::Command;
use crate::machine::tools;
use crate::objects;
use crate::paths::Paths;
use crate::progress::Progress;

const RELEASE: &str = "quartet";
const INSTALL_DEADLINE: Duration = Duration::from_mins(6);
/// For all samples at once. The slowest is a database that is copied member by member.
const SAMPLE_DEADLINE: Duration = Duration::from_mins(10);

/// Installs or upgrades the chart and waits for the operator's pods.
pub async fn operator(paths: &Paths, progress: &Progress, client: &Client, images: &Images) -> Result<()> {
    progress
        .step("operator", async {
            objects::ensure_namespace(client, OPERATOR_NAMESPACE, json!({})).await?;
            helm(paths, &paths.checkout().join("charts/quartet"), images, &[]).await?;
            // Renews kubectl's list of kinds. With an older one, `kubectl get quartet` finds no such category.
            let kinds =
                Command::new(tools::path(paths, "kubectl")).args(["--context", CONTEXT, "api-resources"]);
            kinds.text().await.context("list the cluster's kinds")?;
            Ok(((), format!("release {RELEASE} in {OPERATOR_NAMESPACE}")))
        })
        .await
}

/// Installs or upgrades the release with Helm 3 or 4. `more`: further arguments.
pub async fn helm(paths: &Paths, chart: &Path, images: &Images, more: &[&str]) -> Result<()> {
    remove_pending_revisions(paths).await?;

    let own = images.of_chart().into_iter().flat_map(|(name, image)| {
        let set = |field: &str, value: &str| format!("image.{name}.{field}={value}");
        [
            "--set-string".into(),
            set("repository", image.repository),
            "--set-string".into(),
            set("tag", &image.tag),
        ]
    });
    // See `Server::provide`. Earlier charts lack these values.
    let newer = format!("--set-string=image.postgres17.tag={0},image.postgres18.tag={0}", images::RELEASE);
    let version = Command::new(tools::path(paths, "helm")).args(["version", "--short"]).text().await?;
    Command::new(tools::path(paths, "helm"))
        .args(["upgrade", "--install", RELEASE])
        .arg(chart)
        .args(["--kube-context", CONTEXT, "-n", OPERATOR_NAMESPACE])
        .args(own)
        .args((chart == paths.checkout().join("charts/quartet")).then_some(newer))
        .args(more)
        .args(["--set-string", "image.pullPolicy=IfNotPresent"])
        .args(["--set", "console.write=true"])
        // If the CRDs were applied with kubectl, it owns their fields. Helm 3 ignores owners and lacks the option.
        .args((!version.starts_with("v3.")).then_some("--force-conflicts"))
        .args(["--wait", "--timeout", "5m"])
        .deadline(INSTALL_DEADLINE)
        .logged(&paths.logs().join("helm.log"))
        .await?;
    Ok(())
}

/// An interrupted helm leaves its revision pending, and helm then refuses every upgrade. The run holds the lock, so no
/// other helm is at work. The objects stay, and the next revision adopts them.
async fn remove_pending_revisions(paths: &Paths) -> Result<()> {
    let pending =
        format!("owner=helm,name={RELEASE},status in (pending-install,pending-upgrade,pending-rollback)");
    Command::new(tools::path(paths, "kubectl"))
        .args(["--context", CONTEXT, "-n", OPERATOR_NAMESPACE, "delete", "secrets", "--selector", &pending])
        .text()
        .await
        .context("remove the revisions of an interrupted helm")?;
    Ok(())
}

/// Applies examples/samples/*.yaml in `default` and waits until each is Ready.
pub async fn samples(paths: &Paths, progress: &Progress, client: &Client) -> Result<()> {
    progress
        .step("samples", async {
            let started = Instant::now();
            let samples = objects::read_folder(&paths.checkout().join("examples/samples"))?;
            let samples = objects::apply(client, "default", &samples).await?;
            let ready = try_join_all(samples.iter().map(async |sample| {
                objects::wait_ready(client, sample, SAMPLE_DEADLINE).await?;
                let name = objects::title(sample);
                progress.took(started, &format!("{name} Ready"));
                anyhow::Ok(name)
            }));
            Ok(((), format!("{} Ready in default", ready.await?.join(", "))))
        })
        .await
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_kind_has_one_sample() {
        let read = |folder: &str| {
            let text = objects::read_folder(&Paths::find().unwrap().checkout().join(folder));
            objects::documents(&text.unwrap()).unwrap()
        };
        let samples = read("examples/samples");
        let kinds: BTreeSet<_> =
            samples.iter().filter_map(|sample| Some(sample.types.as_ref()?.kind.clone())).collect();
        let ours: BTreeSet<_> = read("crds")
            .iter()
            .map(|crd| crd.data["spec"]["names"]["kind"].as_str().unwrap().to_owned())
            .collect();
        assert_eq!(kinds, ours);
        assert_eq!(samples.len(), ours.len());
    }
}
