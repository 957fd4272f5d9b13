//! Diagnostics of a failed scenario: objects, events, logs, and the members' status.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Error, Result};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{ListParams, LogParams};
use kube::{Api, Client, ResourceExt};
use quartet_client::galera::CHECK_PORT;

use crate::cluster::OPERATOR_NAMESPACE;
use crate::kubectl::Kubectl;
use crate::paths::Paths;
use crate::stage::Stage;

const LOG_LINES: i64 = 20_000;
const WHOLE_DEADLINE: Duration = Duration::from_mins(2);
/// Ports and paths of the members' status pages.
const PAGES: [(u16, &str); 3] = [(8100, "status"), (8100, "raft/status"), (CHECK_PORT, "status")];
/// Kinds for `kubectl get`. Without Secrets, because people share these files.
const KINDS: &str = "pods,events,services,configmaps,persistentvolumeclaims,statefulsets,deployments,\
    controllerrevisions,poddisruptionbudgets,networkpolicies,quartet";

/// For each pod: its state, and how its containers ended before.
const PODS: &str = "custom-columns=POD:.metadata.name,HOST:.spec.nodeName,PHASE:.status.phase,\
    READY:.status.containerStatuses[*].ready,WAITS:.status.containerStatuses[*].state.waiting.reason,\
    ENDED:.status.containerStatuses[*].lastState.terminated.reason,\
    CODE:.status.containerStatuses[*].lastState.terminated.exitCode,\
    SAID:.status.containerStatuses[*].lastState.terminated.message";
const WARNINGS: usize = 5;

/// Prints the newest warnings and all relevant pods, for CI systems that keep only the output.
pub async fn print(paths: &Paths, stage: &Stage) -> Result<()> {
    let kubectl = Kubectl::for_stage(paths, stage).await?;
    for namespace in [&stage.namespace, OPERATOR_NAMESPACE, "kube-system"] {
        let pods = kubectl.run().args(["get", "pods", "--namespace", namespace, "--output", PODS]);
        println!("{}", pods.text().await?);
    }
    let warnings = ["get", "events", "--field-selector=type=Warning", "--sort-by=.lastTimestamp"];
    let warnings = kubectl.run().args(warnings).text().await?;
    let newest: Vec<_> = warnings.lines().rev().take(WARNINGS).collect();
    newest.into_iter().rev().for_each(|warning| println!("{warning}"));
    Ok(())
}

/// Writes to target/e2e/failures/<scenario>/ and returns this path. Skips what cannot be read.
pub async fn save(paths: &Paths, stage: &Stage, scenario: &str, error: &Error) -> Result<PathBuf> {
    let dir = paths.failures().join(scenario);
    std::fs::remove_dir_all(&dir).ok();
    std::fs::create_dir_all(&dir).with_context(|| format!("create {}", dir.display()))?;
    std::fs::write(dir.join("error.txt"), format!("{error:#}"))?;
    let all = async {
        if let Ok(kubectl) = Kubectl::for_stage(paths, stage).await {
            objects(&kubectl, &stage.namespace, &dir).await;
            objects(&kubectl, OPERATOR_NAMESPACE, &dir.join("operator")).await;
        }
        statuses(stage, &dir.join("status")).await;
        logs(&stage.client, &stage.namespace, &dir.join("logs")).await;
        logs(&stage.client, OPERATOR_NAMESPACE, &dir.join("operator")).await;
    };
    tokio::time::timeout(WHOLE_DEADLINE, all).await.ok();
    Ok(dir)
}

async fn objects(kubectl: &Kubectl, namespace: &str, dir: &Path) {
    for kind in KINDS.split(',') {
        let get = kubectl.run().args(["get", kind, "--namespace", namespace, "--output", "yaml"]);
        if let Ok(text) = get.text().await
            && !text.contains("\nitems: []\n")
        {
            write(dir, &format!("{kind}.yaml"), &text);
        }
    }
}

async fn logs(client: &Client, namespace: &str, dir: &Path) {
    let pods = Api::<Pod>::namespaced(client.clone(), namespace);
    let Ok(list) = pods.list(&ListParams::default()).await else { return };
    for pod in list.items {
        let name = pod.name_any();
        let Some(spec) = pod.spec else { continue };
        let inits = spec.init_containers.unwrap_or_default();
        for container in inits.iter().chain(&spec.containers) {
            for previous in [false, true] {
                let parameters = LogParams {
                    container: Some(container.name.clone()),
                    previous,
                    tail_lines: Some(LOG_LINES),
                    timestamps: true,
                    ..LogParams::default()
                };
                // A container that never restarted has no previous log.
                let Ok(text) = pods.logs(&name, &parameters).await else { continue };
                let suffix = if previous { ".previous" } else { "" };
                write(dir, &format!("{name}.{}{suffix}.log", container.name), &text);
            }
        }
    }
}

async fn statuses(stage: &Stage, dir: &Path) {
    let Ok(list) = stage.api::<Pod>().list(&ListParams::default()).await else { return };
    for pod in &list.items {
        let name = pod.name_any();
        let resource = pod.labels().get("app.kubernetes.io/instance").unwrap_or(&name);
        let token = stage.credentials(resource).await.unwrap_or_default().token;
        for (port, page) in PAGES.into_iter().filter(|(port, _)| has_port(pod, *port)) {
            let Ok(base) = stage.pod_url(&name, port).await else { continue };
            let text = match stage.get_json_with(&format!("{base}/{page}"), token.as_deref()).await {
                Ok(value) => serde_json::to_string_pretty(&value).unwrap_or_default(),
                Err(error) => format!("{error:#}\n"),
            };
            write(dir, &format!("{name}.{}.json", page.replace('/', "-")), &text);
        }
    }
}

fn has_port(pod: &Pod, number: u16) -> bool {
    let containers = pod.spec.as_ref().map_or_default(|spec| spec.containers.as_slice());
    let mut ports = containers.iter().flat_map(|container| container.ports.iter().flatten());
    ports.any(|port| port.container_port == i32::from(number))
}

fn write(dir: &Path, name: &str, text: &str) {
    let written = std::fs::create_dir_all(dir).and_then(|()| std::fs::write(dir.join(name), text));
    if let Err(error) = written {
        eprintln!("cannot write {name}: {error}");
    }
}
