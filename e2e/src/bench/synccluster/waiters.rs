//! What idle workers of a job queue cost, and how soon one of them gets a new job.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::super::rates::{quantile, rounded};
use super::super::resp::Redis;
use super::members::{Members, Program};

const WORKERS: usize = 1000;
const QUEUE: &str = "jobs";
/// Sidekiq's workers ask again after this many seconds.
const TIMEOUT_SECONDS: &str = "2";
const IDLE_TIME: Duration = Duration::from_secs(6);
const JOBS: usize = 500;

pub(super) async fn measure(program: &Program, folder: &Path) -> Result<Value> {
    let members = Members::start(program.system.members(), program, folder).await?;
    let address = members.redis_address().await?;
    let without_workers = idle_percent_of_core(&members).await?;

    let (arrived, mut arrivals) = mpsc::unbounded_channel();
    let mut workers = JoinSet::new();
    for _ in 0..WORKERS {
        workers.spawn(work(Redis::log_in(address).await?, arrived.clone()));
    }
    let with_workers = idle_percent_of_core(&members).await?;

    let mut producer = Redis::log_in(address).await?;
    let mut waits = Vec::new();
    for _ in 0..JOBS {
        let pushed = Instant::now();
        producer.command(&["LPUSH", QUEUE, "job"]).await?;
        tokio::select! {
            arrival = arrivals.recv() => waits.push(arrival.context("no worker is left")? - pushed),
            Some(ended) = workers.join_next() => ended??,
        }
    }
    waits.sort_unstable();

    let wait_ms = |share| rounded(quantile(&waits, share).as_secs_f64() * 1e3);
    Ok(json!({
        "percent_of_core_without_workers": without_workers,
        "percent_of_core_with_workers": with_workers,
        "median_wait_ms": wait_ms(0.5),
        "p99_wait_ms": wait_ms(0.99),
    }))
}

/// Reports when each job has arrived. It ends only with an error.
async fn work(mut client: Redis, arrived: mpsc::UnboundedSender<Instant>) -> Result<()> {
    loop {
        if client.blocking_pop(QUEUE, TIMEOUT_SECONDS).await? {
            arrived.send(Instant::now())?;
        }
    }
}

async fn idle_percent_of_core(members: &Members) -> Result<f64> {
    let before = members.cpu_seconds()?;
    tokio::time::sleep(IDLE_TIME).await;
    Ok(rounded((members.cpu_seconds()? - before) / IDLE_TIME.as_secs_f64() * 100.0))
}
