//! The CPU time of all servers for each of the [`workloads`], compared with one PostgreSQL behind PgBouncer.
//!
//! That server is no shard, because a shard has our event triggers.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use quartet_test_support::sharded::PASSWORD;
use quartet_test_support::{Postgres, Process};
use serde_json::{Value, json};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, NoTls};

use super::servers::{Database, Layout, Pooling, start_pgbouncer};
use super::workloads::{self, SCRIPT_RUNS, Step, Workload};
use super::{
    CREATE_DATA, PROGRAMS, ROUNDS, START_DEADLINE, System, in_folder, median, processor, settings, write,
};
use crate::bench::rates::rounded;
use crate::command::Command;
use crate::machine::{packages, rust};
use crate::paths::Paths;
use crate::progress::Progress;
use crate::wait::until;

/// A workload is repeated for this long, because the kernel counts CPU time in steps of 10 ms.
const ROUND: Duration = Duration::from_secs(1);
const DUMP: &str = "dump.sql";
const DROP_DUMPED: &str = "DROP SCHEMA IF EXISTS dumped CASCADE";

struct Side<'a> {
    system: System<'a>,
    /// With their children, these are all its servers.
    processes: Vec<&'a Process>,
    folder: &'a Path,
}

/// The cost of one run of a workload.
struct Cost {
    cpu_ms: f64,
    proxy_cpu_ms: f64,
    ms: f64,
}

pub(in crate::bench) async fn run(paths: &Paths, progress: &Progress) -> Result<Value> {
    let mut all = workloads::all();
    let names: Vec<_> = all.iter().map(|workload| workload.name).collect();
    let wanted = settings::selected(settings::TABLES, &names)?;
    all.retain(|workload| wanted.contains(&workload.name));

    packages::install(paths, PROGRAMS).await?;
    let node = settings::node(progress, rust::installed_node(paths)).await?;
    in_folder(async |folder| measure(&node, folder, &all, progress).await).await
}

async fn measure(node: &Path, folder: &Path, wanted: &[Workload], progress: &Progress) -> Result<Value> {
    let template =
        Postgres::create(&["--auth=trust"], "CREATE ROLE app LOGIN\nCREATE DATABASE app OWNER app\n");
    let server = template.start(&["fsync=on"]);
    let (pgbouncer, port) = start_pgbouncer(server.port, PASSWORD, Pooling::Transactions, folder)?;
    let start = |name, shards| Database::start(node, &folder.join(name), Layout::without_replicas(shards));
    let whole = start("whole", 1)?;
    let sharded = start("sharded", 2)?;

    let peer = System { name: "PgBouncer", port, tables: "plain", proxy: Some(&pgbouncer), ca: None };
    let sides = [
        Side { system: peer, processes: vec![&server.process, &pgbouncer], folder },
        Side::router("one shard", &whole, folder),
        Side::router("two shards", &sharded, folder),
    ];
    for Side { system, .. } in &sides {
        until("all shards", START_DEADLINE, async || system.sql(CREATE_DATA).await).await?;
        for sql in workloads::schema() {
            system.sql(&sql).await?;
        }
        system.sql("VACUUM ANALYZE").await?;
    }
    write_dump(&System { port: server.port, ..sides[0].system }, &folder.join(DUMP)).await?;

    let mut result = json!({});
    for workload in wanted {
        result[workload.name] = compare(&sides, workload).await?;
        progress.note(&format!("{}: {}", workload.name, result[workload.name]));
    }
    Ok(result)
}

async fn write_dump(source: &System<'_>, file: &Path) -> Result<()> {
    source.sql(&workloads::dumped_schema()).await?;
    Command::new("pg_dump").args(["--schema=dumped", &source.uri(), "--file"]).arg(file).text().await?;
    source.sql(DROP_DUMPED).await.map(drop)
}

