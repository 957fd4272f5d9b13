//! What many durable keys cost: while they are loaded, and for a full SCAN.

use std::cell::Cell;
use std::collections::HashSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use serde_json::{Value, json};

use super::super::rates::rounded;
use super::super::resp::Redis;
use super::members::{Members, Program, System};
use crate::command::Command;
use crate::wait::until;

const KEYS: usize = 300_000;
const VALUE_BYTES: usize = 500;
/// The keys fill about half of the room.
const CACHE: &[&str] = &["--cache-max-bytes 1Gi", "--memory-limit 4Gi", "--durable-keys durable:*"];
const LOADERS: usize = 16;
const KEYS_PER_COMMAND: usize = 100;
/// So many that they reach all partitions.
const PROBED_KEYS: usize = 32;
/// Paces the probe, so that it leaves the cores to the load.
const PROBE_PAUSE: Duration = Duration::from_millis(2);
const DEADLINE: Duration = Duration::from_mins(1);

/// `tools` is the folder with the programs of Redis.
pub(super) async fn measure(program: &Program, tools: &Path, folder: &Path) -> Result<Value> {
    let program = Program { cache: CACHE, ..program.clone() };
    let members = Members::start(program.system.members(), &program, folder).await?;
    let address = members.redis_address().await?;
    let (repeated, is_loaded) = (Cell::new(0), Cell::new(false));
    let writer = || Writer { address, connection: None, repeated: &repeated };
    // It waits until a new cluster has turned on all its features.
    Redis::log_in(address).await?.command(&["INCR", "started"]).await?;

    let (terms_before, cpu, began) = (terms(&members).await?, members.cpu_seconds()?, Instant::now());
    let loading = async {
        try_join_all((0..LOADERS).map(|number| load(writer(), number))).await?;
        is_loaded.set(true);
        anyhow::Ok(began.elapsed())
    };
    let (loading, pause) = tokio::try_join!(loading, probe(writer(), &is_loaded))?;
    let load_cpu_s = members.cpu_seconds()? - cpu;
    let elections = terms(&members).await? - terms_before;

    let (scanning, scan_cpu_s) = scan(&members, tools).await?;
    Ok(json!({
        "keys": KEYS, "load_s": rounded(loading.as_secs_f64()), "load_cpu_s": rounded(load_cpu_s),
        "longest_pause_s": rounded(pause.as_secs_f64()), "elections": elections, "repeated_writes": repeated.get(),
        "scan_s": rounded(scanning.as_secs_f64()), "scan_cpu_s": rounded(scan_cpu_s),
    }))
}

fn key(number: usize) -> String {
    format!("durable:key:{number}")
}

/// Repeats a write that fails, as it may in an election.
struct Writer<'a> {
    address: SocketAddr,
    connection: Option<Redis>,
    repeated: &'a Cell<usize>,
}

impl Writer<'_> {
    async fn write(&mut self, words: &[&str]) -> Result<()> {
        let mut attempts = 0;
        until("a write", DEADLINE, async || {
            attempts += 1;
            let mut connection = match self.connection.take() {
                Some(connection) => connection,
                None => Redis::log_in(self.address).await?,
            };
            connection.command(words).await?;
            self.connection = Some(connection);
            Ok(())
        })
        .await?;
        self.repeated.set(self.repeated.get() + attempts - 1);
        Ok(())
    }
}

async fn load(mut writer: Writer<'_>, number: usize) -> Result<()> {
    let value = "x".repeat(VALUE_BYTES);
    for first in (0..KEYS).step_by(KEYS_PER_COMMAND).skip(number).step_by(LOADERS) {
        let keys: Vec<_> = (first..first + KEYS_PER_COMMAND).map(key).collect();
        let mut words = vec!["MSET"];
        words.extend(keys.iter().flat_map(|key| [key.as_str(), value.as_str()]));
        writer.write(&words).await?;
    }
    Ok(())
}

/// The longest time that a small durable write takes until all keys are loaded.
async fn probe(mut writer: Writer<'_>, is_loaded: &Cell<bool>) -> Result<Duration> {
    let mut longest = Duration::ZERO;
    for number in (0..PROBED_KEYS).cycle().take_while(|_| !is_loaded.get()) {
        let began = Instant::now();
        writer.write(&["SET", &format!("durable:probe:{number}"), "x"]).await?;
        longest = longest.max(began.elapsed());
        tokio::time::sleep(PROBE_PAUSE).await;
    }
    Ok(longest)
}

/// The sum of the terms of all partitions. Each election adds one.
async fn terms(members: &Members) -> Result<u64> {
    if members.system() == System::SyncingRedis {
        return Ok(0);
    }
    Ok(members.status().await?.partitions.iter().map(|partition| partition.term).sum())
}

/// Returns its duration, and the servers' CPU time in seconds.
async fn scan(members: &Members, tools: &Path) -> Result<(Duration, f64)> {
    let cli = Command::new(tools.join("redis-cli")).args(members.redis_options().await?);
    let (cpu, began) = (members.cpu_seconds()?, Instant::now());
    let names = cli.args(["--scan", "--count", "1000"]).deadline(super::redis::DEADLINE).text().await?;
    let cost = (began.elapsed(), members.cpu_seconds()? - cpu);

    let names: HashSet<_> = names.lines().collect();
    let found = (0..KEYS).filter(|number| names.contains(key(*number).as_str())).count();
    ensure!(found == KEYS, "SCAN returned {found} of {KEYS} keys");
    Ok(cost)
}
