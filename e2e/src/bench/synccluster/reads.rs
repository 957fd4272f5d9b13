//! The CPU time of a pipelined GET in a full cache: first reads, hits, and hits while other keys are evicted.
//!
//! The clients read the *hot* keys through one member. Larger *cold* keys fill the rest of the cache, and only they are
//! evicted.

use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::super::http::Connection;
use super::super::rates::{median, rounded};
use super::super::resp::Redis;
use super::super::settings;
use super::clients::BODY_BYTES;
use super::exchange::{BlockingClient, Exchange, OK};
use super::members::{Members, Program, System};
use crate::progress::Progress;

const ROUNDS: usize = 3;
const CLIENTS: usize = 50;
const PIPELINE: usize = 16;
const HOT_KEYS: usize = 100_000;
/// A prime, so that steps of this size reach each hot key once, and not in the order of the writes.
const STRIDE: usize = 7919;
/// How often the case of hits reads each key.
const HIT_PASSES: usize = 5;

/// The hot keys have no TTL, so that Redis evicts only the cold ones.
const CACHE: &[&str] = &["--evictable-keys hot:*"];
/// More than fit the 64 MiB of the leader.
const COLD_KEYS: usize = 30_000;
const COLD_BYTES: usize = 4096;
const KEYS_AT_ONCE: usize = 200;

/// Longer than a lease, which lasts 2 s.
const LEASES_END: Duration = Duration::from_millis(2500);
/// In each step of a paced case, the clients read some hot keys, and one new cold key may be written.
const STEP: Duration = Duration::from_millis(100);
/// So each hot key is read every 2.5 s. Its own lease has ended by then, and only a shared lease gives a hit.
const STEPS_PER_PASS: usize = 25;
/// An eviction can show its effect only when the current shared lease has ended.
const UNMEASURED_STEPS: usize = 20;
/// Redis gets a limit this far below its size, because its buffers may still shrink.
const REDIS_EXCESS_BYTES: f64 = 262_144.0;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Case {
    /// Each key is read once, after it was written.
    First,
    /// At full speed.
    Hits,
    /// The baseline for the two cases with evictions.
    Paced,
    EvictingUnread,
    /// The member has read all cold keys just before the round, so it holds lines of the evicted ones.
    EvictingRead,
}

/// The first case writes the hot keys. No cold key is read before the last one.
const CASES: [(&str, Case); 5] = [
    ("first_reads", Case::First),
    ("hits", Case::Hits),
    ("paced_without_evictions", Case::Paced),
    ("paced_evicting_unread_keys", Case::EvictingUnread),
    ("paced_evicting_read_keys", Case::EvictingRead),
];

struct Round {
    cpu_us: f64,
    per_second: f64,
    evictions: f64,
}

struct FullCache {
    members: Members,
    readers: Vec<BlockingClient>,
    writer: BlockingClient,
    /// For the commands whose replies are not known in advance.
    control: Redis,
    /// Together, these pipelines read each hot key once.
    pass: Vec<Exchange>,
    /// How many cold keys have been written.
    cold_keys: usize,
}

pub(super) async fn measure(program: &Program, folder: &Path, progress: &Progress) -> Result<Value> {
    let mut cache = FullCache::start(program, folder).await?;
    let mut row = json!({"idle_cpu_us_per_paced_get": rounded(cache.idle_cpu_us().await?)});
    cache.write_cold_keys(COLD_KEYS)?;

    for (name, case) in CASES {
        let mut rounds = Vec::new();
        for _ in 0..settings::rounds(ROUNDS)? {
            cache.prepare(case).await.context(name)?;
            rounds.push(cache.round(case).await.context(name)?);
        }

        let all = |figure: fn(&Round) -> f64| rounds.iter().map(figure).map(rounded).collect::<Vec<_>>();
        let of = |figure: fn(&Round) -> f64| rounded(median(&all(figure)));
        row[name] = json!({
            "cpu_us_per_get": of(|round| round.cpu_us), "all_cpu_us": all(|round| round.cpu_us),
            "get_per_s": of(|round| round.per_second), "evictions": of(|round| round.evictions),
        });
        progress.note(&format!("{} {name}: {}", program.system.name(), row[name]));
    }
    Ok(row)
}

impl Case {
    fn evicts(self) -> bool {
        matches!(self, Self::EvictingUnread | Self::EvictingRead)
    }
}

impl FullCache {
    async fn start(program: &Program, folder: &Path) -> Result<Self> {
        let program = Program { cache: CACHE, ..program.clone() };
        let members = Members::start(program.system.members(), &program, folder).await?;
        let address = members.redis_address().await?;
        let mut control = Redis::log_in(address).await?;
        // It waits until a new cluster has turned on all its features.
        control.command(&["INCR", "started"]).await?;

        let value = "x".repeat(BODY_BYTES);
        let keys: Vec<_> = (0..HOT_KEYS).map(|number| hot_key(number * STRIDE % HOT_KEYS)).collect();
        let gets = |keys: &[String]| Exchange::pipeline(keys.iter().map(|key| Exchange::get(key, &value)));
        let pass = keys.chunks(PIPELINE).map(gets).collect();

        let readers = (0..CLIENTS).map(|_| BlockingClient::log_in(address)).collect::<Result<_>>()?;
        Ok(Self { members, readers, writer: BlockingClient::log_in(address)?, control, pass, cold_keys: 0 })
    }

    fn is_redis(&self) -> bool {
        self.members.system() == System::Redis
    }

    /// The part of a paced case's figure that the servers use without any client.
    async fn idle_cpu_us(&self) -> Result<f64> {
        let before = self.members.cpu_seconds()?;
        sleep(STEP * u32::try_from(STEPS_PER_PASS)?).await;
        Ok((self.members.cpu_seconds()? - before) * 1e6 / f64::from(u32::try_from(HOT_KEYS)?))
    }

