//! Benchmark of the operator with a fleet of resources. The program `quartet-fleet` measures it.

use std::time::Duration;

use anyhow::Result;
use serde_json::Value;

use crate::machine::rust;
use crate::machine::tools::{self, Need};
use crate::paths::Paths;
use crate::progress::Progress;

pub(super) async fn run(paths: &Paths, progress: &Progress) -> Result<Value> {
    for tool in ["etcd", "kube-apiserver"] {
        tools::ensure(paths, progress, Need::Only(tool)).await?;
    }
    let operator = rust::build(paths, rust::RELEASE).await?.join("quartet-operator");
    let fleet = rust::cargo(paths)
        .args(["run", "--bin", "quartet-fleet", "--", "--operator"])
        .arg(operator)
        .arg("--etcd")
        .arg(tools::path(paths, "etcd"))
        .arg("--api-server")
        .arg(tools::path(paths, "kube-apiserver"))
        .deadline(Duration::from_hours(1));
    let measured = async {
        let result: Value = serde_json::from_str(&fleet.text().await?)?;
        let summary = result.to_string();
        anyhow::Ok((result, summary))
    };
    progress.step("a fleet with simulated members", measured).await
}
