//! Benchmarks of SyncCluster: time until Ready, failover, and the throughput of locks, queues and the cache.

pub(super) mod backlog;
mod clients;
pub(super) mod costs;
mod etcd;
mod exchange;
mod failover;
mod jetstream;
mod libraries;
mod many_keys;
mod members;
pub(super) mod peers;
mod reads;
mod redis;
mod script;
mod set_pipelines;
mod side;
mod waiters;

use std::path::Path;

use anyhow::Result;
use serde_json::{Value, json};

use super::rates::{self, Length, Plan};
use crate::args::Up;
use crate::paths::Paths;
use crate::progress::Progress;
use crate::stage::Stage;
use crate::up;
use clients::Work;
use members::{Members, System};
use side::Side;

/// All benchmarks with comparisons.
pub(super) async fn run(paths: &Paths, progress: &Progress) -> Result<Value> {
    Ok(json!({
        "peers": peers::run(paths, progress).await?,
        "failover": failover(paths, progress).await?,
        "kind": kind(paths, progress).await?["kind"],
    }))
}

/// The benchmarks on kind.
pub(super) async fn kind(paths: &Paths, progress: &Progress) -> Result<Value> {
    let test_cluster = up::bring_up(paths, progress, &Up::released()).await?;
    let stage = Stage::create(test_cluster.client, "bench-synccluster", test_cluster.images).await?;
    let figures = failover::on_kind(&stage, progress).await?;
    stage.clear().await?;
    Ok(json!({"kind": figures}))
}

/// A fixed number of operations per client, with three members and with one.
pub(super) async fn load(paths: &Paths, progress: &Progress) -> Result<Value> {
    let (quartet, folder) = (System::Quartet.program(paths, progress).await?, super::data(paths));
    let three = Members::start(3, &quartet, &folder.join("three")).await?;
    let one = Members::start(1, &quartet, &folder.join("one")).await?;
    let mut tables = serde_json::Map::new();
    let (clients, operations) = (30, 500);
    let length = Length::Operations(clients * operations);
    for (work, operation) in [(Work::Lock, "lock"), (Work::Deliver, "message"), (Work::Cache, "value")] {
        let sides = [("three members", &three), ("one member", &one)];
        let sides = sides.map(|(name, members)| Side::new(name, members, work, Path::new("")));
        let plan = Plan { operation, clients: &[clients], rounds: 3, length };
        tables.insert(operation.to_owned(), rates::compare(&sides, &plan, progress).await?);
    }
    Ok(json!({
        "method": "closed-loop clients with a connection each, spread over the members; members and clients on this \
            machine; medians of alternating rounds",
        "processors": std::thread::available_parallelism().map_or(0, std::num::NonZero::get),
        "clients": clients, "operations_of_each": operations, "load": tables,
    }))
}

/// Failover, compared with etcd.
pub(super) async fn failover(paths: &Paths, progress: &Progress) -> Result<Value> {
    let programs =
        [System::QuartetOpen.program(paths, progress).await?, System::Etcd.program(paths, progress).await?];
    Ok(json!({
        "method": "three members each on this machine; kill -9 of the leader, longest time without a response of a \
            partition that it led, probed every 10 ms",
        "etcd": "its defaults: heartbeats every 100 ms, elections after 1 s",
        "failover": failover::of_processes(&programs, &super::data(paths), progress).await?,
    }))
}
