//! `cargo e2e sim`: runs a release build of the simulator.

use std::process::ExitCode;

use anyhow::Result;

use crate::args::Sim;
use crate::command::Command;
use crate::machine::rust;
use crate::paths::Paths;

pub async fn run(paths: &Paths, options: &Sim) -> Result<ExitCode> {
    rust::take_over_build_output(paths)?;
    Ok(ExitCode::from(command(paths, options).passed_through().await?))
}

fn command(paths: &Paths, options: &Sim) -> Command {
    let mut command = rust::cargo(paths).args(["run", "--quiet", "--release", "-p", "quartet-sim", "--"]);
    for (name, value) in [("--seeds", options.seeds), ("--seed", options.seed)] {
        if let Some(value) = value {
            command = command.arg(name).arg(value.to_string());
        }
    }
    for (name, value) in [("--only", &options.only), ("--broken", &options.broken)] {
        if let Some(value) = value {
            command = command.args([name, value]);
        }
    }
    command
}
