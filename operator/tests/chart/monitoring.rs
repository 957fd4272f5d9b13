//! Alerts and dashboards are optional. Every alert is documented, and the operator's fire for the right states.

use std::{fs, path::Path, process::Command};

use serde_json::Value;

use crate::helm::{chart, render};

#[test]
fn monitoring_is_created_only_if_enabled() {
    let kinds = ["PodMonitor", "PrometheusRule", "ConfigMap"];
    assert!(kinds.iter().all(|kind| render(&[]).of_kind(kind).is_empty()));
    let all = ["podMonitor", "alerts", "dashboards"].map(|part| format!("metrics.{part}.enabled=true"));
    let chart = render(&all.each_ref().map(String::as_str));
    assert_eq!(kinds.map(|kind| chart.of_kind(kind).len()), [1, 1, 5]);
    for dashboard in chart.of_kind("ConfigMap") {
        assert_eq!(dashboard["metadata"]["labels"]["grafana_dashboard"], "1");
        for (name, text) in dashboard["data"].as_object().unwrap() {
            let dashboard: Value = serde_json::from_str(text.as_str().unwrap()).unwrap();
            assert_eq!(name, &format!("{}.json", dashboard["uid"].as_str().unwrap()));
        }
    }
}

/// The files have the metrics of faults, and of long operations that are healthy or stuck.
#[test]
fn alerts_fire_only_for_faults_and_for_operations_that_are_stuck() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/chart/alerts");
    let files: Vec<_> = fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()).collect();

    let output = Command::new("promtool").args(["test", "rules"]).args(files).output();
    let output =
        output.unwrap_or_else(|error| panic!("promtool cannot be run ({error}): install Prometheus"));
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}");
}

/// A namespaced AlertmanagerConfig matches only alerts with this label.
#[test]
fn no_alert_drops_the_namespace() {
    let chart = render(&["metrics.alerts.enabled=true"]);
    let groups = chart.of_kind("PrometheusRule")[0]["spec"]["groups"].as_array().unwrap();
    for rule in groups.iter().flat_map(|group| group["rules"].as_array().unwrap()) {
        let query = rule["expr"].as_str().unwrap();
        let keeps_it = !query.contains("absent(")
            && query.split(" by (").skip(1).all(|labels| labels.starts_with("namespace"));
        assert!(keeps_it || rule["labels"]["namespace"].is_string(), "{rule}");
    }
}

#[test]
fn every_alert_has_a_runbook() {
    let set = ["metrics.alerts.enabled=true", r#"metrics.alerts.runbooks="https://docs.example/alerts""#];
    let chart_with_alerts = render(&set);
    let rules = chart_with_alerts.of_kind("PrometheusRule")[0]["spec"]["groups"].as_array().unwrap();
    let page = fs::read_to_string(chart().join("../../docs/alerts.md")).unwrap();
    let sections: Vec<_> = page.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    let rules = rules.iter().flat_map(|group| group["rules"].as_array().unwrap());
    let alerts: Vec<_> = rules.map(|rule| rule["alert"].as_str().unwrap()).collect();
    assert_eq!(alerts, sections);
    let first = &chart_with_alerts.of_kind("PrometheusRule")[0]["spec"]["groups"][0]["rules"][0];
    let link = format!("https://docs.example/alerts#{}", sections[0].to_lowercase());
    assert_eq!(first["annotations"]["runbook_url"], link);
}
