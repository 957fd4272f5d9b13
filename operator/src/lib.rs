//! quartet-operator: creates StatefulSets, Services and other objects for the custom resources of `quartet.dev`, and
//! keeps them up to date. The clusters work without the operator.
//!
//! `reconcile` runs each reconciliation and executes its `plan`. Only `kube/` has a Kubernetes client. Each kind has
//! its own folder; `children`, `members` and `spec` are shared by all kinds.

pub mod admin;
pub mod args;
pub mod backup;
pub mod children;
pub mod console;
pub mod controller;
pub mod failure;
#[cfg(test)]
pub(crate) mod fixture;
pub mod galera_cluster;
pub mod generate;
pub mod health;
pub mod import;
pub mod kinds;
pub mod kube;
pub mod members;
pub mod metrics;
pub mod names;
pub mod plan;
pub mod progress;
pub mod raft;
pub mod reconcile;
pub mod run;
pub mod security;
pub mod sharded_database;
pub mod spec;
pub mod status;
pub mod storage_cluster;
pub mod sync_cluster;
pub mod telemetry;

use std::process::ExitCode;

/// Runs the program with the arguments of this process.
#[tokio::main]
pub async fn main() -> ExitCode {
    match run::main(quartet_input::flags::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // `#` prints the causes in one line, without a backtrace.
            eprintln!("quartet-operator: {error:#}");
            ExitCode::FAILURE
        }
    }
}
