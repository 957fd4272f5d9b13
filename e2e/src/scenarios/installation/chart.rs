//! Installs the chart without the harness's values.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::rbac::v1::ClusterRole;
use kube::api::ListParams;
use kube::{Api, ResourceExt};

use crate::command::Command;
use crate::kubectl::Kubectl;
use crate::machine::tools;
use crate::paths::Paths;
use crate::stage::Stage;

/// Other object names than those of the shared operator.
const RELEASE: &str = "beside";
const DEADLINE: Duration = Duration::from_mins(3);

/// Watches only the scenario's namespace, so that it does not compete with the shared operator.
pub(super) async fn installs_by_default(stage: Stage) -> Result<()> {
    let paths = Paths::find()?;
    let kubectl = Kubectl::for_stage(&paths, &stage).await?;
    let helm = |arguments: &[&str]| {
        let helm = Command::new(tools::path(&paths, "helm")).args(arguments);
        let wait = ["--namespace", &stage.namespace, "--wait", "--timeout", "150s"];
        helm.args(wait).env("KUBECONFIG", kubectl.config()).deadline(DEADLINE)
    };
    let scope = format!("watchNamespace={}", stage.namespace);
    let install =
        helm(&["install", RELEASE, "--set-string", &scope]).arg(paths.checkout().join("charts/quartet"));
    let installed = install.text().await;
    // Even after a failure, because the chart has cluster-wide objects.
    let removed = helm(&["uninstall", RELEASE]).text().await;
    installed.context("install the chart")?;
    removed.context("uninstall the chart")?;
    let roles = Api::<ClusterRole>::all(stage.client.clone());
    let left =
        roles.list(&ListParams::default().labels(&format!("app.kubernetes.io/instance={RELEASE}"))).await?;
    let left: Vec<_> = left.items.iter().map(ResourceExt::name_any).collect();
    ensure!(left.is_empty(), "uninstalling the release did not delete {left:?}");
    Ok(())
}
