//! Runs series of scenarios: shared ones up to three at a time, then exclusive ones one by one.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use futures::{FutureExt, StreamExt};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::events::v1::Event;
use kube::api::ListParams;
use kube::{Api, Client};

use crate::bundle;
use crate::cluster::{OPERATOR_NAMESPACE, hosts, ready};
use crate::deadline::Deadline;
use crate::durations;
use crate::faults::{self, operator};
use crate::machine::priority;
use crate::paths::Paths;
use crate::report::Outcome;
use crate::scenarios::Scenario;
use crate::stage::Stage;
use crate::up::TestCluster;

pub const AT_ONCE: usize = 3;
const RECOVERY_DEADLINE: Duration = Duration::from_mins(3);
const REPLICAS: i32 = 2;

pub async fn run(
    paths: &Paths,
    test_cluster: &TestCluster,
    scenarios: Vec<Scenario>,
    deadline: Deadline,
) -> Vec<Outcome> {
    let ours = test_cluster.images.is_some();
    if ours {
        priority::raise(paths);
    }
    let restore = async || if ours { restore(&test_cluster.client).await } else { Ok(()) };
    let (run, skipped): (Vec<_>, Vec<_>) =
        scenarios.into_iter().partition(|scenario| ours || !scenario.on_kind);
    let why = "needs a kind cluster";
    let mut outcomes: Vec<_> = skipped.iter().map(|scenario| Outcome::skipped(scenario.name, why)).collect();
    let is_only = run.len() == 1;
    let (alone, together): (Vec<_>, Vec<_>) =
        in_series(run).into_iter().partition(|series| series.iter().any(|scenario| scenario.exclusive));
    if let Err(error) = restore().await {
        println!("    {error:#}");
    }
    if ours && let Err(error) = Stage::clear_all(&test_cluster.client).await {
        println!("    {error:#}");
    }
    let follow = async |series: &[Scenario], is_alone: bool| {
        let (mut outcomes, mut stage) = (Vec::new(), None);
        for (at, scenario) in series.iter().enumerate() {
            let keep = Keep { passed: at + 1 < series.len(), failed: is_only };
            let run = async {
                let restored = if is_alone { restore().await } else { Ok(()) };
                match restored.context("cannot restore the cluster before the scenario") {
                    Ok(()) => one(paths, test_cluster, scenario, &mut stage, keep).await,
                    failed => Outcome::report(scenario.name, Duration::ZERO, failed),
                }
            };
            let ended = deadline.run_test(durations::seconds(scenario.name), Box::pin(run)).await;
            outcomes.push(ended.unwrap_or_else(|missed| missed.outcome(scenario.name)));
        }
        outcomes
    };
    let shared = futures::stream::iter(&together).map(|series| follow(series, false));
    // One scenario fills a slow core, or two with unoptimized programs.
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let at_once = if test_cluster.is_optimized { cores } else { cores / 2 }.clamp(1, AT_ONCE);
    outcomes.extend(shared.buffer_unordered(at_once).concat().await);
    for series in &alone {
        outcomes.extend(follow(series, true).await);
    }
    if let Err(error) = restore().await {
        println!("    {error:#}");
    }
    outcomes
}

/// Groups the scenarios, and keeps their order. One that belongs to no series is a series of its own.
pub fn in_series(scenarios: Vec<Scenario>) -> Vec<Vec<Scenario>> {
    let mut all: Vec<Vec<Scenario>> = Vec::new();
    for scenario in scenarios {
        match all.iter_mut().find(|series| stage_name(&series[0]) == stage_name(&scenario)) {
            Some(series) => series.push(scenario),
            None => all.push(vec![scenario]),
        }
    }
    all
}

fn stage_name(scenario: &Scenario) -> &'static str {
    scenario.series.unwrap_or(scenario.name)
}

/// Repairs what an earlier scenario broke: ends faults, and starts stopped hosts and the operator.
async fn restore(client: &Client) -> Result<()> {
    faults::heal_all().await?;
    let (wanted, since) = (hosts::list().await?.len(), Some(hosts::last_start().await?));
    ready::hosts(client, wanted, since, RECOVERY_DEADLINE).await?;
    let deployments = Api::<Deployment>::namespaced(client.clone(), OPERATOR_NAMESPACE);
    if deployments.get_opt(operator::DEPLOYMENT).await?.is_some() {
        operator::scale(client, REPLICAS, RECOVERY_DEADLINE).await?;
    }
    Ok(())
}

