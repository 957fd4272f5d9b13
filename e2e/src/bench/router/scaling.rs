//! What more shards give if each has its own processor. This machine has too few, so each gets a small share of one.

use std::path::Path;

use anyhow::Result;
use serde_json::{Value, json};

use super::cpu_limit::CpuLimit;
use super::servers::{Database, Layout};
use super::{CREATE_DATA, ROUNDS, START_DEADLINE, System, median, settings};
use crate::wait::until;

/// Four shards must leave enough to the router and to pgbench.
const CPU_SHARE: f64 = 0.1;
const LAYOUTS: [(&str, usize); 3] = [("one shard", 1), ("two shards", 2), ("four shards", 4)];

const TABLES: &str = "CREATE TABLE sharded_accounts (id int PRIMARY KEY, balance int);
    CREATE TABLE sharded_history (account int, delta int, made timestamp);
    INSERT INTO sharded_accounts SELECT generate_series(1, 10000), 0; ANALYZE sharded_accounts";
const ONE_TENANT: &str = r"\set tenant random(1, 10000)
\set delta random(-5000, 5000)
BEGIN;
UPDATE sharded_accounts SET balance = balance + :delta WHERE id = :tenant;
SELECT balance FROM sharded_accounts WHERE id = :tenant;
INSERT INTO sharded_history VALUES (:tenant, :delta, CURRENT_TIMESTAMP);
END;
";

pub(super) async fn measure(node: &Path, folder: &Path) -> Result<Value> {
    let mut rows = Vec::new();
    for (name, shards) in LAYOUTS {
        let layout = Layout::without_replicas(shards);
        let database = Database::start(node, &folder.join(format!("scaling-{shards}")), layout)?;
        let system = System::router(name, &database);
        until("all shards", START_DEADLINE, async || system.sql(CREATE_DATA).await).await?;
        system.sql(TABLES).await?;
        // Fills the pool.
        system.pgbench(ONE_TENANT, "-M prepared", 3, folder).await?;

        let managers = database.managers.iter().filter_map(|manager| manager.process.id());
        let limits: Vec<_> = managers.map(|manager| CpuLimit::start(manager, CPU_SHARE)).collect();
        let mut rates = Vec::new();
        for _ in 0..settings::rounds(ROUNDS)? {
            rates.push(system.pgbench(ONE_TENANT, "-M prepared", 10, folder).await?.1);
        }
        let shares = limits.into_iter().map(CpuLimit::end).collect::<Result<Vec<_>>>()?;

        let percent = (median(&shares) * 1000.0).round() / 10.0;
        rows.push(json!({"system": name, "per_s": median(&rates).round(), "shard_cpu_percent": percent}));
    }
    Ok(rows.into())
}
