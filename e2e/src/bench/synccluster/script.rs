//! The script of a rate limiter, measured with `redis-benchmark`.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::super::rates::Run;
use super::members::Members;
use super::redis::{KEYS_PER_COMMAND, batches_in, benchmark};
use crate::command::Command;

pub(super) const CACHE: &[&str] = &["--durable-keys durable:*", "--evictable-keys evictable:*"];

const SCRIPT: &str = "local count = redis.call('INCR', KEYS[1])
if count == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
if count > tonumber(ARGV[2]) then return 0 end
return 1";
/// Longer than the benchmark, so that the counters hold all calls.
const WINDOW_MS: u32 = 3_600_000;
const LIMIT: u32 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keys {
    OneDurable,
    ManyEvictable,
}

/// All clients connect to one member. `tools` is the folder with the programs of Redis.
pub(super) async fn measure(
    tools: &Path,
    members: &Members,
    keys: Keys,
    clients: usize,
    duration: Duration,
) -> Result<Run> {
    let options = members.redis_options().await?;
    let cli = || Command::new(tools.join("redis-cli")).args(&options);
    let (prefix, count) = match keys {
        Keys::OneDurable => ("durable", 1),
        Keys::ManyEvictable => ("evictable", 10_000),
    };
    // As `redis-benchmark` names them.
    let names: Vec<_> = (0..count).map(|number| format!("{prefix}:{number:012}")).collect();
    let counted = async || {
        let mut sum = 0;
        for some in names.chunks(KEYS_PER_COMMAND) {
            for counter in cli().arg("MGET").args(some).text().await?.lines().filter(|line| !line.is_empty())
            {
                sum += counter.parse::<u32>().with_context(|| format!("MGET returned {counter}"))?;
            }
        }
        anyhow::Ok(f64::from(sum))
    };

    let hash = cli().args(["SCRIPT", "LOAD", SCRIPT]).text().await?;
    let hash = hash.trim();
    ensure!(hash.len() == 40, "SCRIPT LOAD returned {hash}");
    let work = format!("-r {count} EVALSHA {hash} 1 {prefix}:__rand_int__ {WINDOW_MS} {LIMIT}");
    let batch = f64::from(u32::try_from(clients)?);
    let first = benchmark(tools, members, clients, batch * 4.0 + 100.0, &work).await?;

    let (calls, before) = (batches_in(duration, &first) * batch, counted().await?);
    let run = benchmark(tools, members, clients, calls, &work).await?;
    let added = counted().await? - before;
    ensure!((added - calls).abs() < 0.5, "the script has counted {added} of {calls} calls");
    Ok(run)
}