/// When the namespace stays after a scenario.
#[derive(Clone, Copy)]
struct Keep {
    /// For the next scenario of the series.
    passed: bool,
    /// For the user. Only if no other scenario runs, because it uses the machine's resources.
    failed: bool,
}

/// `kept` passes the namespace from one scenario of a series to the next.
async fn one(
    paths: &Paths,
    test_cluster: &TestCluster,
    scenario: &Scenario,
    kept: &mut Option<Stage>,
    keep: Keep,
) -> Outcome {
    println!("--> {}: {}", scenario.name, scenario.description);
    let started = Instant::now();
    let stage = match kept.take() {
        Some(stage) => Ok(stage),
        None => {
            Stage::create(test_cluster.client.clone(), stage_name(scenario), test_cluster.images.clone())
                .await
        }
    };
    let mut stage = match stage.context("prepare the namespace") {
        Ok(stage) => stage,
        Err(error) => return Outcome::report(scenario.name, started.elapsed(), Err(error)),
    };
    stage.server = scenario.server;
    stage.checks_speed = test_cluster.is_optimized;
    let mut result = bounded(scenario, &stage).await;
    let took = started.elapsed();
    if result.is_ok() && keep.passed {
        *kept = Some(stage.clone());
    } else if result.is_ok() {
        result = stage.clear().await.context("delete the namespace");
    }
    if let Err(error) = &result {
        if let Err(error) = bundle::print(paths, &stage).await {
            println!("    cannot show its pods: {error:#}");
        }
        match bundle::save(paths, &stage, scenario.name, error).await {
            Ok(dir) => println!("    state and logs saved in {}", dir.display()),
            Err(error) => println!("    cannot save state and logs: {error:#}"),
        }
        if keep.failed {
            println!("    namespace {} is kept", stage.namespace);
        } else if let Err(error) = stage.clear().await {
            println!("    {error:#}");
        }
    }
    Outcome::report(scenario.name, took, result)
}

/// Treats a panic as a failure. Faults end when the scenario is dropped.
async fn bounded(scenario: &Scenario, stage: &Stage) -> Result<()> {
    let witnessed = async {
        tokio::select! {
            result = checked(scenario, stage) => result,
            contradiction = stage.witness.watch(stage, scenario.has_faults) => Err(contradiction),
        }
    };
    let run = AssertUnwindSafe(witnessed).catch_unwind();
    match tokio::time::timeout(scenario.deadline, run).await {
        Ok(Ok(result)) => result,
        Ok(Err(panic)) => Err(anyhow!("an assertion failed: {}", message(panic.as_ref()))),
        Err(_) => Err(anyhow!("did not end within {:?}", scenario.deadline)),
    }
}

/// A full copy ends with the right data, so a scenario would not notice it.
async fn checked(scenario: &Scenario, stage: &Stage) -> Result<()> {
    if !scenario.forbids_copies {
        return (scenario.run)(stage.clone()).await;
    }

    let earlier = full_copies(stage).await?;
    (scenario.run)(stage.clone()).await?;
    let mut copies = full_copies(stage).await?;
    copies.retain(|copy| !earlier.contains(copy));
    ensure!(copies.is_empty(), "unexpected full copies: {copies:?}");
    Ok(())
}

/// Each text has the pod, the time and the cause.
async fn full_copies(stage: &Stage) -> Result<Vec<String>> {
    let events = stage.api::<Event>().list(&ListParams::default()).await?.items;
    let copies = events.into_iter().filter(|event| event.reason.as_deref() == Some("FullCopy"));
    Ok(copies.filter_map(|event| event.note).collect())
}

fn message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenarios;

    #[test]
    fn every_scenario_runs_once_and_with_its_series() {
        let all = in_series(scenarios::all().copied().collect());
        assert_eq!(all.concat().len(), scenarios::all().count());
        for series in all {
            let first = series[0];
            assert_eq!(series.len() > 1, first.series.is_some(), "{}", first.name);
            for next in series {
                assert_eq!((next.series, next.exclusive), (first.series, first.exclusive), "{}", next.name);
            }
        }
    }
}
