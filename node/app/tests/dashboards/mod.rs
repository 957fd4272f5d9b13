//! The dashboards' own queries, evaluated by a real Prometheus that scrapes members under a known load.
//!
//! The tests of the two databases are beside their other tests. Panels on the metrics of the operator and of the kubelet
//! are tested with the chart.

mod prometheus;
mod storage;
mod sync;

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use quartet_test_support::{Cluster, WAIT_TIMEOUT, within};
use reqwest::RequestBuilder;
use serde_json::Value;

use prometheus::{NAMESPACE, Prometheus, RESOURCE, STRANGER};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../charts/quartet/files/dashboards");
/// `rate()` extrapolates to the ends of its window. That adds less with every scrape, so a test waits until it is below this.
const EXTRAPOLATION_MAX: f64 = 1.2;
const IDLE_WINDOW: Duration = Duration::from_secs(5);

/// The values of a panel, by the names in its legend.
type Shown = BTreeMap<String, f64>;

pub(crate) struct Dashboard {
    panels: Vec<Value>,
    prometheus: Prometheus,
    /// Rates are taken over all the time since then, so that they do not depend on the speed of the load.
    load_began: Timestamp,
}

impl Dashboard {
    /// `pods`: the name and the address of each.
    pub(crate) async fn open(kind: &str, pods: &[(String, String)]) -> Self {
        let text = std::fs::read_to_string(format!("{FOLDER}/{kind}.json")).unwrap();
        let dashboard: Value = serde_json::from_str(&text).unwrap();
        let panels = dashboard["panels"].as_array().unwrap().iter().filter(|panel| panel["type"] != "row");

        let prometheus = Prometheus::start(pods).await;
        Self { panels: panels.cloned().collect(), prometheus, load_began: Timestamp::now() }
    }

    async fn of_cluster(kind: &str, cluster: &Cluster) -> Self {
        let names = (0..cluster.count()).map(|ordinal| format!("{RESOURCE}-{ordinal}"));
        Self::open(kind, &names.zip(cluster.addresses()).collect::<Vec<_>>()).await
    }

    /// The histogram of an operation appears with its first request, and `rate()` misses what its first scrape shows. A
    /// quick load can end between two scrapes, so send one of its requests before this call too.
    pub(crate) async fn begin_load(&mut self) {
        self.load_began = Timestamp::now();
        self.prometheus.scraped_after(self.load_began).await;
    }

    /// Waits until a rate of the last seconds is 0, and not just missing.
    pub(crate) async fn shows_no_load(&self, title: &str, legend: &str) {
        let is_zero = |shown: &Shown, _: f64| shown.get(legend).is_some_and(|rate| *rate <= 0.0);
        self.wait_until(title, &format!("{legend} = 0"), Some(IDLE_WINDOW), is_zero).await;
    }

    /// Waits until the panel has these values, within 2 %, and no others.
    pub(crate) async fn shows(&self, title: &str, expected: &[(&str, f64)]) {
        let agrees = |shown: &Shown, _: f64| {
            let has = |(legend, value): &(&str, f64)| {
                shown.get(*legend).is_some_and(|found| (found - value).abs() <= value * 0.02)
            };
            shown.len() == expected.len() && expected.iter().all(has)
        };
        self.wait_until(title, &format!("{expected:?}"), None, agrees).await;
    }

    /// Waits until rates amount to so many events since the load began.
    pub(crate) async fn counts(&self, title: &str, expected: &[(&str, u32)]) {
        let agrees = |shown: &Shown, seconds: f64| {
            expected.iter().all(|(legend, events)| {
                let events = f64::from(*events);
                let allowed = events * 0.999..=events * EXTRAPOLATION_MAX;
                shown.get(*legend).is_some_and(|rate| allowed.contains(&(rate * seconds)))
            })
        };
        self.wait_until(title, &format!("the events {expected:?}"), None, agrees).await;
    }

