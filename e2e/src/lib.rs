//! Implements `cargo e2e up | test | down | sim | bench`: creates a kind cluster with the operator, and runs scenarios
//! that inject failures. Contains no code that runs in the cluster.
#![allow(unreachable_pub, reason = "the modules are private, so that the compiler finds unused code")]

pub mod args;
mod audit;
mod bench;
mod browser;
mod bundle;
mod checks;
mod clients;
mod cluster;
mod command;
mod consent;
mod console;
mod down;
mod faults;
mod forward;
mod galera_cluster;
mod inventory;
mod kubectl;
mod load;
mod machine;
mod needs;
mod objects;
mod paths;
mod progress;
mod readme;
mod report;
mod runner;
mod scenarios;
mod sharded_database;
mod sim;
mod stage;
pub mod stop;
mod storage_cluster;
mod subject;
mod sync_cluster;
mod test;
mod up;
mod wait;

use std::process::ExitCode;

use args::{Action, Args};
use paths::Paths;
use progress::Progress;

pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let (paths, progress) = (Paths::find()?, Progress::default());
    match args.action {
        Action::Up(options) => up::run(&paths, &progress, &options).await.map(|()| ExitCode::SUCCESS),
        Action::Test(options) => test::run(&paths, &progress, &options).await,
        Action::Down => down::run(&paths, &progress).await.map(|()| ExitCode::SUCCESS),
        Action::Sim(options) => sim::run(&paths, &options).await,
        Action::Bench(options) => bench::run(&paths, &progress, &options).await,
    }
}