/// Medians of alternating rounds. The ratio divides a side's CPU time by that of the first.
async fn compare(sides: &[Side<'_>], workload: &Workload) -> Result<Value> {
    let mut costs: Vec<Vec<Cost>> = sides.iter().map(|_| Vec::new()).collect();
    for _ in 0..settings::rounds(ROUNDS)? {
        for (side, costs) in sides.iter().zip(&mut costs) {
            costs.push(side.round(workload).await.context(side.system.name)?);
        }
    }

    let middle = |costs: &[Cost], of: fn(&Cost) -> f64| median(&costs.iter().map(of).collect::<Vec<_>>());
    let peer_cpu_ms = middle(&costs[0], |cost| cost.cpu_ms);
    let rows = sides.iter().zip(&costs).map(|(side, costs)| {
        let cpu_ms = middle(costs, |cost| cost.cpu_ms);
        json!({
            "system": side.system.name,
            "cpu_ms": rounded(cpu_ms),
            "proxy_cpu_ms": rounded(middle(costs, |cost| cost.proxy_cpu_ms)),
            "ms": rounded(middle(costs, |cost| cost.ms)),
            "ratio": (cpu_ms / peer_cpu_ms * 10.0).round() / 10.0,
        })
    });
    Ok(rows.collect())
}

impl<'a> Side<'a> {
    fn router(name: &'static str, database: &'a Database, folder: &'a Path) -> Self {
        let mut processes = vec![&database.router.process];
        processes.extend(database.managers.iter().map(|manager| &manager.process));
        Self { system: System::router(name, database), processes, folder }
    }

    async fn round(&self, workload: &Workload) -> Result<Cost> {
        let mut clients = Vec::new();
        for _ in 0..workload.connections {
            let (client, connection) = tokio_postgres::connect(&self.system.uri(), NoTls).await?;
            tokio::spawn(connection);
            clients.push(client);
        }

        if matches!(workload.steps[..], [Step::Restore]) {
            let cost = self.repeat(workload, &clients, Duration::ZERO).await?;
            self.system.sql(DROP_DUMPED).await?;
            return Ok(cost);
        }
        // The first run fills the pools and caches.
        self.run(workload, &clients).await?;
        self.repeat(workload, &clients, ROUND).await
    }

    /// Runs the workload at least once.
    async fn repeat(&self, workload: &Workload, clients: &[Client], time: Duration) -> Result<Cost> {
        let cpu_before = processor::with_children(&self.processes)?;
        let proxy_before = self.system.cpu_seconds()?;
        let began = Instant::now();

        let mut runs = 0_u32;
        while runs == 0 || began.elapsed() < time {
            self.run(workload, clients).await?;
            runs += 1;
        }

        let each_ms = |seconds: f64| seconds * 1000.0 / f64::from(runs);
        Ok(Cost {
            ms: each_ms(began.elapsed().as_secs_f64()),
            cpu_ms: each_ms(processor::with_children(&self.processes)? - cpu_before),
            proxy_cpu_ms: each_ms(self.system.cpu_seconds()? - proxy_before),
        })
    }

    async fn run(&self, workload: &Workload, clients: &[Client]) -> Result<()> {
        for (step, client) in workload.steps.iter().zip(clients.iter().cycle()) {
            match step {
                Step::Text(sql) => client.batch_execute(sql).await?,
                Step::WithKeys(sql, keys) => {
                    client.query_typed(sql, &[(keys, Type::INT4_ARRAY)]).await?;
                }
                Step::Script(script) => self.pgbench(script).await?,
                Step::Restore => self.restore().await?,
            }
        }
        Ok(())
    }

    async fn pgbench(&self, script: &str) -> Result<()> {
        let pgbench = Command::new("pgbench").args(["-n", "-M", "extended", "-t", SCRIPT_RUNS, "-f"]);
        pgbench.arg(write(self.folder, "script", script)?).arg(self.system.uri()).text().await?;
        Ok(())
    }

    async fn restore(&self) -> Result<()> {
        // The dump changes settings of its session, which PgBouncer would pass on to later clients.
        let psql = Command::new("psql").args(["-Xq", "-v", "ON_ERROR_STOP=1", &self.system.uri(), "-f"]);
        psql.arg(self.folder.join(DUMP)).args(["-c", "RESET ALL"]).deadline(START_DEADLINE).text().await?;
        Ok(())
    }
}
