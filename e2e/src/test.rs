//! `cargo e2e test`: runs the chosen checks and scenarios.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::args::Test;
use crate::checks::{self, Checks};
use crate::machine::{lock::RunLock, rust};
use crate::parts::Chosen;
use crate::paths::Paths;
use crate::progress::Progress;
use crate::report::{self, Outcome};
use crate::scenarios::{Scenario, Tier};
use crate::{consent, durations, needs, runner, up};

pub async fn run(paths: &Paths, progress: &Progress, mut options: Test) -> Result<ExitCode> {
    let chosen = Chosen::new(paths, &options).await?;
    if options.list || options.turn.is_some() {
        chosen.print();
    }
    if options.list {
        return Ok(ExitCode::SUCCESS);
    }

    // A turn has no time to optimize the programs.
    let has_long =
        chosen.scenarios.iter().any(|scenario| !matches!(scenario.tier, Tier::Default | Tier::Core));
    if options.all || (has_long && options.turn.is_none()) {
        options.up.profile.get_or_insert_with(|| rust::QUICK.to_owned());
    }
    options.up.may_recreate = options.yes;
    let needed = chosen.needs();
    consent::ask(paths, &options, &needed).await?;

    let _lock = RunLock::take(paths).await?;
    let checks = Checks { paths, progress, options: &options, chosen: &chosen.checks };
    let outcomes = if chosen.checks.is_empty() {
        on_cluster(checks, chosen.scenarios).await
    } else if chosen.scenarios.is_empty() {
        Box::pin(without_cluster(checks)).await
    } else if let Some(reason) = needs::check_tests(paths, progress, &needed, &options.up).await? {
        progress.note(&format!("{reason:#}\n    only the checks that need no cluster will run"));
        [Box::pin(without_cluster(checks)).await, not_run(&chosen.scenarios, Duration::ZERO, reason)].concat()
    } else {
        let (first, ()) = tokio::join!(checks.first(), prepare(checks));
        let rest = Box::pin(on_cluster(checks, chosen.scenarios));
        let background = checks.run(checks::BACKGROUND);
        // The long scenarios leave no CPU time to a process with the lowest priority.
        let (background, rest) =
            if options.all { (background.await, rest.await) } else { tokio::join!(background, rest) };
        [first, background, rest].concat()
    };

    durations::record(paths, &outcomes)?;
    if options.turn.is_some() {
        println!("\nTo repeat one of them: cargo e2e test --profile {} NAME", options.up.profile());
    }
    Ok(if report::print(&outcomes) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs the local checks while the cluster starts, and then the scenarios.
async fn on_cluster(checks: Checks<'_>, chosen: Vec<Scenario>) -> Vec<Outcome> {
    let Checks { paths, progress, options, .. } = checks;
    let started = Instant::now();
    let starting = async {
        let cluster = up::bring_up(paths, progress, &options.up).await?;
        let newer = chosen.iter().filter_map(|scenario| scenario.server).filter(|_| !options.up.existing);
        for server in newer.collect::<BTreeSet<_>>() {
            server.provide(paths, progress).await?;
        }
        Ok(cluster)
    };
    let (mut outcomes, cluster) = tokio::join!(checks.run(checks::LOCAL), Box::pin(starting));
    match cluster {
        Ok(test_cluster) => {
            println!("==> {} scenarios", chosen.len());
            outcomes.extend(runner::run(paths, &test_cluster, chosen).await);
        }
        // Report the checks that ran before.
        Err(error) => outcomes.extend(not_run(&chosen, started.elapsed(), error)),
    }
    outcomes
}

async fn without_cluster(checks: Checks<'_>) -> Vec<Outcome> {
    let first = checks.first().await;
    let (background, local) = tokio::join!(checks.run(checks::BACKGROUND), checks.run(checks::LOCAL));
    [first, background, local].concat()
}

/// Names each scenario, and fails the run: nothing shows that they would pass.
fn not_run(chosen: &[Scenario], took: Duration, reason: anyhow::Error) -> Vec<Outcome> {
    let reason = reason.context(format!("{} scenarios did not run", chosen.len()));
    let skipped = chosen.iter().map(|scenario| Outcome::skipped(scenario.name, "no cluster"));
    skipped.chain([Outcome::report("cluster", took, Err(reason))]).collect()
}

/// Builds the images in the background.
async fn prepare(Checks { paths, progress, options, .. }: Checks<'_>) {
    if !options.up.existing
        && let Err(error) = up::prepare(paths, progress, &options.up).await
    {
        // bring_up tries it again and reports the failure.
        progress.note(&format!("{error:#}"));
    }
}
