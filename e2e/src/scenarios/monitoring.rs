//! Checks that running pods export all metrics in the alerts and dashboards. Called by one scenario of each kind.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use serde_json::Value;

use crate::cluster::OPERATOR_NAMESPACE;
use crate::forward::Forward;
use crate::paths::Paths;
use crate::stage::Stage;
use crate::wait::until;

const SOON: Duration = Duration::from_mins(2);
/// Names of the ports with `/metrics`.
pub(super) const PORTS: [&str; 2] = ["http", "checks"];
/// Operators of PromQL.
const WORDS: [&str; 4] = ["and", "or", "unless", "bool"];
/// The group of alerts for several kinds, and a kind that exports its metrics. Its scenario must use TLS.
const SHARED: (&str, &str) = ("quartet-members", "storagecluster");

/// Exported only with `metadata.mysql`. The scenario `files-mysql` checks it.
pub(super) const MYSQL_LAG: &str = "storage_mysql_lag_seconds";
/// These come from Prometheus or the kubelet, or need a queue, a backup or a standby. The dashboards' own tests check them.
const NOT_ALWAYS_EXPORTED: [&str; 8] = [
    "up",
    "container_cpu_usage_seconds_total",
    "container_memory_working_set_bytes",
    "queue_messages",
    "queue_oldest_message_age_seconds",
    "queue_dead_letters",
    "quartet_last_backup_timestamp_seconds",
    "quartet_standby_replayed_timestamp_seconds",
];

/// Checks the metrics in the alerts and the dashboard of a kind. `kind` is the value of the pods' label.
pub(super) async fn exported(stage: &Stage, kind: &str) -> Result<()> {
    check(stage.api(), &format!("app.kubernetes.io/name={kind}"), kind).await
}

pub(super) async fn exported_by_operator(stage: &Stage) -> Result<()> {
    let pods = Api::namespaced(stage.client.clone(), OPERATOR_NAMESPACE);
    check(pods, "app.kubernetes.io/name=quartet-operator", "operator").await
}

async fn check(pods: Api<Pod>, labels: &str, kind: &str) -> Result<()> {
    let named = named(&Paths::find()?, kind)?;
    until(&format!("every metric of the {kind} dashboard and alerts"), SOON, async || {
        let exported = samples(&pods, labels).await?;
        let is_required =
            |name: &&String| *name != MYSQL_LAG && !NOT_ALWAYS_EXPORTED.contains(&name.as_str());
        let missing: Vec<_> = named.difference(&exported).filter(is_required).collect();
        ensure!(missing.is_empty(), "no pod exports {missing:?}");
        Ok(())
    })
    .await
}

fn named(paths: &Paths, kind: &str) -> Result<BTreeSet<String>> {
    let files = paths.checkout().join("charts/quartet/files");
    let alerts: Value = serde_norway::from_str(&std::fs::read_to_string(files.join("alerts.yaml"))?)?;
    let groups = alerts["groups"].as_array().into_iter().flatten();
    let ours = |group: &&Value| {
        group["name"] == format!("quartet-{kind}") || (group["name"] == SHARED.0 && kind == SHARED.1)
    };
    let dashboard = std::fs::read_to_string(files.join(format!("dashboards/{kind}.json")))?;
    let dashboard: Value = serde_json::from_str(&dashboard)?;
    let mut queries = Vec::new();
    for document in groups.filter(ours).chain([&dashboard]) {
        collect_queries(document, &mut queries);
    }
    // The alerts of a kind also ask the operator whether an outage is planned.
    let is_own = |metric: &String| kind == "operator" || !metric.starts_with("quartet_");
    Ok(queries.into_iter().flat_map(metrics).filter(is_own).collect())
}

fn collect_queries<'a>(value: &'a Value, queries: &mut Vec<&'a str>) {
    match value {
        Value::Object(fields) => {
            queries.extend(fields.get("expr").and_then(Value::as_str));
            fields.values().for_each(|value| collect_queries(value, queries));
        }
        Value::Array(items) => items.iter().for_each(|value| collect_queries(value, queries)),
        _ => {}
    }
}

