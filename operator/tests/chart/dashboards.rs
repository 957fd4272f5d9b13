//! The structure of the dashboards, and their panels on series that only a cluster has.
//!
//! The other panels are compared with a known load in `node/app/tests/dashboards`.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::helm::chart;

const KINDS: [&str; 4] = ["synccluster", "storagecluster", "galeracluster", "shardeddatabase"];
const FIRST_ROW: [&str; 6] =
    ["Ready", "Members up", "Fullest volume", "Age of the last backup", "Requests", "Errors"];
const GRID_WIDTH: u64 = 24;

#[test]
fn each_kind_opens_with_the_same_answers() {
    for kind in KINDS {
        let dashboard = read(kind);
        let first_row = panels(&dashboard).filter(|panel| panel["gridPos"]["y"] == 0);
        let stats: Vec<_> = first_row.filter(|panel| panel["type"] == "stat").map(title).collect();
        assert_eq!(stats, FIRST_ROW, "{kind}");

        let rows: Vec<_> = panels(&dashboard).filter(|panel| panel["type"] == "row").map(title).collect();
        assert!(
            ["Clients", "Storage", "Replication"].iter().all(|row| rows.contains(row)),
            "{kind}: {rows:?}"
        );
    }
}

#[test]
fn every_panel_explains_itself_and_has_its_own_place() {
    for name in KINDS.into_iter().chain(["operator"]) {
        let dashboard = read(name);
        // Links and bookmarks have it.
        assert_eq!(dashboard["uid"], format!("quartet-{name}"));

        let mut ids = BTreeSet::new();
        let mut taken = BTreeSet::new();
        for panel in panels(&dashboard) {
            assert!(ids.insert(panel["id"].as_u64().unwrap()), "{panel}");
            let [left, top, width, height] =
                ["x", "y", "w", "h"].map(|side| panel["gridPos"][side].as_u64().unwrap());
            let mut cells = (left..left + width).flat_map(|x| (top..top + height).map(move |y| (x, y)));
            assert!(left + width <= GRID_WIDTH && cells.all(|cell| taken.insert(cell)), "{panel}");

            if panel["type"] != "row" {
                check_display(panel);
            }
        }
    }
}

fn check_display(panel: &Value) {
    let description = panel["description"].as_str().unwrap_or_default();
    assert!(description.ends_with('.') && !description.contains(". "), "not one sentence: {panel}");

    let defaults = &panel["fieldConfig"]["defaults"];
    assert!(defaults["unit"].is_string(), "{panel}");
    assert!(defaults["unit"] != "percentunit" || defaults["max"] == 1, "{panel}");

    // Grafana gives a missing value the first color. Over a range, it would show the last value of a series that has ended.
    if panel["type"] == "stat" {
        let color = defaults["thresholds"]["steps"][0]["color"].as_str().unwrap();
        assert!(["orange", "red"].contains(&color) && defaults["noValue"].is_string(), "{panel}");
        assert!(
            panel["targets"].as_array().unwrap().iter().all(|target| target["instant"] == true),
            "{panel}"
        );
    }
}

/// A test in the format of `promtool test rules`, with the name of a query in place of each `expr`.
#[derive(Deserialize)]
struct Story {
    dashboards: Vec<String>,
    test: Value,
}

#[test]
fn panels_show_the_right_values_for_given_series() {
    let stories: Vec<Story> = serde_norway::from_str(include_str!("dashboards.yaml")).unwrap();

    let mut tests = Vec::new();
    for story in &stories {
        for name in &story.dashboards {
            let dashboard = read(name);
            let mut test: Value =
                serde_json::from_str(&story.test.to_string().replace("KIND", name)).unwrap();
            for check in test["promql_expr_test"].as_array_mut().unwrap() {
                check["expr"] = query(&dashboard, check["expr"].as_str().unwrap()).into();
            }
            tests.push(test);
        }
    }

    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, json!({"tests": tests}).to_string()).unwrap();
    let output = Command::new("promtool").args(["test", "rules"]).arg(file.path()).output();
    let output =
        output.unwrap_or_else(|error| panic!("promtool cannot be run ({error}): install Prometheus"));
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}");
}

/// `name`: `TITLE/REFID` for a query of a panel, or the name of a variable.
fn query(dashboard: &Value, name: &str) -> String {
    let text = if let Some((wanted, reference)) = name.split_once('/') {
        let panel = panels(dashboard).find(|panel| title(panel) == wanted).unwrap();
        let target = panel["targets"].as_array().unwrap().iter().find(|target| target["refId"] == reference);
        target.unwrap()["expr"].as_str().unwrap()
    } else {
        let variables = dashboard["templating"]["list"].as_array().unwrap();
        let variable = variables.iter().find(|variable| variable["name"] == name).unwrap();
        variable["query"]["query"].as_str().unwrap().strip_prefix("query_result").unwrap()
    };

    let values =
        [("$namespace", "shop"), ("$resource", "demo"), ("$__rate_interval", "4m"), ("$__range", "1h")];
    values.iter().fold(text.to_owned(), |text, (variable, value)| text.replace(variable, value))
}

fn read(name: &str) -> Value {
    let text = fs::read_to_string(chart().join(format!("files/dashboards/{name}.json"))).unwrap();
    serde_json::from_str(&text).unwrap()
}

fn panels(dashboard: &Value) -> impl Iterator<Item = &Value> {
    dashboard["panels"].as_array().unwrap().iter()
}

fn title(panel: &Value) -> &str {
    panel["title"].as_str().unwrap()
}
