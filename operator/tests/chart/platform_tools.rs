//! What Argo CD, Flux, OpenShift and several releases need from the chart.

use std::{fs, process::Command};

use serde_json::{Value, json};

use crate::helm::{render, try_render};

const POD_MONITOR: &str = "metrics.podMonitor.enabled=true";

#[test]
fn kept_crds_are_never_pruned() {
    let kept = render(&[]);
    let crds = kept.of_kind("CustomResourceDefinition");
    assert_eq!(crds.len(), quartet_crds::all().len());
    for crd in crds {
        let annotations = &crd["metadata"]["annotations"];
        assert_eq!(annotations["argocd.argoproj.io/sync-options"], "Prune=false,Delete=false");
        assert_eq!(annotations["kustomize.toolkit.fluxcd.io/prune"], "disabled");
    }

    let removable = render(&["crds.keep=false"]);
    let crds = removable.of_kind("CustomResourceDefinition");
    assert_eq!(crds.len(), quartet_crds::all().len());
    for crd in crds {
        assert_eq!(crd["metadata"]["annotations"], Value::Null);
    }
}

/// The API server would add the default, and Argo CD would report that as a difference.
#[test]
fn every_relabeling_names_its_action() {
    let monitor: Value = render(&[POD_MONITOR]).only("PodMonitor");
    let endpoints = monitor["spec"]["podMetricsEndpoints"].as_array().unwrap();
    let relabelings = endpoints.iter().flat_map(|endpoint| endpoint["relabelings"].as_array().unwrap());
    let has_action: Vec<_> = relabelings.map(|relabeling| relabeling["action"].is_string()).collect();
    assert!(!has_action.is_empty() && !has_action.contains(&false), "{monitor}");
}

/// Otherwise a Prometheus that follows `namespaceSelector` would scrape pods twice.
#[test]
fn listed_namespaces_get_pod_monitors_that_select_only_their_own_pods() {
    let monitors = |set: &str| -> Value {
        let chart = render(&[POD_MONITOR, set]);
        let scope =
            |monitor: &Value| json!([monitor["metadata"]["namespace"], monitor["spec"]["namespaceSelector"]]);
        chart.of_kind("PodMonitor").into_iter().map(scope).collect()
    };
    assert_eq!(
        monitors(r#"metrics.podMonitor.namespaces=["shop", "2027"]"#),
        json!([["shop", {"matchNames": ["shop"]}], ["2027", {"matchNames": ["2027"]}]])
    );
    assert_eq!(monitors(r#"watchNamespace="shop""#), json!([["quartet-system", {"matchNames": ["shop"]}]]));
    // The values of an earlier release, as with `--reuse-values`.
    assert_eq!(monitors("metrics.podMonitor.namespaces=null"), json!([["quartet-system", {"any": true}]]));

    for wrong in [r#"["shop", "shop"]"#, r#"["Not A Namespace"]"#, r#""shop""#] {
        assert!(try_render(&[&format!("metrics.podMonitor.namespaces={wrong}")]).is_err(), "{wrong}");
    }
}

#[test]
fn the_operator_of_another_release_does_not_hide_an_inactive_one() {
    let chart = render(&["metrics.alerts.enabled=true", "metrics.serviceMonitor.enabled=true"]);
    let rules: Value = chart.only("PrometheusRule");
    let service: Value = chart.only("Service");
    let service = service["metadata"]["name"].as_str().unwrap();

    // The Prometheus operator gives these labels to the series of a ServiceMonitor.
    let case = |namespace: &str, active_service: &str, firing: usize| {
        let leader = format!(r#"quartet_leader{{namespace="{namespace}", service="{active_service}"}}"#);
        let alerts =
            r#"count(ALERTS{alertname="QuartetOperatorInactive", alertstate="firing"}) or vector(0)"#;
        json!({
            "name": leader, "interval": "1m", "input_series": [{"series": leader, "values": "1x5"}],
            "promql_expr_test": [{"expr": alerts, "eval_time": "5m", "exp_samples": [{"labels": "{}", "value": firing}]}],
        })
    };
    let cases = [
        case("quartet-system", service, 0),
        case("quartet-system", "other-operator-metrics", 1),
        case("other", service, 1),
    ];

    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("rules.json"), rules["spec"].to_string()).unwrap();
    let tests = folder.path().join("tests.json");
    fs::write(&tests, json!({"rule_files": ["rules.json"], "tests": cases}).to_string()).unwrap();
    let output = Command::new("promtool").args(["test", "rules"]).arg(tests).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}");
}

/// The labels of another scrape configuration are unknown.
#[test]
fn without_the_service_monitor_any_active_operator_counts() {
    let rules: Value = render(&["metrics.alerts.enabled=true"]).only("PrometheusRule");
    assert!(rules.to_string().contains("absent(quartet_leader == 1)"));
}