/// The metrics in a PromQL query: all words except functions, labels and operators.
fn metrics(query: &str) -> BTreeSet<String> {
    // Every second part is a string.
    let mut query: String = query.split('"').step_by(2).collect();
    for (open, close) in [("{", "}"), ("[", "]"), (" by (", ")"), (" on (", ")")] {
        while let Some(from) = query.find(open) {
            let to = query[from..].find(close).map_or(query.len(), |length| from + length + close.len());
            query.replace_range(from..to, "");
        }
    }
    // A word before a parenthesis is a function.
    let query = query.replace(" (", "(").replace('(', "( ");
    let words = query.split(|letter: char| !letter.is_ascii_alphanumeric() && !"_(".contains(letter));
    let is_metric = |word: &&str| {
        word.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
            && !word.ends_with('(')
            && !WORDS.contains(word)
    };
    words.filter(is_metric).map(str::to_owned).collect()
}

pub(super) async fn samples(pods: &Api<Pod>, labels: &str) -> Result<BTreeSet<String>> {
    let http = quartet_client::http().timeout(Duration::from_secs(20)).build()?;
    let mut names = BTreeSet::new();
    for pod in pods.list(&ListParams::default().labels(labels)).await?.items {
        let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
        let ports = containers.flat_map(|container| container.ports.iter().flatten());
        for port in ports.filter(|port| port.name.as_deref().is_some_and(|name| PORTS.contains(&name))) {
            // Through the API server, because NetworkPolicies allow only Prometheus.
            let forward =
                Forward::open(pods.clone(), &pod.name_any(), u16::try_from(port.container_port)?).await?;
            let answer = http.get(format!("{}/metrics", forward.url())).send().await?.error_for_status()?;
            let text = answer.text().await?;
            let samples = text.lines().filter(|line| !line.starts_with('#'));
            names.extend(samples.filter_map(|line| line.split(['{', ' ']).next()).map(str::to_owned));
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metrics_of_a_query_are_found() {
        for (query, expected) in [
            ("absent(quartet_leader == 1)", vec!["quartet_leader"]),
            (
                r#"sum by (kind) (rate(a_total{outcome!~"Done|Refused"}[15m])) > 0.5 * sum(b)"#,
                vec!["a_total", "b"],
            ),
            ("count by (x) (raft_role) unless count by (x) (raft_role == bool 2)", vec!["raft_role"]),
            (r#"a unless on (x, y) label_replace(b, "x", "$1", "z", "(.+)")"#, vec!["a", "b"]),
            ("a > on (x) group_left () 60 + 1.25 * b", vec!["a", "b"]),
            ("rate(a_ns_total[$__rate_interval]) / 1e9", vec!["a_ns_total"]),
        ] {
            assert_eq!(metrics(query).into_iter().collect::<Vec<_>>(), expected, "{query}");
        }
    }

    #[test]
    fn each_kind_has_a_dashboard_and_alerts() {
        let paths = Paths::find().unwrap();
        for (kind, expected) in [
            ("synccluster", ["lock_held", "fsync_seconds_bucket", "queue_redeliver_total"]),
            ("storagecluster", ["storage_files", "storage_queue_failed", "storage_damaged_copies_total"]),
            (
                "galeracluster",
                ["galera_local_state", "galera_member_primary", "galera_proxy_settings_refused"],
            ),
            ("shardeddatabase", ["postgres_primary", "database_shard_has_primary", "raft_role"]),
            ("operator", ["quartet_leader", "quartet_reconcile_total", "quartet_actions_total"]),
        ] {
            let named = named(&paths, kind).unwrap();
            assert!(expected.iter().all(|metric| named.contains(*metric)), "{kind}: {named:?}");
        }
    }
}
