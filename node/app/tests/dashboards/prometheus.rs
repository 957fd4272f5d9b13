//! A Prometheus that scrapes local members, and gives them the labels of the chart's PodMonitor.

use std::collections::BTreeMap;
use std::process::Command;

use jiff::Timestamp;
use quartet_test_support::{Process, free_port, loopback, until_true};
use serde::Deserialize;
use serde_json::{Value, json};
use tempfile::TempDir;

pub(super) const NAMESPACE: &str = "shop";
pub(super) const RESOURCE: &str = "demo";
/// The pod of two other resources. One has the same name, and one has the same namespace.
pub(super) const STRANGER: &str = "stranger-0";

pub(super) struct Prometheus {
    url: String,
    http: reqwest::Client,
    targets: usize,
    _process: Process,
    _folder: TempDir,
}

pub(super) struct Sample {
    pub(super) labels: BTreeMap<String, String>,
    pub(super) value: f64,
}

#[derive(Deserialize)]
struct WireSample {
    metric: BTreeMap<String, String>,
    /// The time, and the value as text.
    value: (f64, String),
}

impl Prometheus {
    /// `pods`: the name and the address of each. The first also plays the [`STRANGER`].
    pub(super) async fn start(pods: &[(String, String)]) -> Self {
        let target = |namespace: &str, resource: &str, pod: &str, address: &str| {
            let labels =
                json!({"namespace": namespace, "resource": resource, "pod": pod, "container": "member"});
            json!({"targets": [address], "labels": labels})
        };
        let mut targets: Vec<_> =
            pods.iter().map(|(pod, address)| target(NAMESPACE, RESOURCE, pod, address)).collect();
        targets.push(target("other", RESOURCE, STRANGER, &pods[0].1));
        targets.push(target(NAMESPACE, "other", STRANGER, &pods[0].1));

        let folder = tempfile::tempdir().unwrap();
        let job = json!({"job_name": "members", "scrape_interval": "1s", "static_configs": targets});
        std::fs::write(folder.path().join("config.json"), json!({"scrape_configs": [job]}).to_string())
            .unwrap();

        let address = loopback(free_port());
        let mut command = Command::new("prometheus");
        command.current_dir(&folder).args(["--config.file=config.json", "--storage.tsdb.path=data"]);
        command.arg(format!("--web.listen-address={address}"));
        let mut process = Process::logged(command, folder.path().join("log"));
        process.start();

        let http = quartet_client::http().build().unwrap();
        let url = format!("http://{address}");
        until_true("Prometheus is ready", async || {
            let answer = http.get(format!("{url}/-/ready")).send().await;
            answer.is_ok_and(|answer| answer.status().is_success())
        })
        .await;
        Self { url, http, targets: targets.len(), _process: process, _folder: folder }
    }

    /// Waits until every pod has answered a scrape that began after this time.
    pub(super) async fn scraped_after(&self, time: Timestamp) {
        let query = format!("up == 1 and timestamp(up) * 1000 > {}", time.as_millisecond());
        let all_have = async || self.query(&query, Timestamp::now()).await.len() == self.targets;
        until_true("Prometheus has scraped all pods", all_have).await;
    }

    pub(super) async fn query(&self, query: &str, time: Timestamp) -> Vec<Sample> {
        let request = self.http.get(format!("{}/api/v1/query", self.url));
        let answer = request.query(&[("query", query), ("time", &time.to_string())]).send().await.unwrap();
        let answer: Value = answer.json().await.unwrap();
        assert_eq!(answer["status"], "success", "{query}: {answer}");

        let samples = Vec::<WireSample>::deserialize(&answer["data"]["result"]).unwrap();
        let parse = |wire: WireSample| Sample { labels: wire.metric, value: wire.value.1.parse().unwrap() };
        samples.into_iter().map(parse).collect()
    }
}
