//! The checks that need no cluster. All run, even if one fails.

mod unit;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use crate::args::Test;
use crate::command::{Command, in_path};
use crate::machine::{packages, rust, tools};
use crate::paths::Paths;
use crate::progress::Progress;
use crate::report::Outcome;

const DEADLINE: Duration = Duration::from_hours(1);
/// Seeds of the simulation. 200 take half a minute on 2 cores.
const SEEDS: u64 = 200;
const ALL_SEEDS: u64 = 1000;
pub const ONLY_WITH_ALL: &str = "only with --all";

/// The quick checks and the unit tests.
pub async fn first(paths: &Paths, progress: &Progress, options: &Test) -> Vec<Outcome> {
    if let Err(error) = rust::ensure_components(paths).await {
        progress.note(&format!("rustup: {error:#}"));
    }
    let format = Command::new("cargo").args(["fmt", "--all", "--check"]);
    let mut outcomes = vec![logged(paths, "format", format).await];
    // Only if cargo-deny is installed: compiling it takes minutes.
    outcomes.push(if tools::path(paths, "cargo-deny").is_file() || in_path("cargo-deny") {
        let deny = Command::new(tools::path(paths, "cargo-deny"));
        logged(paths, "licences", deny.args(["--offline", "check", "licenses", "bans", "sources"])).await
    } else {
        Outcome::skipped("licences", "cargo-deny is not installed (cargo install cargo-deny)")
    });
    // Before the unit tests, because those of the chart need helm.
    outcomes.push(match tools::ensure(paths, progress, tools::Need::Only("helm")).await {
        Ok(_) => {
            let lint = Command::new(tools::path(paths, "helm")).args(["lint", "--strict", "charts/quartet"]);
            logged(paths, "chart", lint).await
        }
        Err(error) => one("chart", async { Err(error.context("helm")) }).await,
    });
    for programs in packages::UNIT_TESTS {
        if let Err(error) = packages::install(paths, programs).await {
            progress.note(&format!("{error:#}"));
        }
    }
    let mut tests = Vec::new();
    outcomes.push(
        one("programs", async { unit::build(paths, options.all).await.map(|built| tests = built) }).await,
    );
    outcomes.push(one("unit-tests", unit::run(paths, progress, &tests)).await);
    if !options.all {
        outcomes.push(Outcome::skipped("long unit tests", ONLY_WITH_ALL));
    }
    let crds = ["crds", "--out", "crds", "--chart", "charts/quartet", "--check"];
    outcomes.push(
        logged(paths, "crds-up-to-date", Command::new(built(paths, "quartet-operator")).args(crds)).await,
    );
    outcomes
}

/// Checks that only compute. They use the time in which other checks and the scenarios wait. Call it after [`first`].
pub async fn in_background(paths: &Paths, options: &Test) -> Vec<Outcome> {
    let lints = Command::in_background("cargo").args([
        "clippy",
        "--workspace",
        "--all-targets",
        "--features=long",
        "--",
        "-D",
        "warnings",
    ]);
    let seeds = options.seeds.unwrap_or(if options.all { ALL_SEEDS } else { SEEDS });
    let simulation =
        Command::in_background(built(paths, "quartet-sim")).args(["--seeds", &seeds.to_string()]);
    vec![logged(paths, "lints", lints).await, logged(paths, "simulation", simulation).await]
}

/// A program that was built with the unit tests. Building it alone would select other features, and compile much again.
fn built(paths: &Paths, program: &str) -> PathBuf {
    paths.cargo_target().join("debug").join(program)
}

async fn logged(paths: &Paths, name: &str, command: Command) -> Outcome {
    let command = command.env("CARGO_TARGET_DIR", paths.cargo_target()).dir(paths.checkout());
    let log = paths.logs().join(format!("check-{name}.log"));
    one(name, async { Ok(command.deadline(DEADLINE).logged(&log).await?) }).await
}

/// Checks the syntax and the expressions of the workflows.
pub async fn workflows(paths: &Paths, progress: &Progress) -> Result<()> {
    tools::ensure(paths, progress, tools::Need::Only("actionlint")).await?;
    let folder = paths.checkout().join(".github/workflows");
    let files = std::fs::read_dir(folder)?.map(|file| Ok(file?.path())).collect::<Result<Vec<_>>>()?;
    let lint = Command::new(tools::path(paths, "actionlint")).args(files);
    Ok(lint.logged(&paths.logs().join("check-workflows.log")).await?)
}

/// Runs a check and prints its result.
pub async fn one(name: &str, check: impl Future<Output = Result<()>>) -> Outcome {
    println!("==> {name}");
    let started = Instant::now();
    let result = check.await;
    Outcome::report(name, started.elapsed(), result)
}

/// Runs `quartet-node dev` with these arguments while `work` runs.
pub async fn with_dev(
    paths: &Paths,
    name: &str,
    arguments: &str,
    work: impl Future<Output = Result<()>>,
) -> Result<()> {
    let log = paths.logs().join(format!("check-{name}-dev.log"));
    let members =
        Command::new(rust::node(paths, rust::QUICK).await?).args(["dev", "--verbose"]).dir(paths.checkout());
    let members = members.without_leftovers()?;
    tokio::select! {
        ended = members.args(arguments.split_whitespace()).deadline(DEADLINE).logged(&log) => {
            ended?;
            bail!("quartet-node dev ended; see {}", log.display())
        }
        done = work => done,
    }
}
