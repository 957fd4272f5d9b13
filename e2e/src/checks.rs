//! The checks that need no cluster. All run, even if one fails.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use crate::args::{self, Test};
use crate::command::{Command, in_path};
use crate::machine::{packages, rust, tools};
use crate::paths::Paths;
use crate::progress::Progress;
use crate::report::Outcome;

const DEADLINE: Duration = Duration::from_hours(1);
/// Seeds of the simulation. 200 take half a minute on 2 cores.
const SEEDS: u64 = 200;
const ALL_SEEDS: u64 = 1000;

pub async fn run(paths: &Paths, progress: &Progress, options: &Test) -> Vec<Outcome> {
    let cargo = |args: &[&str]| {
        Command::new("cargo").args(args).env("CARGO_TARGET_DIR", paths.cargo_target()).dir(paths.checkout())
    };
    if let Err(error) = rust::ensure_components(paths).await {
        progress.note(&format!("rustup: {error:#}"));
    }
    let check = async |name: &str, command: Command| {
        let log = paths.logs().join(format!("check-{name}.log"));
        one(name, async { Ok(command.deadline(DEADLINE).logged(&log).await?) }).await
    };
    let mut outcomes = vec![
        check("format", cargo(&["fmt", "--all", "--check"])).await,
        check("lints", cargo(&["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"])).await,
    ];
    // Only if cargo-deny is installed: compiling it takes minutes.
    outcomes.push(if tools::path(paths, "cargo-deny").is_file() || in_path("cargo-deny") {
        let deny = Command::new(tools::path(paths, "cargo-deny")).dir(paths.checkout());
        check("licences", deny.args(["--offline", "check", "licenses", "bans", "sources"])).await
    } else {
        Outcome::skipped("licences", "cargo-deny is not installed (cargo install cargo-deny)")
    });
    // Before the unit tests, because those of the chart need helm.
    outcomes.push(match tools::ensure(paths, progress, tools::Need::Client).await {
        Ok(_) => {
            let lint = Command::new(tools::path(paths, "helm")).args(["lint", "--strict"]);
            check("chart", lint.arg(paths.checkout().join("charts/quartet"))).await
        }
        Err(error) => one("chart", async { Err(error.context("helm")) }).await,
    });
    if let Err(error) = packages::install(paths, packages::POSTGRES).await {
        progress.note(&format!("{error:#}"));
    }
    // Without doc tests: there are none, and looking for them takes seconds per crate.
    let mut unit = cargo(&["test", "--workspace", "--lib", "--bins", "--tests", "--no-fail-fast"]);
    if let Err(error) = packages::install(paths, packages::SQL_TOOLS).await {
        progress.note(&format!("{error:#}"));
    }
    if options.all {
        unit = unit.env(args::ALL, "true");
    }
    if let Err(error) = packages::install(paths, packages::MARIADB_CLIENT).await {
        progress.note(&format!("{error:#}"));
    }
    outcomes.push(check("unit-tests", unit).await);
    // With the features of the unit tests. Building a single program selects others and compiles much again.
    outcomes.push(check("programs", cargo(&["test", "--workspace", "--no-run"])).await);
    let built =
        |name: &str| Command::new(paths.cargo_target().join("debug").join(name)).dir(paths.checkout());
    let crds = ["crds", "--out", "crds", "--chart", "charts/quartet", "--check"];
    outcomes.push(check("crds-up-to-date", built("quartet-operator").args(crds)).await);
    let seeds = options.seeds.unwrap_or(if options.all { ALL_SEEDS } else { SEEDS });
    let simulation = built("quartet-sim").args(["--seeds", &seeds.to_string()]);
    outcomes.push(check("simulation", simulation).await);
    outcomes
}

/// Checks the syntax and the expressions of the workflows.
pub async fn workflows(paths: &Paths, progress: &Progress) -> Result<()> {
    tools::ensure(paths, progress, tools::Need::Clients).await?;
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
    let members = Command::new(rust::node(paths, rust::QUICK).await?).arg("dev").dir(paths.checkout());
    tokio::select! {
        ended = members.args(arguments.split_whitespace()).deadline(DEADLINE).logged(&log) => {
            ended?;
            bail!("quartet-node dev ended; see {}", log.display())
        }
        done = work => done,
    }
}
