//! Renders the chart with helm.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::{env, ffi::OsString, path::PathBuf, process::Command};

use clap::Parser;
use jiff::Timestamp;
use quartet_operator::{
    args::{Arguments, Command as Subcommand, Plan},
    reconcile::Inputs,
};
use serde::de::DeserializeOwned;
use serde_json::Value;
use uuid::Uuid;

pub(crate) fn chart() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../charts/quartet")
}

/// `PATH`, and after it the folder into which `cargo e2e up` installs helm.
pub(crate) fn search_path() -> OsString {
    let home = env::var_os("HOME").unwrap_or_default();
    let built = PathBuf::from(home).join(".cache/quartet/bin");
    let mut path = env::var_os("PATH").unwrap_or_default();
    path.push(OsString::from(":"));
    path.push(built);
    path
}

/// Without helm, tests fail.
pub(crate) fn helm(arguments: &[&str]) -> Result<String, String> {
    let output = Command::new("helm")
        .args(arguments)
        .env("PATH", search_path())
        // Helm caches what it reads from an API server.
        .env("KUBECACHEDIR", env::temp_dir().join("quartet-chart-tests"))
        .output()
        .unwrap_or_else(|error| panic!("helm cannot be run ({error}): `cargo e2e up` installs it"));
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&output.stderr) + &text(&output.stdout))
    }
}

/// The output of `helm template` for namespace quartet-system, or its error.
pub(crate) fn try_render(set: &[&str]) -> Result<Chart, String> {
    let chart = chart();
    let mut arguments = vec!["template", "quartet", chart.to_str().unwrap(), "--namespace", "quartet-system"];
    // The console is a separate Deployment, which most tests do not need.
    arguments.extend(["--set-json", "console.enabled=false"]);
    for assignment in set {
        arguments.extend(["--set-json", assignment]);
    }
    Ok(Chart(documents(&helm(&arguments)?)))
}

/// Calls helm once for each set of values.
pub(crate) fn render(set: &[&str]) -> Chart {
    static RENDERED: Mutex<BTreeMap<String, Vec<Value>>> = Mutex::new(BTreeMap::new());

    let key = format!("{set:?}");
    if let Some(documents) = RENDERED.lock().unwrap().get(&key) {
        return Chart(documents.clone());
    }

    let chart = try_render(set).unwrap_or_else(|error| panic!("helm template {set:?}: {error}"));
    RENDERED.lock().unwrap().insert(key, chart.0.clone());
    chart
}

/// Inputs of an operator with default settings.
pub(crate) fn inputs() -> Inputs {
    let arguments = ["quartet-operator", "plan", "synccluster/demo", "--node-image", "quartet-node:0.1.0"];
    let Subcommand::Plan(plan) = Arguments::parse_from(arguments).command else { panic!() };
    let Plan { settings, .. } = *plan;
    Inputs { settings, now: Timestamp::UNIX_EPOCH, ids: [Uuid::nil(); 2], secret: String::new() }
}

pub(crate) fn documents(yaml: &str) -> Vec<Value> {
    serde_norway::Deserializer::from_str(yaml)
        .map(|document| serde::Deserialize::deserialize(document).unwrap())
        .filter(|document: &Value| !document.is_null())
        .collect()
}

pub(crate) struct Chart(pub(crate) Vec<Value>);

impl Chart {
    pub(crate) fn of_kind(&self, kind: &str) -> Vec<&Value> {
        self.0.iter().filter(|document| document["kind"] == kind).collect()
    }

    pub(crate) fn named(&self, kind: &str, name: &str) -> Option<&Value> {
        self.of_kind(kind).into_iter().find(|document| document["metadata"]["name"] == name)
    }

    /// The only object of this kind.
    pub(crate) fn only<K: DeserializeOwned>(&self, kind: &str) -> K {
        match self.of_kind(kind).as_slice() {
            [one] => serde_json::from_value((*one).clone()).unwrap(),
            many => panic!("{} objects of kind {kind}", many.len()),
        }
    }
}
