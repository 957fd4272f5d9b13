//! The router of a ShardedDatabase, with and without TLS, compared with PgBouncer and with direct connections, as
//! processes on this machine.
//!
//! Each shard has a synchronous replica, as by default. One more database shows what `mode: async` saves.
//! The other two use the server of shard 0. They get unsharded tables where the router writes on both shards.

mod cpu_limit;
mod distance;
pub(super) mod lookups;
mod migrations;
pub(super) mod moves;
mod scaling;
mod servers;
pub(super) mod tpch;
pub(super) mod work;
mod workloads;

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quartet_client::database::Mode;
use quartet_test_support::Process;
use quartet_test_support::sharded::PASSWORD;
use serde_json::{Value, json};

use super::rates::median;
use super::{processor, settings};
use crate::command::Command;
use crate::machine::{packages, rust};
use crate::paths::Paths;
use crate::progress::Progress;
use crate::wait::until;
use servers::{Database, Layout, Pooling, scram_secret, start_pgbouncer};

const PROGRAMS: &[(&str, &str)] = &[("pgbench", "postgresql"), ("pgbouncer", "pgbouncer")];
const PARTS: [&str; 9] = [
    "idle_clients",
    "select_prepared",
    "select_new_text",
    "connections",
    "tpc_b",
    "copy_rows",
    SCALING,
    DISTANT,
    MIGRATIONS,
];
const SCALING: &str = "scaling";
const DISTANT: &str = "distant";
const MIGRATIONS: &str = "migrations";
const ROUNDS: usize = 3;
const IDLE_CLIENTS: u32 = 5000;
const COPIED_ROWS: u32 = 300_000;
const START_DEADLINE: Duration = Duration::from_mins(2);

const CREATE_DATA: &str = "CREATE TABLE IF NOT EXISTS data (id bigint PRIMARY KEY, value text)";
const CREATE_REPLICAS: &str = "CREATE OR REPLACE FUNCTION replicas() RETURNS bigint LANGUAGE sql AS
    'SELECT count(*) FROM pg_stat_replication WHERE NOT EXISTS (TABLE pg_stat_progress_basebackup)'";
const FILL_DATA: &str = "INSERT INTO data SELECT id, md5(id::text) FROM generate_series(1, 100000) AS id";

/// `@` is `sharded` or `plain`.
const TABLES: &str = "CREATE TABLE @_accounts (id int PRIMARY KEY, balance int);
    CREATE TABLE @_tellers (id int PRIMARY KEY, balance int);
    CREATE TABLE @_branches (id int PRIMARY KEY, balance int);
    CREATE TABLE @_history (account int, teller int, branch int, delta int, made timestamp);
    CREATE TABLE @_copied (id bigint PRIMARY KEY, value text);
    INSERT INTO @_accounts SELECT id, 0 FROM generate_series(1, 100000) AS id;
    INSERT INTO @_tellers SELECT id, 0 FROM generate_series(1, 500) AS id;
    INSERT INTO @_branches SELECT id, 0 FROM generate_series(1, 50) AS id";

const SELECT: &str = "\\set id random(1, 100000)\nSELECT value FROM data WHERE id = :id;\n";
const TPC_B: &str = r"\set account random(1, 100000)
\set teller random(1, 500)
\set branch random(1, 50)
\set delta random(-5000, 5000)
BEGIN;
UPDATE @_accounts SET balance = balance + :delta WHERE id = :account;
SELECT balance FROM @_accounts WHERE id = :account;
UPDATE @_tellers SET balance = balance + :delta WHERE id = :teller;
UPDATE @_branches SET balance = balance + :delta WHERE id = :branch;
INSERT INTO @_history VALUES (:account, :teller, :branch, :delta, CURRENT_TIMESTAMP);
END;
";

/// Name, script and options of pgbench.
const WORKLOADS: [(&str, &str, &str); 4] = [
    ("select_prepared", SELECT, "-M prepared"),
    ("select_new_text", SELECT, "-M simple"),
    ("connections", SELECT, "-M simple --connect"),
    ("tpc_b", TPC_B, "-M prepared"),
];

struct System<'a> {
    name: &'static str,
    port: u16,
    tables: &'static str,
    proxy: Option<&'a Process>,
    /// With TLS, the file with the CA.
    ca: Option<&'a Path>,
}

