//! The command line. Every option can also be set by an environment variable.

use std::time::Duration;

use clap::builder::FalseyValueParser;
use clap::{Args as Group, Parser, Subcommand};

use crate::machine::rust::{DEV, QUICK, RELEASE};

const MAX_PARTS: usize = 32;

/// Runs and tests Quartet on a kind cluster.
#[derive(Debug, Parser)]
#[command(name = "cargo e2e", bin_name = "cargo e2e")]
pub struct Args {
    #[command(subcommand)]
    pub action: Action,
}

#[derive(Debug, Subcommand)]
pub enum Action {
    /// Create a kind cluster with the operator and one sample of each kind. Can be repeated.
    Up(Up),
    /// Run the unit tests, and a short scenario for each kind on the kind cluster, which is created if missing.
    Test(Test),
    /// Remove the kind cluster and its routes, and restore Docker's CPU weight. Packages and caches are kept.
    Down,
    /// Run the deterministic simulation with several seeds, or replay one with its trace.
    Sim(Sim),
    /// Run a benchmark. Results are written to target/bench/.
    Bench(Bench),
}

#[derive(Clone, Debug, Default, Group)]
pub struct Up {
    /// Use the cluster of the current context instead of kind. The chart must be installed there, and this machine must
    /// reach its pods. Scenarios that need kind are skipped.
    #[arg(long, env = "QUARTET_EXISTING", value_parser = FalseyValueParser::new())]
    pub existing: bool,
    /// Image of kind's nodes, for another version of Kubernetes or your own registry. Default: kind's own image, or one
    /// built here if no registry is reachable.
    #[arg(long, value_name = "IMAGE", env = "QUARTET_NODE_IMAGE", conflicts_with = "existing")]
    pub node_image: Option<String>,
    /// Build optimized images. Takes minutes longer.
    #[arg(long, env = "QUARTET_RELEASE", conflicts_with = "existing", value_parser = FalseyValueParser::new())]
    pub release: bool,
    /// Cargo profile of the images. Default: dev, or quick for long scenarios. With dev, scenarios check no speed.
    #[arg(long, env = "QUARTET_PROFILE", conflicts_with = "release", value_parser = [DEV, QUICK, RELEASE])]
    pub profile: Option<String>,
    /// A cluster that cannot be used is deleted without a question. `test --yes` sets it.
    #[arg(skip)]
    pub may_recreate: bool,
}

impl Up {
    /// The options for benchmarks.
    pub fn released() -> Self {
        Self { release: true, ..Self::default() }
    }

    pub fn profile(&self) -> &str {
        if self.release { RELEASE } else { self.profile.as_deref().unwrap_or(DEV) }
    }
}

#[derive(Clone, Debug, Group)]
pub struct Test {
    /// Only scenarios whose names contain this text, or one of several texts separated by commas. A whole name selects
    /// only that scenario, or a check such as `compatibility` or `mariadb-tests`. `short-tests` selects all short tests with
    /// servers.
    #[arg(env = "QUARTET_FILTER")]
    pub filter: Option<String>,
    /// All scenarios, and more seeds in the other tests. Takes hours.
    #[arg(long, env = "QUARTET_ALL", conflicts_with = "filter", value_parser = FalseyValueParser::new())]
    pub all: bool,
    /// Only the Kth of N parts of `--all`, which take about the same time.
    #[arg(long, value_name = "K/N", env = "QUARTET_PART", requires = "all", value_parser = part)]
    #[arg(conflicts_with = "filter", allow_hyphen_values = true)]
    pub part: Option<Part>,
    /// Format, lints, all short tests with servers, and the others whose turn it is at this commit. Default: HEAD.
    #[arg(long, value_name = "COMMIT", env = "QUARTET_TURN", num_args = 0..=1, default_missing_value = "HEAD")]
    #[arg(conflicts_with_all = ["filter", "all"])]
    pub turn: Option<String>,
    /// When the turn must end, in seconds since 1970. No test starts in the last ten minutes before. Tests that did not run
    /// are listed, and do not fail it. The lints and the other checks of every turn always run.
    #[arg(long, value_name = "TIME", env = "QUARTET_DEADLINE", requires = "turn")]
    pub deadline: Option<u64>,
    /// List the chosen checks and scenarios with their expected duration and when CI runs them, and run nothing.
    #[arg(long, env = "QUARTET_LIST", value_parser = FalseyValueParser::new())]
    pub list: bool,
    /// Change this machine without asking, and replace a kind cluster that cannot be used.
    #[arg(long, short, env = "QUARTET_YES", value_parser = FalseyValueParser::new())]
    pub yes: bool,
    #[command(flatten)]
    pub up: Up,
    /// Number of seeds of the simulation; 200, or 1000 with `--all`.
    #[arg(long, env = "QUARTET_SEEDS")]
    pub seeds: Option<u64>,
}

impl Test {
    /// Whether this is the command of the README, which chooses no tests.
    pub fn is_default(&self) -> bool {
        self.filter.is_none() && self.turn.is_none() && !self.all
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// The first part has the index 0.
    pub index: usize,
    pub count: usize,
}

fn part(text: &str) -> Result<Part, String> {
    let numbers = text.split_once('/').map(|(k, n)| (k.trim().parse::<usize>(), n.trim().parse()));
    match numbers {
        Some((Ok(number), Ok(count))) if (1..=count).contains(&number) && count <= MAX_PARTS => {
            Ok(Part { index: number - 1, count })
        }
        _ => Err(format!("expected K/N such as 2/6, with K from 1 to N, and N at most {MAX_PARTS}")),
    }
}

#[derive(Clone, Debug, Group)]
pub struct Sim {
    /// Number of seeds.
    #[arg(long, env = "QUARTET_SEEDS")]
    pub seeds: Option<u64>,
    /// Replay this seed with its trace.
    #[arg(long, env = "QUARTET_SEED")]
    pub seed: Option<u64>,
    /// Only this profile, such as `naming-chaos`, or those of `locks`, `queues`, `caches`, `naming` or `topology`.
    #[arg(long, env = "QUARTET_ONLY")]
    pub only: Option<String>,
    /// Disable this rule of Raft, to check that the simulation detects it.
    #[arg(long, value_name = "RULE", env = "QUARTET_BROKEN")]
    pub broken: Option<String>,
}

#[derive(Clone, Debug, Group)]
pub struct Bench {
    /// Name of the benchmark. Without a name, lists all.
    #[arg(env = "QUARTET_BENCH")]
    pub name: Option<String>,
    /// How long `soak` runs, at least 1m. The default is 1h.
    #[arg(long, env = "QUARTET_BENCH_DURATION", value_parser = quartet_input::amount::duration)]
    pub duration: Option<Duration>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_one_of_its_number() {
        assert_eq!(part(" 6 / 6\n"), Ok(Part { index: 5, count: 6 }));
        for wrong in ["0/6", "7/6", "1/0", "1", "1/33", "-1/6", "a/b", "1/2/3"] {
            assert!(part(wrong).unwrap_err().contains("2/6"), "{wrong}");
        }
    }
}
