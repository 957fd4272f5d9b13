//! The router of a ShardedDatabase compared with PgBouncer and with direct connections, as processes on this machine.
//!
//! The other two use the server of shard 0. They get unsharded tables where the router writes on both shards.

use std::fmt::Write;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::processor;
use super::rates::median;
use crate::command::Command;
use crate::machine::{packages, rust};
use crate::paths::Paths;
use crate::progress::Progress;
use crate::wait::until;

const PROGRAMS: &[(&str, &str)] = &[("pgbench", "postgresql"), ("pgbouncer", "pgbouncer")];
const ROUNDS: usize = 3;
const IDLE_CLIENTS: u32 = 5000;
const COPIED_ROWS: u32 = 300_000;
const START_DEADLINE: Duration = Duration::from_mins(2);

const SPEC: &str = "
kind: ShardedDatabase
metadata: {name: bench}
spec:
  shards: 2
  replicasPerShard: 0
  databases: [{name: app}]
  users: [{name: app, database: app}]
  sharding:
    - {table: data, column: id, range: [{shard: 0, to: 100001}, {shard: 1, from: 100001}]}
    - {table: sharded_accounts, column: id, hash: {}}
    - {table: sharded_tellers, column: id, hash: {}}
    - {table: sharded_branches, column: id, hash: {}}
    - {table: sharded_history, column: account, hash: {}}
    - {table: sharded_copied, column: id, hash: {}}
";

const DATA: &str = "CREATE TABLE data (id bigint PRIMARY KEY, value text);
    INSERT INTO data SELECT id, md5(id::text) FROM generate_series(1, 100000) AS id";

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

/// Name, script and protocol.
const WORKLOADS: [(&str, &str, &str); 3] = [
    ("select_prepared", SELECT, "prepared"),
    ("select_new_text", SELECT, "simple"),
    ("tpc_b", TPC_B, "prepared"),
];

/// Stopped when it is dropped. `dev` then stops its servers.
struct Process(std::process::Child);

struct System<'a> {
    name: &'static str,
    port: u16,
    tables: &'static str,
    proxy: Option<&'a Process>,
}

pub(super) async fn run(paths: &Paths, progress: &Progress) -> Result<Value> {
    packages::install(paths, PROGRAMS).await?;
    let node = rust::installed_node(paths).await?;
    // The servers do not run as root, and may have no access to the checkout.
    let folder = std::env::temp_dir().join(format!("quartet-bench-{}", std::process::id()));
    std::fs::create_dir_all(&folder)?;
    let result = measure(&node, &folder, progress).await;
    let result = result.with_context(|| format!("the logs are in {}", folder.display()))?;
    std::fs::remove_dir_all(&folder)?;
    Ok(result)
}

async fn measure(node: &Path, folder: &Path, progress: &Progress) -> Result<Value> {
    let (dev, port) = start_database(node, folder)?;
    let router = System { name: "router", port, tables: "sharded", proxy: Some(&dev) };
    let port = until("the database", START_DEADLINE, async || router.sql("SHOW port").await).await?;
    let direct = System { name: "directly", port: port.trim().parse()?, tables: "plain", proxy: None };
    let (pgbouncer, port) = start_pgbouncer(direct.port, folder)?;
    let bouncer = System { name: "PgBouncer", port, tables: "plain", proxy: Some(&pgbouncer) };
    until("PgBouncer", START_DEADLINE, async || bouncer.sql("SELECT 1").await).await?;

    // First, because filling the tables raises the router's highest memory.
    let mut result = json!({"idle_clients": idle_clients(&router, &dev, folder).await?});
    progress.note(&result.to_string());
    for sql in [DATA, &TABLES.replace('@', "sharded"), &TABLES.replace('@', "plain"), "VACUUM ANALYZE"] {
        router.sql(sql).await?;
    }
    let systems = [direct, bouncer, router];
    for (name, script, protocol) in WORKLOADS {
        result[name] = compare(&systems, async |it| it.pgbench(script, protocol, folder).await).await?;
        progress.note(&format!("{name}: {}", result[name]));
    }
    let mut rows = String::new();
    (1..=COPIED_ROWS).try_for_each(|id| writeln!(rows, "{id}\t{id:0100}"))?;
    let file = write(folder, "rows", &rows)?;
    result["copy_rows"] = compare(&systems, async |it| it.copy(&file).await).await?;
    progress.note(&format!("copy_rows: {}", result["copy_rows"]));
    Ok(result)
}

