//! `cargo e2e test`: runs the chosen checks and scenarios.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::args::Test;
use crate::checks::{Checks, groups};
use crate::deadline::Deadline;
use crate::machine::{lock::RunLock, rust};
use crate::parts::Chosen;
use crate::paths::Paths;
use crate::progress::Progress;
use crate::report::{self, Outcome};
use crate::scenarios::{Scenario, Tier};
use crate::{consent, durations, needs, runner, turn, up};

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
    let deadline = Deadline::new(options.deadline);
    let turn = match &options.turn {
        Some(commit) => turn::number(paths, commit).await?,
        None => 0,
    };
    let checks = Checks { paths, progress, options: &options, chosen: &chosen.checks, deadline, turn };
    let outcomes = if chosen.checks.is_empty() {
        Box::pin(on_cluster(checks, chosen.scenarios)).await
    } else if chosen.scenarios.is_empty() {
        Box::pin(without_cluster(checks)).await
    } else if let Some(reason) = needs::check_tests(paths, progress, &needed, &options.up).await? {
        progress.note(&format!("{reason:#}\n    only the checks that need no cluster will run"));
        [Box::pin(without_cluster(checks)).await, not_run(&chosen.scenarios, Duration::ZERO, reason)].concat()
    } else {
        let (first, ()) = tokio::join!(Box::pin(checks.first()), Box::pin(prepare(checks)));
        [first, Box::pin(checks.rest()).await, Box::pin(on_cluster(checks, chosen.scenarios)).await].concat()
    };

    durations::record(paths, &outcomes)?;
    if options.turn.is_some() {
        println!("\nTo repeat one of them: cargo e2e test --profile {} NAME", options.up.profile());
    }
    Ok(if report::print(&outcomes) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Starts the cluster, and runs the scenarios.
async fn on_cluster(checks: Checks<'_>, chosen: Vec<Scenario>) -> Vec<Outcome> {
    let Checks { paths, progress, options, deadline, .. } = checks;
    let started = Instant::now();
    let starting = async {
        let cluster = up::bring_up(paths, progress, &options.up).await?;
        let newer = chosen.iter().filter_map(|scenario| scenario.server).filter(|_| !options.up.existing);
        for server in newer.collect::<BTreeSet<_>>() {
            server.provide(paths, progress).await?;
        }
        Ok(cluster)
    };
    match deadline.run(Box::pin(starting)).await {
        Ok(Ok(test_cluster)) => {
            println!("==> {} scenarios", chosen.len());
            runner::run(paths, &test_cluster, chosen, deadline).await
        }
        Ok(Err(error)) => not_run(&chosen, started.elapsed(), error),
        Err(missed) => chosen.iter().map(|scenario| missed.outcome(scenario.name)).collect(),
    }
}

async fn without_cluster(checks: Checks<'_>) -> Vec<Outcome> {
    [Box::pin(checks.first()).await, Box::pin(checks.rest()).await].concat()
}

/// Names each scenario, and fails the run: nothing shows that they would pass.
fn not_run(chosen: &[Scenario], took: Duration, reason: anyhow::Error) -> Vec<Outcome> {
    let reason = reason.context(format!("{} scenarios did not run", chosen.len()));
    let skipped = chosen.iter().map(|scenario| Outcome::skipped(scenario.name, "no cluster"));
    skipped.chain([Outcome::report("cluster", took, Err(reason))]).collect()
}

/// Builds the images in the time that the unit tests leave. Without those, they are built when the cluster starts.
async fn prepare(Checks { paths, progress, options, chosen, .. }: Checks<'_>) {
    let has_unit_tests =
        [groups::UNIT.shortest(), groups::UNIT.long].iter().any(|name| chosen.contains(name));
    if has_unit_tests
        && !options.up.existing
        && let Err(error) = up::prepare(paths, progress, &options.up).await
    {
        // bring_up tries it again and reports the failure.
        progress.note(&format!("{error:#}"));
    }
}
