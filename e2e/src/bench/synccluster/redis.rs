//! The cache, measured with `redis-benchmark`: a client in this unoptimized program would be slower than the servers.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use super::super::rates::Run;
use super::clients::BODY_BYTES;
use super::members::Members;
use crate::command::Command;

/// Limit for a run of a tool.
pub(super) const DEADLINE: Duration = Duration::from_mins(10);
const KEYS: u32 = 100_000;
pub(super) const KEYS_PER_COMMAND: usize = 2000;
/// They fit the default room for durable keys.
const DURABLE_KEYS: u32 = 10_000;
/// The pushes of a round fit that room, also beside a million elements of one byte.
const ELEMENT_BYTES: usize = 32;
/// The keys that are read are loaded with MSET, which sets no TTL.
pub(super) const CACHE: &[&str] = &["--evictable-keys key:*"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Test {
    Get,
    /// Reads keys that were just written, so the member has no copies of them yet.
    GetNew,
    SetWithTtl,
    /// Sets keys without a TTL.
    SetDurable,
    /// Increments one durable key.
    Incr,
    /// Pushes to a list that already has so many elements, and then pops as many from its other end.
    PushAndPop(u32),
}

/// All clients connect to one member. `tools` is the folder with the programs of Redis.
pub(super) async fn measure(
    tools: &Path,
    members: &Members,
    test: Test,
    clients: usize,
    pipeline: usize,
    duration: Duration,
) -> Result<Run> {
    let options = members.redis_options().await?;
    let cli = || Command::new(tools.join("redis-cli")).args(&options);
    // As `redis-benchmark` names them.
    let keys: Vec<_> = (0..KEYS).map(|number| format!("key:{number:012}")).collect();
    let value = "x".repeat(BODY_BYTES);
    let reads = matches!(test, Test::Get | Test::GetNew);
    let has_all_keys = async || anyhow::Ok(cli().arg("DBSIZE").text().await?.trim() == KEYS.to_string());

    if test == Test::GetNew || (reads && !has_all_keys().await?) {
        for some in keys.chunks(KEYS_PER_COMMAND) {
            cli().arg("MSET").args(some.iter().flat_map(|key| [key, &value])).text().await?;
        }
    }
    // A round is too short to read each key once. These random reads reach more than 99 % of them.
    if test == Test::Get {
        benchmark(tools, members, 10, f64::from(5 * KEYS), &format!("-P 100 -t get -r {KEYS}")).await?;
    }

    if let Test::PushAndPop(length) = test {
        let missing = length.saturating_sub(cli().args(["LLEN", "jobs"]).text().await?.trim().parse()?);
        if missing > 0 {
            let push = format!("LPUSH jobs{}", " x".repeat(1000));
            benchmark(tools, members, 1, f64::from(missing / 1000), &push).await?;
        }
    }

    let chosen = match test {
        Test::Get | Test::GetNew => format!("-t get -r {KEYS}"),
        Test::SetWithTtl => format!("-r {KEYS} SET page:__rand_int__ {value} EX 3600"),
        Test::SetDurable => format!("-r {DURABLE_KEYS} SET user:__rand_int__ {value}"),
        Test::Incr => "-t incr".into(),
        Test::PushAndPop(_) => format!("LPUSH jobs {}", &value[..ELEMENT_BYTES]),
    };
    let (work, batch) = (format!("-P {pipeline} {chosen}"), f64::from(u32::try_from(clients * pipeline)?));
    let measure = async |requests: f64| {
        let run = benchmark(tools, members, clients, requests, &work).await?;
        if !matches!(test, Test::PushAndPop(_)) {
            return anyhow::Ok(run);
        }
        let pops = benchmark(tools, members, clients, requests, "RPOP jobs").await?;
        let per_second = 2.0 / (1.0 / run.per_second + 1.0 / pops.per_second);
        Ok(Run {
            per_second,
            cpu_us: run.cpu_us.midpoint(pops.cpu_us),
            p99_ms: run.p99_ms.max(pops.p99_ms),
            ..run
        })
    };
    let first = measure(batch * 30.0 + 1000.0).await?;
    let run = measure(batches_in(duration, &first) * batch).await?;
    // The tool does not tell hits from misses.
    ensure!(!reads || has_all_keys().await?, "not all of the {KEYS} keys exist");
    Ok(run)
}

/// The rate is that of one worker with so many processes or threads. The CPU time includes adding the jobs.
pub(super) async fn run_jobs(
    members: &Members,
    library: &str,
    concurrency: usize,
    jobs: usize,
) -> Result<Run> {
    let folder = tempfile::tempdir()?;
    let url = format!("redis://:{}@{}", super::super::tls::TOKEN, members.redis_address().await?);
    let program = crate::jobs::program(library, &url, folder.path()).await?;

    let cpu = members.cpu_seconds()?;
    let program = program.arg(jobs.to_string()).env("CONCURRENCY", concurrency.to_string());
    let per_second = program.deadline(DEADLINE).text().await?.trim().parse()?;
    let cpu_us = (members.cpu_seconds()? - cpu) * 1e6 / f64::from(u32::try_from(jobs)?);
    Ok(Run { per_second, cpu_us, client_cpu_us: f64::NAN, median_ms: f64::NAN, p99_ms: f64::NAN })
}

/// Runs `redis-benchmark`, which fails at the first reply that is an error. `work`: its last arguments.
pub(super) async fn benchmark(
    tools: &Path,
    members: &Members,
    clients: usize,
    requests: f64,
    work: &str,
) -> Result<Run> {
    let tool = Command::new(tools.join("redis-benchmark")).args(members.redis_options().await?);
    let options = format!("--csv -c {clients} -n {requests:.0} {work}");
    let cpu = members.cpu_seconds()?;
    let report = tool.args(options.split(' ')).deadline(DEADLINE).text().await?;
    let cpu_us = (members.cpu_seconds()? - cpu) * 1e6 / requests;
    parse(&report, cpu_us).with_context(|| format!("redis-benchmark printed {report}"))
}

/// The tool takes no duration, so a first run finds how often each client can send. Its rate would include the handshakes.
pub(super) fn batches_in(duration: Duration, first: &Run) -> f64 {
    (duration.as_secs_f64() * 1e3 / first.median_ms.max(0.01)).ceil()
}

fn parse(report: &str, cpu_us: f64) -> Result<Run> {
    let row = report.lines().rfind(|line| line.starts_with('"')).context("no row")?;
    let figures = row.split(',').skip(1).map(|figure| figure.trim_matches('"').parse());
    let [per_second, _, _, median_ms, _, p99_ms, _] = figures.collect::<Result<Vec<f64>, _>>()?[..] else {
        bail!("the row does not have seven figures")
    };
    Ok(Run { per_second, cpu_us, client_cpu_us: f64::NAN, median_ms, p99_ms })
}
