//! Queries that one server answers from an index, but that need several shards. Their time must not grow with the tables.

use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::servers::{Database, Layout};
use super::{CREATE_DATA, ROUNDS, START_DEADLINE, System, in_folder, median, number_after, settings, write};
use crate::command::Command;
use crate::machine::{packages, rust};
use crate::paths::Paths;
use crate::progress::Progress;
use crate::wait::until;

const TABLES: &str = "CREATE TABLE users (id int PRIMARY KEY, name text);
    CREATE TABLE purchases (customer int, no int, user_id int, note text, PRIMARY KEY (customer, no));
    CREATE INDEX ON purchases (no); CREATE INDEX ON purchases USING gin (to_tsvector('english', note))";
/// The customer is on shard 1, and `users` on shard 0.
const QUERIES: [(&str, &str); 3] = [
    ("join", "SELECT name FROM purchases JOIN users ON id = user_id WHERE customer = 777 AND no = 777"),
    (
        "text_search",
        "SELECT no FROM purchases WHERE to_tsvector('english', note) @@ plainto_tsquery('english', 'word777')",
    ),
    ("maximum", "SELECT * FROM purchases WHERE no = (SELECT max(no) FROM purchases)"),
];

pub(in crate::bench) async fn run(paths: &Paths, progress: &Progress) -> Result<Value> {
    packages::install(paths, &[("pgbench", "postgresql")]).await?;
    let node = settings::node(progress, rust::installed_node(paths)).await?;
    in_folder(async |folder| measure(&node, folder, progress).await).await
}

async fn measure(node: &Path, folder: &Path, progress: &Progress) -> Result<Value> {
    let start = |name, shards| Database::start(node, &folder.join(name), Layout::without_replicas(shards));
    let whole = start("whole", 1)?;
    let one = System { name: "one server", ..System::router("", &whole).direct().await? };
    let sharded = start("sharded", 2)?;
    let (systems, mut result) = ([one, System::router("two shards", &sharded)], json!({}));
    for system in &systems {
        until("all shards", START_DEADLINE, async || system.sql(CREATE_DATA).await).await?;
        system.sql(TABLES).await?;
    }
    for (first, last) in [(1, 20_000), (20_001, 200_000)] {
        for system in &systems {
            let from = format!("FROM generate_series({first}, {last}) AS n");
            system.sql(&format!("INSERT INTO users SELECT n, 'user ' || n {from}")).await?;
            system.sql(&format!("INSERT INTO purchases SELECT n % 1000, n, n, 'word' || n {from}")).await?;
            system.sql("VACUUM ANALYZE").await?;
        }
        for (name, sql) in QUERIES {
            ensure!(systems[0].sql(sql).await? == systems[1].sql(sql).await?, "{name} has different results");
            let moved =
                number_after(&systems[1].sql(&format!("EXPLAIN ANALYZE {sql}")).await?, "Rows moved:")?;
            let mut runs = [Vec::new(), Vec::new()];
            for at in [0, 1].repeat(settings::rounds(ROUNDS)?) {
                let pgbench = Command::new("pgbench")
                    .args(["-n", "-t", "100", "-f"])
                    .arg(write(folder, "script", sql)?);
                let report = pgbench.arg(systems[at].uri()).env("LC_ALL", "C").text().await?;
                runs[at].push(number_after(&report, "latency average =")?);
            }
            let rows = json!([
                {"system": systems[0].name, "ms": median(&runs[0]), "rows_moved": 0},
                {"system": systems[1].name, "ms": median(&runs[1]), "rows_moved": moved},
            ]);
            progress.note(&format!("{name} in {last} rows: {rows}"));
            result[format!("{name}_in_{last}_rows")] = rows;
        }
    }
    Ok(result)
}
