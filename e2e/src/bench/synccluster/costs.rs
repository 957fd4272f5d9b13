//! What commands of the cache cost: reads, commands on small and large collections, pipelines between distant members, many keys, and idle workers.
//!
//! Redis syncs every write in the tables that have durable keys. The client's member does not lead the first partition.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use quartet_test_support::Link;
use serde_json::{Value, json};

use super::super::rates::{median, rounded};
use super::super::resp::Redis;
use super::super::{data, settings};
use super::members::System::{EightPartitions, Quartet, SyncingRedis};
use super::members::{Members, Program, System};
use super::{libraries, many_keys, reads, set_pipelines, waiters};
use crate::paths::Paths;
use crate::progress::Progress;

const SYSTEMS: [System; 4] = [Quartet, EightPartitions, System::Redis, SyncingRedis];
const TABLES: [(&str, &[System]); 7] = [
    ("reads", &[Quartet, System::Redis]),
    ("collections", &[Quartet, SyncingRedis]),
    ("libraries", &[Quartet, EightPartitions, System::Redis]),
    ("pipelines", &[Quartet, EightPartitions, SyncingRedis]),
    ("set-pipelines", &[Quartet, EightPartitions, System::Redis]),
    ("many-keys", &[Quartet, EightPartitions, SyncingRedis]),
    ("waiters", &[Quartet, SyncingRedis]),
];

const SIZES: [usize; 2] = [100, 100_000];
const FILLED_AT_ONCE: usize = 100;
const COMMANDS: [&str; 5] = ["ZADD", "SADD", "HSET", "HGET", "ZRANK"];
const COMMAND_ROUNDS: usize = 300;

const PIPELINE: usize = 1000;
const PIPELINE_ROUNDS: usize = 3;
/// For each direction. The relay adds to it, so the result also has the time of a single command.
const DELAY: Duration = Duration::from_micros(500);

pub(in crate::bench) async fn run(paths: &Paths, progress: &Progress) -> Result<Value> {
    let tables = settings::selected(settings::TABLES, &TABLES.map(|(name, _)| name))?;
    let systems = settings::selected(settings::SYSTEMS, &SYSTEMS.map(System::name))?;
    let mut programs = Vec::new();
    for system in SYSTEMS.into_iter().filter(|system| systems.contains(&system.name())) {
        programs.push(system.program(paths, progress).await?);
    }

    let mut result = json!({});
    for (table, compared) in TABLES.into_iter().filter(|(name, _)| tables.contains(name)) {
        let mut rows = Vec::new();
        for program in programs.iter().filter(|program| compared.contains(&program.system)) {
            let folder = data(paths).join(table).join(program.system.name());
            let mut row = match table {
                "reads" => Box::pin(reads::measure(program, &folder, progress)).await?,
                "collections" => collections(program, &folder).await?,
                "waiters" => waiters::measure(program, &folder).await?,
                "many-keys" => {
                    let tools = System::Redis.program(paths, progress).await?.path.with_file_name("");
                    many_keys::measure(program, &tools, &folder).await?
                }
                _ => {
                    let mut link = Link::default();
                    let (_members, address) = start_distant(program, &folder, &mut link).await?;
                    match table {
                        "libraries" => libraries::measure(address)?,
                        "set-pipelines" => set_pipelines::measure(program.system.name(), address, progress)?,
                        _ => pipelines(address).await?,
                    }
                }
            };
            row["system"] = json!(program.system.name());
            progress.note(&format!("{table}: {row}"));
            rows.push(row);
        }
        result[table] = rows.into();
    }
    Ok(result)
}

async fn collections(program: &Program, folder: &Path) -> Result<Value> {
    let members = Members::start(program.system.members(), program, folder).await?;
    let mut client = Redis::log_in(members.redis_address().await?).await?;
    for size in SIZES {
        for first in (0..size).step_by(FILLED_AT_ONCE) {
            let numbers = first..first + FILLED_AT_ONCE;
            let pairs: Vec<_> = numbers.map(|number| format!("{number} {number}")).collect();
            let pairs = pairs.join(" ");
            client
                .pipeline(&["ZADD", "SADD", "HSET"].map(|name| format!("{name} {} {pairs}", key(name, size))))
                .await?;
        }
    }

    let mut row = json!({});
    for name in COMMANDS {
        let mut times = SIZES.map(|size| (size, Vec::new()));
        for round in 0..COMMAND_ROUNDS {
            for (size, times) in &mut times {
                times.push(
                    time_command(&mut client, name, &key(name, *size), round * *size / COMMAND_ROUNDS)
                        .await?,
                );
            }
        }
        for (size, times) in times {
            row[format!("{name}_of_{size}_ms")] = json!(rounded(median(&times)));
        }
    }
    Ok(row)
}

/// The first letter of a command tells the type of its key.
fn key(command: &str, size: usize) -> String {
    format!("durable:{command:.1}:{size}")
}

/// A write adds an element that was just removed, so the size stays the same.
async fn time_command(client: &mut Redis, name: &str, key: &str, element: usize) -> Result<f64> {
    let removal = match name {
        "ZADD" => "ZREM",
        "SADD" => "SREM",
        "HSET" => "HDEL",
        _ => return time_ms(client, &[format!("{name} {key} {element}")]).await,
    };
    client.pipeline(&[format!("{removal} {key} {element}")]).await?;
    time_ms(client, &[format!("{name} {key} {element} {element}")]).await
}

/// The link delays the messages between the members of Quartet, or between Redis and its clients. Returns the clients' address.
async fn start_distant(program: &Program, folder: &Path, link: &mut Link) -> Result<(Members, SocketAddr)> {
    let members = Members::start_behind(program.system.members(), program, folder, Some(&mut *link)).await?;
    let mut address = members.redis_address().await?;
    if !program.system.is_quartet() {
        address = link.to(address).await;
    }
    link.set_exact_delay(DELAY);

    // It waits until a new cluster has turned on all its features.
    Redis::log_in(address).await?.command(&["INCR", "started"]).await?;
    Ok((members, address))
}

async fn pipelines(address: SocketAddr) -> Result<Value> {
    let mut client = Redis::log_in(address).await?;

    let mut row = json!({});
    for (name, length, command) in [
        ("SET_ms", PIPELINE, "SET plain:# value"),
        ("SET_NX_ms", PIPELINE, "SET new:# value NX"),
        ("GET_ms", PIPELINE, "GET plain:#"),
        ("single_GET_ms", 1, "GET missing:#"),
    ] {
        let mut times = Vec::new();
        for round in 0..settings::rounds(PIPELINE_ROUNDS)? {
            let commands: Vec<_> =
                (0..length).map(|number| command.replace('#', &format!("{round}:{number}"))).collect();
            times.push(time_ms(&mut client, &commands).await?);
        }
        row[name] = json!(rounded(median(&times)));
    }
    Ok(row)
}

async fn time_ms(client: &mut Redis, commands: &[String]) -> Result<f64> {
    let began = Instant::now();
    client.pipeline(commands).await?;
    Ok(began.elapsed().as_secs_f64() * 1e3)
}
