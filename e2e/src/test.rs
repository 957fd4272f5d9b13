//! `cargo e2e test`: the checks and the default scenarios, everything, or the scenarios that match a filter.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use crate::args::Test;
use crate::machine::rust;
use crate::machine::{lock::RunLock, tools};
use crate::needs;
use crate::paths::Paths;
use crate::progress::Progress;
use crate::report::{self, Outcome};
use crate::scenarios::{self, Scenario};
use crate::{checks, clients, consent, console, readme, runner, up};

pub async fn run(paths: &Paths, progress: &Progress, options: &Test) -> Result<ExitCode> {
    let chosen = choose(options)?;
    consent::ask(paths, options).await?;
    let may_build = !options.up.existing && rust::can_build_here() && rust::was_last_to_build(paths);
    if options.filter.is_some() && may_build {
        // Build before taking the lock, because another run may still use the cluster.
        rust::build(paths, rust::QUICK).await?;
    }
    let _lock = RunLock::take(paths).await?;
    let outcomes = if options.filter.is_some() {
        on_cluster(paths, progress, options, chosen, async { Vec::new() }).await
    } else if let Some(reason) = needs::check_tests(paths, progress, options).await? {
        progress.note(&format!("{reason:#}\n    only the checks that need no cluster will run"));
        let checked = Box::pin(without_cluster(paths, progress, options)).await;
        [checked, not_run(&chosen, Duration::ZERO, reason)].concat()
    } else {
        let first = first_checks(paths, progress, options).await;
        let rest = on_cluster(paths, progress, options, chosen, local_checks(paths, progress, options.all));
        let (background, rest) = tokio::join!(checks::in_background(paths, options), Box::pin(rest));
        [first, background, rest].concat()
    };
    Ok(if report::print(&outcomes) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs `meanwhile` while the cluster starts, and then the scenarios.
async fn on_cluster(
    paths: &Paths,
    progress: &Progress,
    options: &Test,
    chosen: Vec<Scenario>,
    meanwhile: impl Future<Output = Vec<Outcome>>,
) -> Vec<Outcome> {
    let started = Instant::now();
    let starting = async {
        let cluster = up::bring_up(paths, progress, &options.up).await?;
        let newer = chosen.iter().filter_map(|scenario| scenario.server).filter(|_| !options.up.existing);
        for server in newer.collect::<BTreeSet<_>>() {
            server.provide(paths, progress).await?;
        }
        Ok(cluster)
    };
    let (mut outcomes, cluster) = tokio::join!(meanwhile, Box::pin(starting));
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

async fn without_cluster(paths: &Paths, progress: &Progress, options: &Test) -> Vec<Outcome> {
    let first = checks::first(paths, progress, options).await;
    let (background, local) =
        tokio::join!(checks::in_background(paths, options), local_checks(paths, progress, options.all));
    [first, background, local].concat()
}

/// Names each scenario, and fails the run: nothing shows that they would pass.
fn not_run(chosen: &[Scenario], took: Duration, reason: anyhow::Error) -> Vec<Outcome> {
    let reason = reason.context(format!("{} scenarios did not run", chosen.len()));
    let skipped = chosen.iter().map(|scenario| Outcome::skipped(scenario.name, "no cluster"));
    skipped.chain([Outcome::report("cluster", took, Err(reason))]).collect()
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

/// Runs the first checks, and builds the images in the background.
async fn first_checks(paths: &Paths, progress: &Progress, options: &Test) -> Vec<Outcome> {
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
    tokio::join!(checks::first(paths, progress, options), prepared).0
}

/// They need the node's program of the images, but no cluster.
async fn local_checks(paths: &Paths, progress: &Progress, all: bool) -> Vec<Outcome> {
    vec![
        checks::one("readme", readme::check(paths)).await,
        if all {
            checks::one("clients", clients::check(paths, progress)).await
        } else {
            Outcome::skipped("clients", checks::ONLY_WITH_ALL)
        },
        checks::one("workflows", checks::workflows(paths, progress)).await,
        checks::one("console-pages", Box::pin(console::check(paths))).await,
    ]
}