    async fn prepare(&mut self, case: Case) -> Result<()> {
        if case == Case::First {
            self.write_hot_keys()?;
            sleep(LEASES_END).await;
            return Ok(());
        }

        let needs_shared_leases = !self.is_redis() && case != Case::Hits;
        if needs_shared_leases {
            // A shared lease covers a line for a minute at most. Lines of earlier rounds could end during this one.
            sleep(LEASES_END).await;
        }
        if case == Case::EvictingRead {
            let gets: Vec<_> =
                (0..self.cold_keys).map(|number| format!("GET {}", cold_key(number))).collect();
            for some in gets.chunks(KEYS_AT_ONCE) {
                self.control.pipeline(some).await?;
            }
        }
        read(&mut self.readers, &self.pass)?;

        if self.is_redis() && case.evicts() {
            self.limit_redis().await?;
        }
        if needs_shared_leases {
            self.run_steps(0..UNMEASURED_STEPS, case).await?;
        }
        Ok(())
    }

    async fn round(&mut self, case: Case) -> Result<Round> {
        let passes = match case {
            Case::First => 1,
            Case::Hits => HIT_PASSES,
            _ if self.is_redis() => 1,
            _ => 2,
        };
        let before = self.evictions().await?;
        let cpu_before = self.members.cpu_seconds()?;
        let began = Instant::now();

        if matches!(case, Case::First | Case::Hits) {
            (0..passes).try_for_each(|_| read(&mut self.readers, &self.pass))?;
        } else {
            self.run_steps(UNMEASURED_STEPS..UNMEASURED_STEPS + passes * STEPS_PER_PASS, case).await?;
        }

        let seconds = began.elapsed().as_secs_f64();
        let cpu_seconds = self.members.cpu_seconds()? - cpu_before;
        let evictions = self.evictions().await? - before;

        // The buffers of Redis count towards its limit, so its evictions do not follow the writes exactly.
        let is_as_planned = self.is_redis() || (evictions > 0.0) == case.evicts();
        ensure!(is_as_planned, "the members evicted {evictions} keys, which does not fit this case");

        let reads = f64::from(u32::try_from(passes * HOT_KEYS)?);
        Ok(Round { cpu_us: cpu_seconds * 1e6 / reads, per_second: reads / seconds, evictions })
    }

    async fn run_steps(&mut self, steps: Range<usize>, case: Case) -> Result<()> {
        let length = self.pass.len() / STEPS_PER_PASS;
        let mut ticks = interval(STEP);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.tick().await;

        for step in steps {
            if case.evicts() {
                self.write_cold_keys(1)?;
            }
            let first = step % STEPS_PER_PASS * length;
            read(&mut self.readers, &self.pass[first..first + length])?;
            ticks.tick().await;
        }
        Ok(())
    }

    fn write_hot_keys(&mut self) -> Result<()> {
        let value = "x".repeat(BODY_BYTES);
        let keys: Vec<_> = (0..HOT_KEYS).map(hot_key).collect();
        for some in keys.chunks(KEYS_AT_ONCE) {
            self.writer.run(&Exchange::mset(some, &value))?;
        }
        Ok(())
    }

    fn write_cold_keys(&mut self, count: usize) -> Result<()> {
        let value = "x".repeat(COLD_BYTES);
        let keys: Vec<_> = (self.cold_keys..self.cold_keys + count).map(cold_key).collect();
        for some in keys.chunks(KEYS_AT_ONCE) {
            let sets = some.iter().map(|key| Exchange::of(&["SET", key, &value, "EX", "3600"], OK));
            self.writer.run(&Exchange::pipeline(sets))?;
        }
        self.cold_keys += count;
        Ok(())
    }

    /// Redis only estimates the order of use, and could evict a hot key. So it may evict only keys with a TTL: the cold ones.
    async fn limit_redis(&mut self) -> Result<()> {
        let used = figure(&self.control.text(&["INFO", "memory"]).await?, "used_memory:")?;
        let limit = format!("{:.0}", used - REDIS_EXCESS_BYTES);
        self.control
            .command(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru", "maxmemory", &limit])
            .await
    }

    async fn evictions(&mut self) -> Result<f64> {
        if self.is_redis() {
            let stats = self.control.text(&["INFO", "stats"]).await?;
            return figure(&stats, "evicted_keys:");
        }

        let mut count = 0.0;
        for address in self.members.addresses() {
            let metrics = String::from_utf8(Connection::open(address).await?.get("/metrics").await?.1)?;
            count += figure(&metrics, "cache_evictions_total ")?;
        }
        Ok(count)
    }
}

/// The clients take turns. Each sends its next pipeline when it has the replies to its last one.
fn read(clients: &mut [BlockingClient], pipelines: &[Exchange]) -> Result<()> {
    let count = clients.len();
    for turn in 0..pipelines.len() + count {
        let client = &mut clients[turn % count];
        if turn >= count {
            client.receive(&pipelines[turn - count])?;
        }
        if let Some(next) = pipelines.get(turn) {
            client.send(next)?;
        }
    }
    Ok(())
}

fn hot_key(number: usize) -> String {
    format!("hot:{number}")
}

fn cold_key(number: usize) -> String {
    format!("cold:{number}")
}

/// The number in the line that begins with `prefix`.
fn figure(report: &str, prefix: &str) -> Result<f64> {
    let found = report.lines().find_map(|line| line.strip_prefix(prefix)?.parse().ok());
    found.with_context(|| format!("the server does not report {prefix}"))
}
