//! Command line of the simulator.

use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, bail};
use clap::Parser;
use quartet_sim::{BROKEN_RULES, PROFILES, Profile, batch, run};

/// Simulates whole clusters with faults and checks invariants. Every option can also be set by an environment variable.
#[derive(Parser)]
struct Arguments {
    /// Number of seeds to run.
    #[arg(long, env = "QUARTET_SEEDS", default_value_t = 300)]
    seeds: u64,
    /// First seed.
    #[arg(long, env = "QUARTET_START", default_value_t = 0)]
    start: u64,
    /// Runs only this seed and prints all events.
    #[arg(long, env = "QUARTET_SEED")]
    seed: Option<u64>,
    /// Runs only this profile, such as `naming-chaos`, or those of one system, such as `naming`. By default, the seeds alternate between all profiles.
    #[arg(long, env = "QUARTET_ONLY")]
    only: Option<String>,
    /// Disables one rule, to verify that an invariant detects it.
    #[arg(long, env = "QUARTET_BROKEN")]
    broken: Option<String>,
    /// Number of threads. Default: all cores.
    #[arg(long, env = "QUARTET_JOBS")]
    jobs: Option<usize>,
}

fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    let profiles = profiles(arguments.only.as_deref())?;
    let broken = match &arguments.broken {
        None => None,
        Some(name) => {
            let rule = BROKEN_RULES.iter().find(|(known, _)| known == name);
            let names: Vec<&str> = BROKEN_RULES.iter().map(|(name, _)| *name).collect();
            Some(rule.with_context(|| format!("unknown rule {name}; valid rules: {}", names.join(", ")))?.1)
        }
    };
    if let Some(seed) = arguments.seed {
        let profile = batch::profile_of(seed, &profiles).context("no profile selected")?;
        let outcome = run(profile, seed, broken, true);
        for line in &outcome.trace {
            println!("{line}");
        }
        println!("seed {seed} of {}: digest {:016x}; {}", profile.name, outcome.digest, outcome.coverage);
        return Ok(match outcome.violation {
            None => ExitCode::SUCCESS,
            Some(violation) => {
                println!("VIOLATED {violation}");
                ExitCode::FAILURE
            }
        });
    }
    let jobs = match arguments.jobs {
        Some(jobs) => jobs,
        None => std::thread::available_parallelism()?.get(),
    };
    let began = Instant::now();
    let tally = batch::sweep(&profiles, arguments.start, arguments.seeds, jobs, broken);
    println!("{} seeds in {:.1} s: {}", tally.runs, began.elapsed().as_secs_f64(), tally.coverage);
    for failure in &tally.failures {
        let (seed, profile) = (failure.seed, failure.profile);
        println!("VIOLATED {}", failure.violation);
        let broken = arguments.broken.as_ref().map_or_default(|rule| format!(" --broken {rule}"));
        println!("replay: cargo e2e sim --seed {seed} --only {profile}{broken}");
    }
    // A short run or a single profile may not reach the expected counts.
    let too_few = tally.too_few().filter(|_| tally.runs >= 100 && arguments.only.is_none());
    if let Some(what) = too_few {
        println!("too few {what}: the runs are not meaningful");
    }
    Ok(if tally.failures.is_empty() && too_few.is_none() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn profiles(only: Option<&str>) -> anyhow::Result<Vec<Profile>> {
    let Some(name) = only else { return Ok(PROFILES.to_vec()) };
    let is_named = |profile: &&Profile| profile.name == name || profile.name.starts_with(&format!("{name}-"));
    let found: Vec<Profile> = PROFILES.iter().filter(is_named).copied().collect();
    if found.is_empty() {
        let names: Vec<&str> = PROFILES.iter().map(|profile| profile.name).collect();
        bail!("unknown profile {name}; valid profiles: {}", names.join(", "));
    }
    Ok(found)
}