    /// Waits until every panel has a value, unless its title is in `empty`, and none has a value that cannot be true.
    pub(crate) async fn is_plausible(&self, empty: &[&str]) {
        const NEED_THE_OPERATOR: [&str; 3] =
            ["Ready", "Age of the last backup", "Conditions that need attention"];

        for panel in &self.panels {
            let title = panel["title"].as_str().unwrap();
            if NEED_THE_OPERATOR.contains(&title) || empty.contains(&title) {
                self.shows(title, &[]).await;
                continue;
            }

            let is_share = panel["fieldConfig"]["defaults"]["unit"] == "percentunit";
            // A percentile of no requests is NaN, which Grafana leaves out.
            let is_possible = |value: &f64| value.is_nan() || (*value >= 0.0 && (!is_share || *value <= 1.0));
            let holds = |shown: &Shown, _: f64| {
                shown.values().all(is_possible) && shown.values().any(|value| value.is_finite())
            };
            self.wait_until(title, "a possible value", None, holds).await;
        }
    }

    /// `window`: that of rates, or None for the time of the load. `holds` also gets its seconds.
    async fn wait_until(
        &self,
        title: &str,
        expected: &str,
        window: Option<Duration>,
        holds: impl Fn(&Shown, f64) -> bool,
    ) {
        let look = async || {
            let now = Timestamp::now();
            let window = window.unwrap_or_else(|| now.duration_since(self.load_began).unsigned_abs());
            (self.evaluate(title, now, window).await, window.as_secs_f64())
        };

        let agrees = async || {
            let (shown, seconds) = look().await;
            holds(&shown, seconds).then_some(())
        };
        if within(2 * WAIT_TIMEOUT, agrees).await.is_none() {
            let (shown, seconds) = look().await;
            panic!("{title}: expected {expected}, but it shows {shown:?} over {seconds} s");
        }
    }

    /// Does what Grafana does with a panel's queries and legends.
    async fn evaluate(&self, title: &str, now: Timestamp, window: Duration) -> Shown {
        let panel = self.panels.iter().find(|panel| panel["title"] == title);
        let panel = panel.unwrap_or_else(|| panic!("no panel is called {title}"));

        let mut shown = Shown::new();
        for target in panel["targets"].as_array().unwrap() {
            let query = target["expr"].as_str().unwrap().replace("$namespace", NAMESPACE);
            let query = query.replace("$resource", RESOURCE);
            let query = query.replace("$__rate_interval", &format!("{}ms", window.as_millis()));

            for sample in self.prometheus.query(&query, now).await {
                let legend = legend(target["legendFormat"].as_str().unwrap(), &sample.labels);
                assert!(!legend.contains(STRANGER), "{title} shows another resource");
                assert!(!shown.contains_key(&legend), "{title} has two lines called {legend:?}");
                shown.insert(legend, sample.value);
            }
        }
        shown
    }
}

/// Replaces each `{{label}}`. A missing label is empty.
fn legend(format: &str, labels: &BTreeMap<String, String>) -> String {
    let fill = |part: &str| match part.split_once("}}") {
        Some((label, rest)) => labels.get(label).cloned().unwrap_or_default() + rest,
        None => part.to_owned(),
    };
    format.split("{{").map(fill).collect::<String>().trim().to_owned()
}

/// Kills two of three members, and then sends three requests that must fail. `errors`: those until now.
async fn lose_the_quorum(cluster: &mut Cluster, dashboard: &Dashboard, request: RequestBuilder, errors: u32) {
    dashboard.counts("Errors", &[("errors", errors)]).await;
    dashboard.shows("Members up", &[("up", 3.0)]).await;

    cluster.kill(1);
    cluster.kill(2);
    let answers = futures::future::join_all((0..3).map(|_| request.try_clone().unwrap().send())).await;
    for answer in answers {
        let status = answer.unwrap().status();
        assert!(status.is_server_error(), "{status}");
    }

    dashboard.counts("Errors", &[("errors", errors + 3)]).await;
    dashboard.shows("Members up", &[("up", 1.0), ("down", 2.0)]).await;
}
