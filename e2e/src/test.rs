//! `cargo e2e test`: the checks and the default scenarios, everything, or the scenarios that match a filter.

use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Result, bail};

use crate::args::Test;
use crate::machine::rust;
use crate::machine::{lock::RunLock, tools};
use crate::needs::{self, Work};
use crate::paths::Paths;
use crate::progress::Progress;
use crate::report::{self, Outcome};
use crate::scenarios::{self, Scenario};
use crate::{checks, clients, console, readme, runner, up};

pub async fn run(paths: &Paths, progress: &Progress, options: &Test) -> Result<ExitCode> {
    let chosen = choose(options)?;
    let may_build = !options.up.existing && rust::can_build_here() && rust::was_last_to_build(paths);
    if options.filter.is_some() && may_build {
        // Build before taking the lock, because another run may still use the cluster.
        rust::build(paths, rust::QUICK).await?;
    }
    let _lock = RunLock::take(paths).await?;
    let mut outcomes = match options.filter {
        None => {
            needs::check(paths, progress, Work::Checks, &options.up).await?;
            checked(paths, progress, options).await
        }
        Some(_) => Vec::new(),
    };
    let started = Instant::now();
    match up::bring_up(paths, progress, &options.up).await {
        Ok(test_cluster) => {
            println!("==> {} scenarios", chosen.len());
            outcomes.extend(runner::run(paths, &test_cluster, chosen).await);
        }
        // Report the checks that ran before.
        Err(error) => {
            let error = error.context(format!("{} scenarios did not run", chosen.len()));
            outcomes.push(Outcome::report("cluster", started.elapsed(), Err(error)));
        }
    }
    Ok(if report::print(&outcomes) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn choose(options: &Test) -> Result<Vec<Scenario>> {
    let is_name = |part: &str| scenarios::all().any(|scenario| scenario.name == part);
    let wanted = |scenario: &&Scenario| match &options.filter {
        None => options.all || scenario.by_default,
        Some(filter) => filter
            .split(',')
            .any(|part| scenario.name == part || (!is_name(part) && scenario.name.contains(part))),
    };
    let chosen: Vec<_> = scenarios::all().filter(wanted).copied().collect();
    if chosen.is_empty() {
        let names: Vec<_> = scenarios::all().map(|scenario| scenario.name).collect();
        bail!("no scenario has this name; available scenarios:\n  {}", names.join("\n  "));
    }
    Ok(chosen)
}

/// Runs the checks, and prepares the cluster in the background.
async fn checked(paths: &Paths, progress: &Progress, options: &Test) -> Vec<Outcome> {
    // Both need the tools, which must not be compiled twice. Each reports a missing tool itself.
    tools::ensure(paths, progress, tools::Need::Client).await.ok();
    let prepared = async {
        if !options.up.existing
            && let Err(error) = up::prepare(paths, progress, &options.up).await
        {
            // bring_up tries it again and reports the failure.
            progress.note(&format!("{error:#}"));
        }
    };
    let (mut outcomes, ()) = tokio::join!(checks::run(paths, progress, options), prepared);
    // After the preparation, because both build the node's program.
    outcomes.push(checks::one("readme", readme::check(paths)).await);
    outcomes.push(checks::one("clients", clients::check(paths, progress)).await);
    outcomes.push(checks::one("workflows", checks::workflows(paths, progress)).await);
    outcomes.push(checks::one("console-pages", Box::pin(console::check(paths))).await);
    outcomes
}
