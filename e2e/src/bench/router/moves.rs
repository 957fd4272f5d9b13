//! A move from one shard to two under TPC-B, compared with a dump and restore of the idle database.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quartet_test_support::{Process, Signal, free_port};
use serde_json::{Value, json};

use super::servers::start_process;
use super::{START_DEADLINE, in_folder, number_after, write};
use crate::bench::settings;
use crate::command::Command;
use crate::machine::{packages, rust};
use crate::paths::Paths;
use crate::progress::Progress;
use crate::wait::until;

const DEADLINE: Duration = Duration::from_mins(30);
/// The size of pgbench's tables for each step of its scale.
const MIB_PER_SCALE: u32 = 15;
const CLIENTS: [&str; 5] = ["-n", "-c", "8", "-M", "prepared"];
const IS_BALANCED: &str =
    "SELECT (SELECT sum(abalance) FROM pgbench_accounts) = (SELECT sum(delta) FROM pgbench_history)";

pub(in crate::bench) async fn run(paths: &Paths, progress: &Progress) -> Result<Value> {
    let mebibytes = settings::value("QUARTET_MOVE_MIB").map_or(Some(1024), |text| text.trim().parse().ok());
    let mebibytes =
        mebibytes.filter(|it| (1..=100_000).contains(it)).context("QUARTET_MOVE_MIB must be 1 to 100000")?;
    packages::install(paths, &[("pgbench", "postgresql")]).await?;
    let node = settings::node(progress, rust::node(paths, rust::RELEASE)).await?;
    let result = in_folder(async |folder| Box::pin(measure(&node, folder, mebibytes)).await).await?;
    progress.note(&result.to_string());
    Ok(result)
}

async fn measure(node: &Path, folder: &Path, mebibytes: u32) -> Result<Value> {
    let (old, uri) = start(node, folder, "moved", 1).await?;
    let scale = mebibytes.div_ceil(MIB_PER_SCALE).to_string();
    Command::new("pgbench").args(["-i", "-I", "dtGvp", "-s", &scale, &uri]).deadline(DEADLINE).text().await?;
    let highest =
        Command::new("pgbench").args(CLIENTS).args(["-T", "10", &uri]).env("LC_ALL", "C").text().await?;
    let rate = (number_after(&highest, "tps =")? / 2.0).round();

    let began = Instant::now();
    let (copy, to) = start(node, folder, "restored", 2).await?;
    let script =
        "set -o pipefail; pg_dump \"$0\" | psql -qX -v ON_ERROR_STOP=1 \"$1\" && psql -qXc ANALYZE \"$1\"";
    Command::new("bash").args(["-c", script, &uri, &to]).deadline(DEADLINE).text().await?;
    let dump = began.elapsed();
    drop((copy, old));
    std::fs::remove_dir_all(folder.join("restored"))?;

    let (_new, uri) = start(node, folder, "moved", 2).await?;
    let (began, mut load) = (Instant::now(), std::process::Command::new("pgbench"));
    load.args(CLIENTS)
        .args(["-T", "3600", "-R", &rate.to_string(), "--log", &uri])
        .env("LC_ALL", "C")
        .current_dir(folder);
    let load = start_process(load, folder.join("load.log"));
    let load_log = folder.join(format!("pgbench_log.{}", load.id().context("pgbench has ended")?));
    let log = logged(folder, "moved", "Ready.").await?;
    let moved = began.elapsed();
    ensure!(log.contains("2 shards"), "the move has not ended:\n{log}");
    // The end of its time.
    load.signal(Signal::ALARM);
    let report = logged(folder, "load", "tps =").await?;
    ensure!(!report.contains("aborted"), "a transaction has failed:\n{report}");
    ensure!(
        Command::new("psql").args(["-XAtc", IS_BALANCED, &uri]).text().await?.trim() == "t",
        "the sums differ"
    );
    Ok(json!({
        "method": "from one shard to two, each with a replica; both times include the creation of the new shards",
        "mebibytes": mebibytes,
        "wanted_per_s": rate,
        "reached_per_s": number_after(&report, "tps =")?,
        "failed_transactions": number_after(&report, "failed transactions:")?,
        "longest_transaction_s": longest(&std::fs::read_to_string(load_log)?),
        "move_s": moved.as_secs_f64(),
        "dump_and_restore_s": dump.as_secs_f64(),
    }))
}

/// Returns its URI when it accepts clients. It moves the data that it finds.
async fn start(node: &Path, folder: &Path, name: &str, shards: u16) -> Result<(Process, String)> {
    let rules = ["pgbench_accounts", "pgbench_history"]
        .map(|table| json!({"table": table, "column": "aid", "hash": {}}));
    let manifest = json!({"kind": "ShardedDatabase", "metadata": {"name": name}, "spec": {
        "shards": shards, "sharding": rules, "moves": {"enabled": true},
        "databases": [{"name": "app"}], "users": [{"name": "app", "database": "app"}],
    }});
    let [port, http] = std::array::from_fn(|_| free_port());
    let mut dev = std::process::Command::new(node);
    let words = format!(
        "dev --members 1 --partitions 1 --http-base {http} --redis-base 0 --storage-base 0 --console off \
         --database 127.0.0.1:{port} --database-spec"
    );
    dev.args(words.split(' '))
        .arg(write(folder, "manifest", &manifest.to_string())?)
        .arg("--data")
        .arg(folder.join(name));
    let dev = start_process(dev, folder.join(format!("{name}.log")));

    let uri = format!("postgresql://app:app@127.0.0.1:{port}/app");
    until("the database", START_DEADLINE, async || {
        Ok(Command::new("psql").args(["-Xc", "SELECT", &uri]).text().await?)
    })
    .await?;
    Ok((dev, uri))
}

/// The log, once it has the text.
async fn logged(folder: &Path, name: &str, text: &str) -> Result<String> {
    until(text, DEADLINE, async || {
        let log = std::fs::read_to_string(folder.join(format!("{name}.log")))?;
        ensure!(log.contains(text), "{log}");
        Ok(log)
    })
    .await
}

/// In seconds, without the time for which pgbench had postponed it.
fn longest(log: &str) -> f64 {
    let microseconds = |line: &str| {
        let field = |at| line.split(' ').nth(at)?.parse::<f64>().ok();
        Some(field(2)? - field(6)?)
    };
    log.lines().filter_map(microseconds).fold(0.0, f64::max) / 1e6
}