pub(super) async fn run(paths: &Paths, progress: &Progress) -> Result<Value> {
    let wanted = settings::selected(settings::TABLES, &PARTS)?;
    packages::install(paths, PROGRAMS).await?;
    let node = settings::node(progress, rust::installed_node(paths)).await?;
    in_folder(async |folder| {
        let mut result = json!({});
        if wanted.iter().any(|part| ![SCALING, DISTANT, MIGRATIONS].contains(part)) {
            result = measure(&node, folder, &wanted, progress).await?;
        }
        if wanted.contains(&SCALING) {
            result[SCALING] = scaling::measure(&node, folder).await?;
            progress.note(&format!("{SCALING}: {}", result[SCALING]));
        }
        if wanted.contains(&DISTANT) {
            distance::measure(&node, folder, progress, &mut result).await?;
        }
        if wanted.contains(&MIGRATIONS) {
            migrations::measure(paths, &node, folder, progress, &mut result).await?;
        }
        Ok(result)
    })
    .await
}

/// The folder is kept after an error.
pub(super) async fn in_folder(measure: impl AsyncFnOnce(&Path) -> Result<Value>) -> Result<Value> {
    // The servers do not run as root, and may have no access to the checkout.
    let folder = std::env::temp_dir().join(format!("quartet-bench-{}", std::process::id()));
    std::fs::create_dir_all(&folder)?;
    let result = measure(&folder).await;
    let result = result.with_context(|| format!("the logs are in {}", folder.display()))?;
    std::fs::remove_dir_all(&folder)?;
    Ok(result)
}

async fn measure(node: &Path, folder: &Path, wanted: &[&str], progress: &Progress) -> Result<Value> {
    let layout = Layout { instances: 2, ..Layout::without_replicas(2) };
    let plain = Database::start(node, &folder.join("plain"), layout)?;
    let router = System::router("router", &plain);
    let direct = router.direct().await?;
    let secret = scram_secret(direct.port).await?;
    let (pgbouncer, port) = start_pgbouncer(direct.port, &secret, Pooling::Sessions, folder)?;
    let bouncer = System { name: "PgBouncer", port, proxy: Some(&pgbouncer), ..direct };
    until("PgBouncer", START_DEADLINE, async || bouncer.sql("SELECT 1").await).await?;
    let secured = Database::start(node, &folder.join("tls"), Layout { is_secured: true, ..layout })?;
    let secured = System::router("router with TLS", &secured);
    let whole = Database::start(node, &folder.join("whole"), Layout { shards: 1, ..layout })?;
    let whole = System::router("router with one shard", &whole);
    let asynchronous = Database::start(node, &folder.join("async"), Layout { mode: Mode::Async, ..layout })?;
    let asynchronous = System::router("router with mode: async", &asynchronous);
    for system in [&router, &secured, &whole, &asynchronous] {
        until("all shards", START_DEADLINE, async || system.sql(CREATE_DATA).await).await?;
        until("the replicas", START_DEADLINE, async || system.check_replicas().await).await?;
    }
    let encrypted = secured.sql("SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()").await?;
    ensure!(encrypted.trim() == "t", "the router's connection to a shard has no TLS: {encrypted}");

    // First, because filling the tables raises the router's highest memory. The clients can fill the pool, so they must not
    // use the database whose server also takes direct connections.
    let mut result = json!({});
    if wanted.contains(&"idle_clients") {
        result["idle_clients"] = idle_clients(&asynchronous, folder).await?;
        progress.note(&result.to_string());
    }
    router.sql(&TABLES.replace('@', "plain")).await?;
    for system in [&router, &secured, &whole, &asynchronous] {
        for sql in [FILL_DATA, &TABLES.replace('@', "sharded"), "VACUUM ANALYZE"] {
            system.sql(sql).await?;
        }
    }
    let systems = [direct, bouncer, whole, router, secured, asynchronous];
    for (name, script, options) in WORKLOADS.into_iter().filter(|(name, ..)| wanted.contains(name)) {
        // Fills the pools.
        for system in &systems {
            system.pgbench(script, options, 1, folder).await?;
        }
        result[name] = compare(&systems, async |it| it.pgbench(script, options, 4, folder).await).await?;
        progress.note(&format!("{name}: {}", result[name]));
    }
    if wanted.contains(&"copy_rows") {
        let mut rows = String::new();
        (1..=COPIED_ROWS).try_for_each(|id| writeln!(rows, "{id}\t{id:0100}"))?;
        let file = write(folder, "rows", &rows)?;
        result["copy_rows"] = compare(&systems, async |it| it.copy(&file).await).await?;
        progress.note(&format!("copy_rows: {}", result["copy_rows"]));
    }
    Ok(result)
}

