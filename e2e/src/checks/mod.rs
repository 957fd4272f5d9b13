//! The checks that need no cluster. All run, even if one fails.

mod compatibility;
pub mod groups;
mod release;
mod unit;

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use crate::args::Test;
use crate::command::Command;
use crate::machine::{packages, rust, tools};
use crate::needs::ForTests;
use crate::paths::Paths;
use crate::progress::Progress;
use crate::report::Outcome;
use crate::{clients, readme};

const DEADLINE: Duration = Duration::from_hours(1);
/// Seeds of the simulation. 200 take half a minute on 2 cores.
const SEEDS: u64 = 200;
const ALL_SEEDS: u64 = 1000;
/// The checks that run before the unit tests.
const FIRST: &[&str] = &["format", "licences", "chart", "workflows"];
/// The checks that need the node's program of the images. They run while the cluster starts.
pub const LOCAL: &[&str] = &["readme", "clients", "console-pages"];
/// The checks that only compute. They use the time in which other checks and the scenarios wait.
pub const BACKGROUND: &[&str] = &["crds-up-to-date", "lints", "simulation", "compatibility"];
/// The checks that are quick enough for every turn.
pub const EACH_TURN: &[&str] =
    &["format", "lints", "crds-up-to-date", "licences", "chart", "workflows", "readme", "simulation"];
/// The checks that take turns with the tests.
pub const IN_TURN: &[&str] = &["clients", "console-pages"];

/// All checks, with each group of tests in both forms.
pub fn all() -> impl Iterator<Item = &'static str> {
    let groups: Vec<_> = groups::all().flat_map(|group| [group.short, Some(group.long)]).flatten().collect();
    [FIRST, &groups, &[release::NAME], LOCAL, BACKGROUND].concat().into_iter()
}

/// Adds what this check installs.
pub fn add_needs(name: &str, needs: &mut ForTests) {
    let is_group = groups::WITH_SERVERS.iter().any(|group| group.long == name || group.short == Some(name));
    match name {
        "chart" => needs.tools.push(tools::Need::Only("helm")),
        "workflows" => needs.tools.push(tools::Need::Only("actionlint")),
        "licences" => needs.tools.push(tools::Need::Only("cargo-deny")),
        "clients" => needs.tools.push(tools::Need::Clients),
        "console-pages" => needs.packages.extend([packages::BROWSER, packages::POSTGRES].concat()),
        _ if is_group || name == release::NAME => {
            needs.tools.extend(unit::TOOLS);
            needs.packages.extend(packages::SERVER_TESTS.concat());
        }
        _ => {}
    }
}

#[derive(Clone, Copy)]
pub struct Checks<'a> {
    pub paths: &'a Paths,
    pub progress: &'a Progress,
    pub options: &'a Test,
    pub chosen: &'a [&'static str],
}

impl Checks<'_> {
    /// Runs the quick checks and the tests that cargo builds.
    pub async fn first(self) -> Vec<Outcome> {
        if let Err(error) = packages::install(self.paths, packages::COMPILERS).await {
            self.progress.note(&format!("{error:#}"));
        }
        if self.chosen.iter().any(|name| ["format", "lints"].contains(name))
            && let Err(error) = rust::ensure_components(self.paths).await
        {
            self.progress.note(&format!("rustup: {error:#}"));
        }
        [self.run(FIRST).await, Box::pin(unit::run(self)).await, self.run(&[release::NAME]).await].concat()
    }

    /// Runs those of these checks that were chosen.
    pub async fn run(self, names: &[&'static str]) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        for name in names.iter().filter(|name| self.chosen.contains(name)) {
            outcomes.push(one(name, Box::pin(self.check(name))).await);
        }
        outcomes
    }

    async fn check(self, name: &str) -> Result<()> {
        let Self { paths, progress, options, .. } = self;
        let (profile, cargo) = (options.up.profile(), rust::cargo_in_background(paths));
        let seeds = options.seeds.unwrap_or(if options.all { ALL_SEEDS } else { SEEDS });
        let simulation = format!("run --bin quartet-sim -- --seeds {seeds}");
        let (program, arguments) = match name {
            "readme" => return readme::check(paths, profile).await,
            "clients" => return clients::check(paths, progress, profile).await,
            #[cfg(feature = "long")]
            "console-pages" => {
                packages::install(paths, packages::POSTGRES).await?;
                return Box::pin(crate::console::check(paths, profile)).await;
            }
            "workflows" => return workflows(paths, progress).await,
            "compatibility" => return compatibility::check(paths, profile).await,
            release::NAME => return Box::pin(release::check(self)).await,
            "format" => (cargo, "fmt --all --check"),
            "lints" => {
                (cargo, "clippy --workspace --all-targets --features=long --keep-going -- -D warnings")
            }
            "simulation" => (cargo, simulation.as_str()),
            "crds-up-to-date" => {
                (cargo, "run --bin quartet-operator -- crds --out crds --chart charts/quartet --check")
            }
            "licences" => {
                tools::ensure(paths, progress, tools::Need::Only("cargo-deny")).await?;
                (Command::new(tools::path(paths, "cargo-deny")), "--locked check licenses bans sources")
            }
            "chart" => {
                tools::ensure(paths, progress, tools::Need::Only("helm")).await?;
                (Command::new(tools::path(paths, "helm")), "lint --strict charts/quartet")
            }
            _ => bail!("unknown check"),
        };
        let command = program.args(arguments.split(' ')).dir(paths.checkout()).deadline(DEADLINE);
        Ok(command.with_progress(&paths.logs().join(format!("check-{name}.log"))).await?)
    }
}

/// Checks the syntax and the expressions of the workflows.
async fn workflows(paths: &Paths, progress: &Progress) -> Result<()> {
    tools::ensure(paths, progress, tools::Need::Only("actionlint")).await?;
    let folder = paths.checkout().join(".github/workflows");
    let files = std::fs::read_dir(folder)?.map(|file| Ok(file?.path())).collect::<Result<Vec<_>>>()?;
    let lint = Command::new(tools::path(paths, "actionlint")).args(files);
    Ok(lint.logged(&paths.logs().join("check-workflows.log")).await?)
}

/// Runs a check and prints its result.
async fn one(name: &str, check: impl Future<Output = Result<()>>) -> Outcome {
    println!("==> {name}");
    let started = Instant::now();
    let result = check.await;
    Outcome::report(name, started.elapsed(), result)
}

/// Runs `quartet-node dev` with these arguments while `work` runs.
pub async fn with_dev(
    paths: &Paths,
    profile: &str,
    name: &str,
    arguments: &str,
    work: impl Future<Output = Result<()>>,
) -> Result<()> {
    let log = paths.logs().join(format!("check-{name}-dev.log"));
    let members =
        Command::new(rust::node(paths, profile).await?).args(["dev", "--verbose"]).dir(paths.checkout());
    let members = members.without_leftovers()?;
    tokio::select! {
        ended = members.args(arguments.split_whitespace()).deadline(DEADLINE).logged(&log) => {
            ended?;
            bail!("quartet-node dev ended; see {}", log.display())
        }
        done = work => done,
    }
}
