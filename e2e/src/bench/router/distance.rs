//! The time of single transactions when the shards are in other zones. It should not grow with their number.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use quartet_test_support::Link;
use serde_json::{Value, json};

use super::servers::{Database, Layout};
use super::{CREATE_DATA, ROUNDS, START_DEADLINE, System, median, number_after, settings, write};
use crate::command::Command;
use crate::progress::Progress;
use crate::wait::until;

/// For each direction. Timers add to it, so `one_key` shows what a round trip takes.
const DELAY: Duration = Duration::from_micros(500);
const LAYOUTS: [(&str, usize); 3] = [("one shard", 1), ("two shards", 2), ("eight shards", 8)];

const TABLES: &str = "CREATE TABLE sharded_accounts (id int PRIMARY KEY, balance int);
    CREATE TABLE sharded_history (number bigserial, account int);
    INSERT INTO sharded_accounts SELECT generate_series(1, 100), 0";

/// The name and the script of each. `:id` is a random key.
fn scripts() -> [(&'static str, String); 6] {
    let select = "SELECT balance FROM sharded_accounts WHERE id = :id;\n";
    let update = "UPDATE sharded_accounts SET balance = balance + 1";
    let updates = format!("{update} WHERE id = :id;\n").repeat(100);
    [
        ("one_key", select.to_owned()),
        ("pipeline", format!("\\startpipeline\n{updates}\\endpipeline\n")),
        ("repeatable_read", format!("BEGIN ISOLATION LEVEL REPEATABLE READ;\n{select}COMMIT;\n")),
        ("count", "SELECT count(*) FROM sharded_accounts;\n".to_owned()),
        ("serial", "INSERT INTO sharded_history (account) VALUES (:id);\n".to_owned()),
        ("update_all", format!("{update};\n")),
    ]
}

/// Adds one table for each script.
pub(super) async fn measure(
    node: &Path,
    folder: &Path,
    progress: &Progress,
    result: &mut Value,
) -> Result<()> {
    let mut tables = scripts().map(|(name, script)| (name, script, Vec::new()));
    for (name, shards) in LAYOUTS {
        // Outlives the database, which needs it to stop.
        let mut link = Link::default();
        let layout = Layout::without_replicas(shards);
        let own_folder = folder.join(format!("distant-{shards}"));
        let database = Database::start_behind(node, &own_folder, layout, &mut link).await?;

        let system = System::router(name, &database);
        until("all shards", START_DEADLINE, async || system.sql(CREATE_DATA).await).await?;
        system.sql(TABLES).await?;
        link.set_delay(DELAY);

        for (_, script, rows) in &mut tables {
            let script = write(folder, "script", &format!("\\set id random(1, 100)\n{script}"))?;
            rows.push(json!({"system": name, "ms": latency_ms(&system, &script).await?}));
        }
    }

    for (name, _, rows) in tables {
        let name = format!("distant_{name}");
        result[&name] = rows.into();
        progress.note(&format!("{name}: {}", result[&name]));
    }
    Ok(())
}

async fn latency_ms(system: &System<'_>, script: &Path) -> Result<f64> {
    let mut runs = Vec::new();
    for _ in 0..settings::rounds(ROUNDS)? {
        let pgbench = Command::new("pgbench").args(["-n", "-M", "prepared", "-T", "2", "-f"]).arg(script);
        let report = pgbench.arg(system.uri()).env("LC_ALL", "C").text().await?;
        runs.push(number_after(&report, "latency average =")?);
    }
    Ok(median(&runs))
}