/// Medians of alternating rounds. `work` returns the number of its operations, and their rate.
async fn compare(
    systems: &[System<'_>],
    work: impl AsyncFn(&System<'_>) -> Result<(f64, f64)>,
) -> Result<Value> {
    let mut runs = vec![(Vec::new(), Vec::new()); systems.len()];
    for _ in 0..ROUNDS {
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
async fn idle_clients(router: &System<'_>, dev: &Process, folder: &Path) -> Result<Value> {
    let (script, before) = (write(folder, "script", "SELECT 1;\n")?, dev.memory_kib("VmRSS:")?);
    let pgbench =
        Command::new("sh").args(["-c", "ulimit -n $(ulimit -Hn) && exec pgbench \"$@\"", "pgbench"]);
    let pgbench =
        pgbench.args(["-n", "-M", "prepared", "-j", "2", "-t", "2", "-R", "2000", "-f"]).arg(script);
    pgbench.args(["-c", &IDLE_CLIENTS.to_string(), &router.uri()]).deadline(START_DEADLINE).text().await?;
    let each = (dev.memory_kib("VmHWM:")? - before) / f64::from(IDLE_CLIENTS);
    Ok(json!({"clients": IDLE_CLIENTS, "kib_each": (each * 10.0).round() / 10.0}))
}

impl System<'_> {
    fn uri(&self) -> String {
        format!("postgresql://app:app@127.0.0.1:{}/app", self.port)
    }

    fn cpu_seconds(&self) -> Result<f64> {
        self.proxy.map_or(Ok(0.0), |proxy| processor::of_process(&proxy.folder()))
    }

    async fn sql(&self, sql: &str) -> Result<String> {
        Ok(Command::new("psql").args(["-XAt", "-c", sql, &self.uri()]).text().await?)
    }

    async fn pgbench(&self, script: &str, protocol: &str, folder: &Path) -> Result<(f64, f64)> {
        let script = write(folder, "script", &script.replace('@', self.tables))?;
        let pgbench = Command::new("pgbench").args(["-n", "-c", "16", "-j", "2", "-T", "4", "-M", protocol]);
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

fn start_database(node: &Path, folder: &Path) -> Result<(Process, u16)> {
    let (mut dev, [port, http]) = (std::process::Command::new(node), free_ports()?);
    dev.args(["dev", "--members", "1", "--storage-base", "0", "--console", "off", "--http-base"]);
    dev.args([&http.to_string(), "--database", &format!("127.0.0.1:{port}"), "--database-spec"]);
    dev.arg(write(folder, "spec.yaml", SPEC)?).arg("--data").arg(folder.join("data"));
    Ok((Process::start(&mut dev, &folder.join("dev.log"))?, port))
}

/// It pools sessions, which costs it least. Before version 1.21, it has no other mode for prepared statements.
fn start_pgbouncer(server_port: u16, folder: &Path) -> Result<(Process, u16)> {
    let ([port, _], users) = (free_ports()?, write(folder, "users", "\"app\" \"app\"\n")?);
    let config = format!(
        "[databases]\napp = host=127.0.0.1 port={server_port}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n\
         unix_socket_dir =\nauth_type = scram-sha-256\nauth_file = {}\npool_mode = session\n",
        users.display()
    );
    let installed = Path::new("/usr/sbin/pgbouncer");
    let mut pgbouncer =
        std::process::Command::new(if installed.is_file() { installed } else { Path::new("pgbouncer") });
    if std::fs::metadata(folder)?.uid() == 0 {
        pgbouncer.args(["-u", "nobody"]);
    }
    pgbouncer.arg(write(folder, "pgbouncer.ini", &config)?);
    Ok((Process::start(&mut pgbouncer, &folder.join("pgbouncer.log"))?, port))
}

impl Process {
    fn start(command: &mut std::process::Command, log: &Path) -> Result<Self> {
        let log = std::fs::File::create(log)?;
        let child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn();
        child.map(Self).with_context(|| format!("start {}", command.get_program().display()))
    }

    fn folder(&self) -> PathBuf {
        format!("/proc/{}", self.0.id()).into()
    }

    fn memory_kib(&self, field: &str) -> Result<f64> {
        number_after(&std::fs::read_to_string(self.folder().join("status"))?, field)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::process::Command::new("kill").arg(self.0.id().to_string()).status().is_ok() {
            self.0.wait().ok();
        }
    }
}

fn number_after(text: &str, label: &str) -> Result<f64> {
    let number = text.split_once(label).and_then(|(_, rest)| rest.split_whitespace().next()?.parse().ok());
    number.with_context(|| format!("no number after \"{label}\" in:\n{text}"))
}

fn free_ports() -> Result<[u16; 2]> {
    let (one, other) = (TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?);
    Ok([one.local_addr()?.port(), other.local_addr()?.port()])
}

fn write(folder: &Path, name: &str, content: &str) -> Result<PathBuf> {
    let path = folder.join(name);
    std::fs::write(&path, content).with_context(|| format!("write {}", path.display()))?;
    Ok(path)
}
