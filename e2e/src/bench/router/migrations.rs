//! Migrations, in an empty database and beside many tables.
//!
//! They are compared with a server of their own, because a shard has our event triggers.

use std::path::Path;
use std::time::Instant;

use anyhow::Result;
use quartet_test_support::Postgres;
use serde_json::{Value, json};

use super::servers::{Database, Layout};
use super::{CREATE_DATA, ROUNDS, START_DEADLINE, System, median, settings};
use crate::clients::{npm_program, search_path};
use crate::command::Command;
use crate::machine::tools;
use crate::paths::Paths;
use crate::progress::Progress;
use crate::wait::until;

/// It installs its schema with about 130 commands in 19 transactions.
const GRAPHILE_WORKER: &str = "graphile-worker@0.16.6";
const OTHER_TABLES: usize = 1000;
const TABLES_PER_TRANSACTION: usize = 100;
const NEW_TABLES: usize = 30;
const NEW_COLUMNS: usize = 10;
const CLEAR: &str = "DROP SCHEMA IF EXISTS graphile_worker, migrated CASCADE";

pub(super) async fn measure(
    paths: &Paths,
    node: &Path,
    folder: &Path,
    progress: &Progress,
    result: &mut Value,
) -> Result<()> {
    tools::ensure(paths, progress, tools::Need::Clients).await?;
    let worker = npm_program(paths, GRAPHILE_WORKER, "graphile-worker").await?;
    let install = async |system: &System<'_>| {
        let command = Command::new(&worker).args(["--schema-only", "--connection", &system.uri()]);
        anyhow::Ok(command.env("PATH", search_path(paths)).deadline(START_DEADLINE).text().await?)
    };

    let template =
        Postgres::create(&["--auth=trust"], "CREATE ROLE app LOGIN\nCREATE DATABASE app OWNER app\n");
    let server = template.start(&["fsync=on"]);
    let start = |shards| {
        let layout = Layout::without_replicas(shards);
        Database::start(node, &folder.join(format!("migrations-{shards}")), layout)
    };
    let (whole, sharded) = (start(1)?, start(2)?);
    let systems = [
        System { name: "one server", port: server.port, tables: "plain", proxy: None, ca: None },
        System::router("one shard", &whole),
        System::router("two shards", &sharded),
    ];

    for tables in [0, OTHER_TABLES] {
        for system in &systems {
            until("all shards", START_DEADLINE, async || system.sql(CREATE_DATA).await).await?;
            create_tables(system, tables).await?;
        }

        let installed = compare(&systems, &install).await?;
        let added = compare(&systems, async |system| system.sql(&add_columns()).await).await?;
        for (name, rows) in [("graphile_worker", installed), ("add_columns", added)] {
            progress.note(&format!("{name} beside {tables} tables: {rows}"));
            result[format!("{name}_beside_{tables}_tables")] = rows;
        }
    }
    Ok(())
}

async fn create_tables(system: &System<'_>, count: usize) -> Result<()> {
    let create = |number| format!("CREATE TABLE other_{number} (id int PRIMARY KEY, a text, b int, c date);");
    let statements: Vec<String> = (0..count).map(create).collect();
    for transaction in statements.chunks(TABLES_PER_TRANSACTION) {
        system.sql(&transaction.concat()).await?;
    }
    Ok(())
}

fn add_columns() -> String {
    let mut statements = vec!["CREATE SCHEMA migrated".to_owned()];
    for table in 0..NEW_TABLES {
        statements.push(format!("CREATE TABLE migrated.t{table} (id int PRIMARY KEY)"));
        statements.extend(
            (0..NEW_COLUMNS).map(|column| format!("ALTER TABLE migrated.t{table} ADD c{column} int")),
        );
    }
    statements.join(";")
}

/// Medians of alternating rounds, and their ratios to that of the first system.
async fn compare(
    systems: &[System<'_>],
    migrate: impl AsyncFn(&System<'_>) -> Result<String>,
) -> Result<Value> {
    let mut runs = vec![Vec::new(); systems.len()];
    for _ in 0..settings::rounds(ROUNDS)? {
        for (system, times_ms) in systems.iter().zip(&mut runs) {
            system.sql(CLEAR).await?;
            system.sql("TABLE data").await?;

            let began = Instant::now();
            migrate(system).await?;
            times_ms.push(began.elapsed().as_secs_f64() * 1000.0);
        }
    }

    let rows = systems.iter().zip(&runs).map(|(system, times_ms)| {
        let ratio = (median(times_ms) / median(&runs[0]) * 10.0).round() / 10.0;
        json!({"system": system.name, "ms": median(times_ms).round(), "ratio": ratio})
    });
    Ok(rows.collect())
}