/// Medians of alternating rounds. `work` returns the number of its operations, and their rate.
async fn compare(
    systems: &[System<'_>],
    work: impl AsyncFn(&System<'_>) -> Result<(f64, f64)>,
) -> Result<Value> {
    let mut runs = vec![(Vec::new(), Vec::new()); systems.len()];
    for _ in 0..settings::rounds(ROUNDS)? {
        for (system, (rates, cpu_us)) in systems.iter().zip(&mut runs) {
            let before = system.cpu_seconds()?;
            let (count, rate) = work(system).await.context(system.name)?;
            rates.push(rate);
            cpu_us.push((system.cpu_seconds()? - before) * 1e6 / count);
        }
    }
    let rows = systems.iter().zip(&runs).map(|(system, (rates, cpu_us))| {
        let cpu_us = (median(cpu_us) * 10.0).round() / 10.0;
        json!({"system": system.name, "per_s": median(rates).round(), "proxy_cpu_us": cpu_us})
    });
    Ok(rows.collect())
}

/// All clients connect, and then run two statements each within five seconds.
async fn idle_clients(router: &System<'_>, folder: &Path) -> Result<Value> {
    let process = router.proxy.context("the system has no router")?;
    let script = write(folder, "script", "SELECT 1;\n")?;
    let memory_mib = |line: &str| processor::memory_mib(&[processor::folder(process)?], line);
    let before = memory_mib("VmRSS:")?;
    let pgbench =
        Command::new("sh").args(["-c", "ulimit -n $(ulimit -Hn) && exec pgbench \"$@\"", "pgbench"]);
    let pgbench =
        pgbench.args(["-n", "-M", "prepared", "-j", "2", "-t", "2", "-R", "2000", "-f"]).arg(script);
    pgbench.args(["-c", &IDLE_CLIENTS.to_string(), &router.uri()]).deadline(START_DEADLINE).text().await?;
    let each = (memory_mib("VmHWM:")? - before) * 1024.0 / f64::from(IDLE_CLIENTS);
    Ok(json!({"clients": IDLE_CLIENTS, "kib_each": (each * 10.0).round() / 10.0}))
}

impl<'a> System<'a> {
    fn router(name: &'static str, database: &'a Database) -> Self {
        let Database { router, ca, .. } = database;
        Self { name, port: router.port, tables: "sharded", proxy: Some(&router.process), ca: ca.as_deref() }
    }

    /// The primary of shard 0. Waits for it.
    async fn direct(&self) -> Result<Self> {
        let port = until("the database", START_DEADLINE, async || self.sql("SHOW port").await).await?;
        Ok(Self { name: "directly", port: port.trim().parse()?, tables: "plain", proxy: None, ca: None })
    }

    async fn check_replicas(&self) -> Result<()> {
        self.sql(CREATE_REPLICAS).await?;
        // A key of each shard.
        for id in [1, 100_001] {
            let count = self.sql(&format!("SELECT count(*) + replicas() FROM data WHERE id = {id}")).await?;
            ensure!(count.trim() == "1", "the shard of key {id} has no replica");
        }
        // A database without code is the usual case for the pool.
        self.sql("DROP FUNCTION replicas").await.map(drop)
    }

    fn uri(&self) -> String {
        let mode =
            self.ca.map_or("disable".to_owned(), |ca| format!("verify-full&sslrootcert={}", ca.display()));
        format!("postgresql://app:{PASSWORD}@127.0.0.1:{}/app?sslmode={mode}", self.port)
    }

    fn cpu_seconds(&self) -> Result<f64> {
        self.proxy.map_or(Ok(0.0), |proxy| processor::of_process(&processor::folder(proxy)?))
    }

    async fn sql(&self, sql: &str) -> Result<String> {
        Ok(Command::new("psql").args(["-XAt", "-c", sql, &self.uri()]).text().await?)
    }

    async fn pgbench(&self, script: &str, options: &str, seconds: u32, folder: &Path) -> Result<(f64, f64)> {
        let script = write(folder, "script", &script.replace('@', self.tables))?;
        let pgbench = Command::new("pgbench").args(["-n", "-c", "16", "-j", "2", "-T", &seconds.to_string()]);
        let pgbench = pgbench.args(options.split(' '));
        let report = pgbench.arg("-f").arg(script).arg(self.uri()).env("LC_ALL", "C").text().await?;
        Ok((number_after(&report, "actually processed:")?, number_after(&report, "tps =")?))
    }

    async fn copy(&self, file: &Path) -> Result<(f64, f64)> {
        self.sql(&format!("TRUNCATE {}_copied", self.tables)).await?;
        let began = Instant::now();
        self.sql(&format!("\\copy {}_copied FROM '{}'", self.tables, file.display())).await?;
        Ok((COPIED_ROWS.into(), f64::from(COPIED_ROWS) / began.elapsed().as_secs_f64()))
    }
}

fn number_after(text: &str, label: &str) -> Result<f64> {
    let number = text.split_once(label).and_then(|(_, rest)| rest.split_whitespace().next()?.parse().ok());
    number.with_context(|| format!("no number after \"{label}\" in:\n{text}"))
}

fn write(folder: &Path, name: &str, content: &str) -> Result<PathBuf> {
    let path = folder.join(name);
    std::fs::write(&path, content).with_context(|| format!("write {}", path.display()))?;
    Ok(path)
}
