//! A Prometheus on this machine, with the chart's rules and the labels that the chart's monitors give.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use reqwest::Url;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::cluster::OPERATOR_NAMESPACE;
use crate::faults::operator;
use crate::forward::Forward;
use crate::machine::packages;
use crate::paths::Paths;
use crate::scenarios::monitoring::PORTS;
use crate::stage::Stage;
use crate::wait::until;

/// The wait of each rule is divided by this.
const SPEEDUP: i64 = 4;
/// Of scrapes, evaluations and the search for pods.
const INTERVAL: Duration = Duration::from_secs(4);
const START_DEADLINE: Duration = Duration::from_mins(1);
const OPERATOR_PORT: u16 = 8080;
const TARGETS_FILE: &str = "pods.json";

/// Stops when dropped.
pub(super) struct Prometheus {
    stage: Stage,
    address: SocketAddr,
    _process: Child,
    /// The operator's NetworkPolicy does not allow this machine.
    _operator: Forward,
    folder: TempDir,
}

impl Prometheus {
    pub(super) async fn start(stage: &Stage) -> Result<Self> {
        let paths = Paths::find()?;
        packages::install(&paths, packages::PROMETHEUS).await?;
        let operators = Api::namespaced(stage.client.clone(), OPERATOR_NAMESPACE);
        let forward =
            Forward::open(operators, &operator::leader(&stage.client).await?.pod, OPERATOR_PORT).await?;
        let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;

        let interval = format!("{}s", INTERVAL.as_secs());
        let leader = json!({"targets": [forward.url().replace("http://", "")], "labels": {"namespace": OPERATOR_NAMESPACE}});
        let config = json!({
            "global": {"scrape_interval": interval, "evaluation_interval": interval},
            "rule_files": ["rules.json"],
            "scrape_configs": [
                {"job_name": "prometheus", "static_configs": [{"targets": [address]}]},
                {"job_name": "operator", "static_configs": [leader]},
                {"job_name": "members", "file_sd_configs": [{"files": [TARGETS_FILE], "refresh_interval": interval}]},
            ],
        });
        let folder = tempfile::tempdir()?;
        fs::write(folder.path().join("config.json"), config.to_string())?;
        fs::write(folder.path().join("rules.json"), shortened_rules(&paths)?.to_string())?;

        let process = Command::new("prometheus")
            .current_dir(folder.path())
            .args(["--config.file=config.json", "--storage.tsdb.path=data"])
            .arg(format!("--web.listen-address={address}"))
            .stderr(File::create(paths.output().join("prometheus.log"))?)
            .kill_on_drop(true)
            .spawn()
            .context("start Prometheus")?;
        let started = Self { stage: stage.clone(), address, _process: process, _operator: forward, folder };
        started.wait_for_series("quartet_leader == 1", 1, START_DEADLINE).await?;
        Ok(started)
    }

    /// Tells Prometheus the addresses of the pods of all resources. Ends only with an error.
    pub(super) async fn follow_pods(&self) -> Result<()> {
        let pods = Api::<Pod>::all(self.stage.client.clone());
        let managed = ListParams::default().labels("app.kubernetes.io/managed-by=quartet");
        let draft = self.folder.path().join("draft");
        loop {
            let targets: Value = pods.list(&managed).await?.items.iter().filter_map(target).collect();
            fs::write(&draft, targets.to_string())?;
            fs::rename(&draft, self.folder.path().join(TARGETS_FILE))?;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// The labels of each series in the result.
    pub(super) async fn series(&self, query: &str) -> Result<Vec<String>> {
        let url =
            Url::parse_with_params(&format!("http://{}/api/v1/query", self.address), [("query", query)])?;
        let answer = self.stage.get_json(url.as_str()).await?;
        let result = answer["data"]["result"].as_array().with_context(|| format!("no result in {answer}"))?;
        Ok(result.iter().map(|series| series["metric"].to_string()).collect())
    }

    pub(super) async fn wait_for_series(&self, query: &str, count: usize, deadline: Duration) -> Result<()> {
        until(&format!("{count} series of {query}"), deadline, async || {
            let found = self.series(query).await?;
            ensure!(found.len() == count, "there are [{}]", found.join(", "));
            Ok(())
        })
        .await
    }
}

/// None if the pod has no address yet.
fn target(pod: &Pod) -> Option<Value> {
    let ip = pod.status.as_ref()?.pod_ip.as_ref()?;
    let ports = pod.spec.as_ref()?.containers.iter().flat_map(|container| container.ports.iter().flatten());
    let ports = ports.filter(|port| port.name.as_deref().is_some_and(|name| PORTS.contains(&name)));
    let addresses: Vec<_> = ports.map(|port| format!("{ip}:{}", port.container_port)).collect();

    let resource = pod.labels().get("app.kubernetes.io/instance")?;
    let labels = json!({"namespace": pod.namespace(), "pod": pod.name_any(), "resource": resource});
    Some(json!({"targets": addresses, "labels": labels}))
}

fn shortened_rules(paths: &Paths) -> Result<Value> {
    let text = fs::read_to_string(paths.checkout().join("charts/quartet/files/alerts.yaml"))?;
    let mut alerts: Value = serde_norway::from_str(&text)?;

    let groups = alerts["groups"].as_array_mut().context("the alerts have no groups")?;
    let rules = groups.iter_mut().filter_map(|group| group["rules"].as_array_mut()).flatten();
    for wait in rules.filter_map(|rule| rule.get_mut("for")) {
        let full: SignedDuration = wait.as_str().unwrap_or_default().parse()?;
        *wait = json!(format!("{}s", full.as_secs() / SPEEDUP));
    }
    Ok(alerts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_waits_of_the_charts_rules_are_shortened() {
        let rules = shortened_rules(&Paths::find().unwrap()).unwrap();
        assert_eq!(rules["groups"][0]["rules"][0]["for"], "30s");
    }
}
