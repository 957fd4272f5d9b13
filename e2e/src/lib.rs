//! Implements `cargo e2e test` and `bench`: runs checks, and scenarios that inject failures. Contains no code that runs in
//! the cluster.
#![allow(unreachable_pub, reason = "the modules are private, so that the compiler finds unused code")]
#![cfg_attr(not(feature = "long"), allow(dead_code, unused_imports, reason = "the benchmarks use them"))]

mod audit;
#[cfg(feature = "long")]
mod bench;
#[cfg(feature = "long")]
mod browser;
mod bundle;
mod checks;
mod clients;
#[cfg(feature = "long")]
mod console;
mod deadline;
mod durations;
mod earlier;
mod endpoint;
mod faults;
mod forward;
mod galera_cluster;
mod inventory;
mod jobs;
mod kubectl;
mod load;
mod manual;
mod parts;
mod readme;
mod report;
mod runner;
mod scenarios;
mod sharded_database;
mod stage;
mod storage_cluster;
mod subject;
mod sync_cluster;
mod test;
mod told;
mod turn;
mod when;
mod witness;

use std::process::ExitCode;

use args::{Action, Args};
use paths::Paths;
use progress::Progress;
pub use quartet_setup::{args, stop};
use quartet_setup::{cluster, command, consent, machine, needs, objects, paths, progress, up, wait};

pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let (paths, progress) = (Paths::find()?, Progress::default());
    match args.action {
        Action::Test(options) => Box::pin(test::run(&paths, &progress, options)).await,
        #[cfg(feature = "long")]
        Action::Bench(options) => bench::run(&paths, &progress, &options).await,
        action => Box::pin(quartet_setup::run(Args { action })).await,
    }
}
