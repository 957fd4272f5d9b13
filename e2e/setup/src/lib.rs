//! Prepares the machine and the kind cluster: `cargo e2e up`, `down` and `sim`. Contains no tests of Quartet and uses none
//! of the product's crates, so that it compiles quickly.
#![allow(unreachable_pub, reason = "some modules are private, so that the compiler finds unused code")]

pub mod args;
pub mod cluster;
pub mod command;
pub mod consent;
mod down;
pub mod machine;
pub mod needs;
pub mod objects;
pub mod paths;
pub mod progress;
mod sim;
pub mod stop;
pub mod up;
pub mod wait;

use std::process::ExitCode;

use args::{Action, Args};
use paths::Paths;
use progress::Progress;

/// For `test` and `bench`, this process becomes `quartet-e2e`.
pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let (paths, progress) = (Paths::find()?, Progress::default());
    match args.action {
        Action::Up(options) => {
            Box::pin(up::run(&paths, &progress, &options)).await.map(|()| ExitCode::SUCCESS)
        }
        Action::Down => down::run(&paths, &progress).await.map(|()| ExitCode::SUCCESS),
        Action::Sim(options) => sim::run(&paths, &options).await,
        Action::Test(options) if options.is_default() => Err(become_harness(&paths, &[])),
        Action::Test(_) | Action::Bench(_) => Err(become_harness(&paths, &["--features=quartet-e2e/long"])),
    }
}

/// Returns only if that fails.
fn become_harness(paths: &Paths, cargo_options: &[&str]) -> anyhow::Error {
    let harness = machine::rust::cargo(paths).args(["run", "--bin", "quartet-e2e"]).args(cargo_options);
    harness.arg("--").args(std::env::args_os().skip(1)).exec().into()
}
