//! `cargo e2e bench NAME`: the list of benchmarks. Each writes its result to target/bench/ as JSON and PNG.

mod backup;
mod chart;
mod galeracluster;
mod http;
mod operator;
mod processor;
mod rates;
mod recovery;
mod resp;
mod router;
mod settings;
mod soak;
mod storage;
mod synccluster;
mod tls;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result, bail, ensure};
use futures::future::LocalBoxFuture;
use serde_json::Value;

use crate::args::Bench;
use crate::machine::lock::RunLock;
use crate::paths::Paths;
use crate::progress::Progress;

/// A benchmark and what it measures.
struct Benchmark {
    name: &'static str,
    measures: &'static str,
    run: for<'a> fn(&'a Paths, &'a Progress, &'a Bench) -> LocalBoxFuture<'a, Result<Value>>,
}

/// Defines a list of benchmarks: name, function, the option that it takes, description.
macro_rules! benchmarks {
    ($($name:literal = $run:path $([$option:ident])?: $measures:literal;)*) => {
        &[$(Benchmark {
            name: $name,
            measures: $measures,
            run: |paths, progress, Bench { $($option,)? .. }| Box::pin($run(paths, progress, $(*$option)?)),
        }),*]
    };
}

const BENCHMARKS: &[Benchmark] = benchmarks! {
    "backup" = backup::run:
        "time to back up 1 GiB of each kind to MinIO, and to restore it (QUARTET_BACKUP_KINDS, QUARTET_BACKUP_MIB)";
    "galeracluster" = galeracluster::run:
        "inserts and DDL per second, compared with plain Galera; the cost of TLS; time without writes after servers are killed";
    "move" = router::moves::run:
        "a move of 1 GiB to two shards under TPC-B: its time beside a dump and restore, and the longest wait (QUARTET_MOVE_MIB)";
    "operator" = operator::run:
        "reads, memory and CPU time of the operator with 500 resources, and a recovery while members are silent (QUARTET_RESOURCES)";
    "recovery" = recovery::run:
        "crashes, planned changes, backups and restores of both databases with 2 GiB under updates, compared with pgBackRest and mariadb-backup (QUARTET_RECOVERY_MIB)";
    "router" = router::run:
        "selects, logins, TPC-B and COPY through the router, with and without TLS, compared with PgBouncer; memory of idle clients; 1, 2 and 8 distant shards; 1, 2 and 4 with limited CPU";
    "router-lookups" = router::lookups::run:
        "index lookups that need two shards, in 20,000 and 200,000 rows, compared with one server; the rows that move";
    "router-tpch" = router::tpch::run:
        "the 22 queries of TPC-H on two shards, compared with one server; highest memory of the router (QUARTET_TPCH_SCALE)";
    "router-work" = router::work::run:
        "CPU time of all servers for migrations, bulk writes, long statements and many connections, compared with PostgreSQL behind PgBouncer";
    "soak" = soak::run [duration]:
        "memory, open files, disk and latency of all kinds in each quarter of --duration, under churn and kills (QUARTET_SOAK_RATE)";
    "storage" = storage::run:
        "puts and gets through S3, with and without TLS, compared with MinIO, Garage and SeaweedFS";
    "storage-files" = storage::files:
        "memory, restart, listing and the longest pause with 100,000 and 1,000,000 files";
    "sync-backlog" = synccluster::backlog::run:
        "memory and pauses of locks with 1,000,000 messages of 1 KiB: publishing, catching up and restarting";
    "sync-cache" = synccluster::costs::run:
        "first reads and hits with and without evictions, commands on large collections, requests of libraries and pipelines between distant members, 300,000 durable keys, and 1,000 idle workers, compared with Redis";
    "sync-load" = synccluster::load:
        "30 clients with 500 operations each of locks, queue and cache, on three members and on one";
    "synccluster" = synccluster::run:
        "synccluster-peers, synccluster-failover and synccluster-kind";
    "synccluster-peers" = synccluster::peers::run:
        "locks, queues, cache hits and scripts per second, with and without TLS, compared with etcd, NATS JetStream and Redis";
    "synccluster-failover" = synccluster::failover:
        "time without service after the leader is killed, compared with etcd, as processes on this machine";
    "synccluster-kind" = synccluster::kind:
        "time until a new cluster is Ready, and failover, on kind";
};

/// Data of the measured processes. On the checkout's disk, because syncs cost nothing on a file system in memory.
fn data(paths: &Paths) -> PathBuf {
    paths.checkout().join("target/bench/data")
}

pub async fn run(paths: &Paths, progress: &Progress, options: &Bench) -> Result<ExitCode> {
    let Some(wanted) = &options.name else {
        for benchmark in BENCHMARKS {
            println!("{:<24} {}", benchmark.name, benchmark.measures);
        }
        return Ok(ExitCode::SUCCESS);
    };
    let Some(benchmark) = BENCHMARKS.iter().find(|benchmark| benchmark.name == wanted) else {
        let names: Vec<_> = BENCHMARKS.iter().map(|benchmark| benchmark.name).collect();
        bail!("benchmark {wanted} not found; available benchmarks: {}", names.join(", "))
    };
    ensure!(options.duration.is_none() || wanted == "soak", "--duration applies only to the benchmark soak");

    let _lock = RunLock::take(paths).await?;
    let result = (benchmark.run)(paths, progress, options).await?;
    std::fs::remove_dir_all(data(paths)).ok();
    let path = paths.checkout().join("target/bench").join(format!("{}.json", benchmark.name));
    let text = serde_json::to_string_pretty(&result)?;
    std::fs::create_dir_all(path.parent().context("the path has no parent")?)?;
    std::fs::write(&path, format!("{text}\n")).with_context(|| format!("write {}", path.display()))?;
    let picture = path.with_extension("png");
    std::fs::write(&picture, chart::png(&result)?).with_context(|| format!("write {}", picture.display()))?;
    progress.finish(&format!("written to {} and {}", path.display(), picture.display()));
    Ok(ExitCode::SUCCESS)
}
