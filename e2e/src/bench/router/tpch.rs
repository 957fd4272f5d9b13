//! The queries of TPC-H on two shards and on one server. `orders` and `lineitem` are sharded, the others are reference tables.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::processor;
use super::servers::{Database, Layout};
use super::{CREATE_DATA, ROUNDS, START_DEADLINE, System, in_folder, median, settings};
use crate::command::Command;
use crate::machine::{packages, rust};
use crate::paths::Paths;
use crate::progress::Progress;
use crate::wait::until;

const SCALE: &str = "QUARTET_TPCH_SCALE";
/// About a million line items.
const DEFAULT_SCALE: f64 = 0.17;
const PACKAGES: [&str; 2] = ["duckdb==1.5.5", "duckdb-extension-tpch==1.5.5"];
const DEADLINE: Duration = Duration::from_mins(30);
const INDEXES: &str = "ALTER TABLE region ADD PRIMARY KEY (r_regionkey); ALTER TABLE nation ADD PRIMARY KEY (n_nationkey);
    ALTER TABLE part ADD PRIMARY KEY (p_partkey); ALTER TABLE supplier ADD PRIMARY KEY (s_suppkey);
    ALTER TABLE customer ADD PRIMARY KEY (c_custkey); ALTER TABLE orders ADD PRIMARY KEY (o_orderkey);
    ALTER TABLE lineitem ADD PRIMARY KEY (l_orderkey, l_linenumber); CREATE INDEX ON lineitem (l_partkey, l_suppkey);
    CREATE INDEX ON partsupp (ps_partkey, ps_suppkey); CREATE INDEX ON orders (o_custkey)";

pub(in crate::bench) async fn run(paths: &Paths, progress: &Progress) -> Result<Value> {
    let scale = settings::value(SCALE).map_or(Some(DEFAULT_SCALE), |text| text.trim().parse().ok());
    let scale = scale
        .filter(|it| (0.01..=100.0).contains(it))
        .with_context(|| format!("{SCALE} must be a number from 0.01 to 100"))?;
    packages::install(paths, &[("psql", "postgresql"), ("pip3", "python3-pip")]).await?;
    let node = settings::node(progress, rust::installed_node(paths)).await?;
    in_folder(async |folder| {
        // DuckDB has no build for a later Python.
        std::fs::write(folder.join(".python-version"), "3.14\n")?;
        let python = || Command::new("python3").dir(folder).env("PYTHONPATH", "packages").deadline(DEADLINE);
        python().args(["-m", "pip", "install", "--target", "packages"]).args(PACKAGES).text().await?;
        python().args(["-c", include_str!("tpch.py"), &scale.to_string()]).text().await?;
        measure(&node, folder, progress).await
    })
    .await
}

async fn measure(node: &Path, folder: &Path, progress: &Progress) -> Result<Value> {
    let start = |name, shards| Database::start(node, &folder.join(name), Layout::without_replicas(shards));
    let whole = start("whole", 1)?;
    let one = System { name: "one server", ..System::router("", &whole).direct().await? };
    let sharded = start("sharded", 2)?;
    let systems = [one, System::router("two shards", &sharded)];
    let psql = |system: &System<'_>| {
        Command::new("psql")
            .args(["-XAt", "-v", "ON_ERROR_STOP=1", "-d", &system.uri()])
            .dir(folder)
            .deadline(DEADLINE)
    };
    for system in &systems {
        until("all shards", START_DEADLINE, async || system.sql(CREATE_DATA).await).await?;
        psql(system).args(["-f", "load.sql", "-c", INDEXES, "-c", "VACUUM ANALYZE"]).text().await?;
    }
    let rows = |seconds: [f64; 2]| -> Value {
        systems
            .iter()
            .zip(seconds)
            .map(|(it, seconds)| json!({"system": it.name, "seconds": (seconds * 1e3).round() / 1e3}))
            .collect()
    };
    let line_items: u64 = systems[0].sql("SELECT count(*) FROM lineitem").await?.trim().parse()?;
    let (mut result, mut total) = (json!({"line_items": line_items}), [0.0; 2]);
    for number in 1..=22 {
        let (mut runs, mut answers) = ([Vec::new(), Vec::new()], Vec::new());
        for at in [0, 1].repeat(settings::rounds(ROUNDS)?) {
            let began = Instant::now();
            let answer = psql(&systems[at]).args(["-f", &format!("{number}.sql")]).text().await?;
            runs[at].push(began.elapsed().as_secs_f64());
            // Some queries leave the order of equal rows open.
            let mut lines: Vec<_> = answer.lines().map(str::to_owned).collect();
            lines.sort();
            answers.push(lines);
        }
        ensure!(answers.iter().all(|it| *it == answers[0]), "query {number} has different results");
        let seconds = runs.map(|runs| median(&runs));
        total = [total[0] + seconds[0], total[1] + seconds[1]];
        progress.note(&format!("query {number}: {seconds:.2?} s"));
        result[format!("query_{number:02}")] = rows(seconds);
    }
    result["all_queries"] = rows(total);
    let router = processor::folder(&sharded.router.process)?;
    result["router_highest_mib"] = json!(processor::memory_mib(&[router], "VmHWM:")?.round());
    Ok(result)
}
