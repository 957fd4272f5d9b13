//! The command line. Every option can also be set by an environment variable.

use clap::builder::FalseyValueParser;
use clap::{Args as Group, Parser, Subcommand};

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
    /// Run format, lints, unit tests, simulation, and failure tests on the kind cluster, which is created if missing.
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
}

impl Up {
    /// The options for benchmarks.
    pub fn released() -> Self {
        Self { release: true, ..Self::default() }
    }
}

#[derive(Clone, Debug, Group)]
pub struct Test {
    /// Only scenarios whose names contain this text, or one of several texts separated by commas. A whole name selects
    /// only that scenario.
    #[arg(env = "QUARTET_FILTER")]
    pub filter: Option<String>,
    /// All scenarios, and more seeds in the other tests. Takes hours.
    #[arg(long, env = "QUARTET_ALL", conflicts_with = "filter", value_parser = FalseyValueParser::new())]
    pub all: bool,
    /// Change this machine without asking. Without a terminal, it never asks.
    #[arg(long, short, env = "QUARTET_YES", value_parser = FalseyValueParser::new())]
    pub yes: bool,
    #[command(flatten)]
    pub up: Up,
    /// Number of seeds of the simulation; 200, or 1000 with `--all`.
    #[arg(long, env = "QUARTET_SEEDS")]
    pub seeds: Option<u64>,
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
}
