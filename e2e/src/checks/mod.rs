//! The checks that need no cluster. All run, even if one fails.

mod compatibility;
pub mod groups;
mod jobs;
mod programs;
mod queue;
mod release;

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use crate::args::Test;
use crate::command::Command;
use crate::deadline::Deadline;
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
const WORKFLOW_TOOLS: [tools::Need; 3] =
    [tools::Need::Only("actionlint"), tools::Need::Only("mdbook"), tools::Need::Only("lychee")];
/// The checks that run before the unit tests.
const FIRST: &[&str] = &["format", "licences", "chart", "workflows"];
/// The checks that compile. They run after the unit tests, and before the tests with servers.
const COMPILED: &[&str] = &["crds-up-to-date", "lints", "simulation", "readme", "compatibility"];
/// The checks that are quick enough for every turn.
pub const EACH_TURN: &[&str] =
    &["format", "lints", "crds-up-to-date", "licences", "chart", "workflows", "readme", "simulation"];
/// The checks that take turns with the scenarios and the long tests.
pub const IN_TURN: &[&str] = &["clients", "console-pages"];

/// All checks, with each group of tests in both forms.
pub fn all() -> impl Iterator<Item = &'static str> {
    let groups: Vec<_> = groups::all().flat_map(|group| [group.short, Some(group.long)]).flatten().collect();
    [FIRST, &groups, COMPILED, &[release::NAME], IN_TURN].concat().into_iter()
}

/// Adds what this check installs.
pub fn add_needs(name: &str, needs: &mut ForTests) {
    let is_group = groups::WITH_SERVERS.iter().any(|group| group.long == name || group.short == Some(name));
    match name {
        "chart" => needs.tools.push(tools::Need::Only("helm")),
        "workflows" => needs.tools.extend(WORKFLOW_TOOLS),
        "licences" => needs.tools.push(tools::Need::Only("cargo-deny")),
        "clients" => needs.tools.push(tools::Need::Clients),
        "console-pages" => needs.packages.extend([packages::BROWSER, packages::POSTGRES].concat()),
        _ if is_group || name == release::NAME => {
            needs.tools.extend(programs::TOOLS);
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
    pub deadline: Deadline,
    /// The [number](crate::turn::number) of the turn, or 0 if this run is none.
    pub turn: usize,
}

impl Checks<'_> {
    /// Runs the quick checks and the unit tests. No deadline skips them.
    pub async fn first(self) -> Vec<Outcome> {
        if let Err(error) = packages::install(self.paths, packages::COMPILERS).await {
            self.progress.note(&format!("{error:#}"));
        }
        if self.chosen.iter().any(|name| ["format", "lints"].contains(name))
            && let Err(error) = rust::ensure_components(self.paths).await
        {
            self.progress.note(&format!("rustup: {error:#}"));
        }

        let checks = self.without_deadline();
        [checks.run(FIRST).await, checks.run_groups(&[groups::UNIT]).await].concat()
    }

    /// Runs all other checks, one after the other. So nothing compiles beside the tests with servers, whose leases would
    /// expire.
    pub async fn rest(self) -> Vec<Outcome> {
        let mut outcomes = self.without_deadline().run(COMPILED).await;
        outcomes.extend(self.run_groups(groups::WITH_SERVERS).await);
        outcomes.extend(self.run(&[release::NAME]).await);
        outcomes.extend(self.run(IN_TURN).await);
        outcomes
    }

    fn without_deadline(self) -> Self {
        Self { deadline: Deadline::default(), ..self }
    }

    /// The short form comes first. Building the long one replaces `quartet-node`, so they never share a queue.
    async fn run_groups(self, groups: &[groups::Group]) -> Vec<Outcome> {
        let short = Box::pin(jobs::run(self, groups, false)).await;
        [short, Box::pin(jobs::run(self, groups, true)).await].concat()
    }

    /// Runs those of these checks that were chosen.
    async fn run(self, names: &[&'static str]) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        for name in names.iter().filter(|name| self.chosen.contains(name)) {
            let ended = self.deadline.run(one(name, Box::pin(self.check(name)))).await;
            outcomes.push(ended.unwrap_or_else(|missed| missed.outcome(name)));
        }
        outcomes
    }

    async fn check(self, name: &str) -> Result<()> {
        let Self { paths, progress, options, .. } = self;
        let profile = options.up.profile();
        let cargo = rust::cargo(paths);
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

/// Checks the syntax and the expressions of the workflows, and runs the commands of the workflow `manual`.
async fn workflows(paths: &Paths, progress: &Progress) -> Result<()> {
    for tool in WORKFLOW_TOOLS {
        tools::ensure(paths, progress, tool).await?;
    }
    let log = paths.logs().join("check-workflows.log");

    let folder = paths.checkout().join(".github/workflows");
    let files = std::fs::read_dir(&folder)?.map(|file| Ok(file?.path())).collect::<Result<Vec<_>>>()?;
    Command::new(tools::path(paths, "actionlint")).args(files).logged(&log).await?;

    let manual = std::fs::read_to_string(folder.join("manual.yaml"))?;
    let commands: Vec<_> =
        manual.lines().filter_map(|line| line.trim_start().strip_prefix("- run: ")).collect();
    ensure!(!commands.is_empty(), "the workflow `manual` has no commands");

    let shell = Command::new("bash").args(["-euc", &commands.join("\n")]).dir(paths.checkout());
    let shell =
        shell.env("PATH", clients::search_path(paths)).env("GITHUB_SERVER_URL", "https://example.com");
    Ok(shell.env("GITHUB_REPOSITORY", "quartet").env("GITHUB_SHA", "main").logged(&log).await?)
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
