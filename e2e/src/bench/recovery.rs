//! Crashes, planned changes, backups and restores of large, busy databases. The tests `recovery` of the node do the work.

use std::collections::BTreeMap;
use std::num::NonZeroU16;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::settings;
use crate::machine::{packages, rust};
use crate::paths::Paths;
use crate::progress::Progress;

const SIZE: &str = "QUARTET_RECOVERY_MIB";
/// Each system, and the prefix of its test.
const SYSTEMS: [(&str, &str); 3] = [
    ("shardeddatabase", "shard::recovery::a_busy_shard"),
    ("galeracluster", "galera::recovery::busy_members"),
    ("galera-backups", "galera::recovery::backups_of"),
];

pub(super) async fn run(paths: &Paths, progress: &Progress) -> Result<Value> {
    let selected = settings::selected(settings::SYSTEMS, &SYSTEMS.map(|(system, _)| system))?;
    let mebibytes = settings::value(SIZE).map_or(Ok(2048), |text| text.trim().parse().map(NonZeroU16::get));
    let mebibytes = mebibytes.with_context(|| format!("{SIZE} must be 1 to 65535"))?;
    packages::install(paths, &[packages::POSTGRES, packages::GALERA, packages::STORAGE_TOOLS].concat())
        .await?;
    let node = settings::node(progress, rust::installed_node(paths)).await?;
    // Cargo would set this variable to its own build.
    let runner = json!(["env", format!("CARGO_BIN_EXE_quartet-node={}", node.display())]);

    let mut result = json!({
        "method": "local processes with their data in /var/tmp; a sync shard with a replica and three routers, or three Galera members (one for galera-backups); \
            one client updates 2,500 rows of 1 kB a second; the bucket is a StorageCluster behind a relay, with a round trip of 100 ms \
            and 20 MB/s for each connection; megabytes are those sent over the network",
        "mebibytes": mebibytes,
    });
    for (system, test) in SYSTEMS.into_iter().filter(|(system, _)| selected.contains(system)) {
        let log = paths.logs().join(format!("bench-recovery-{system}.log"));
        let measure = async {
            std::fs::remove_file(&log).ok();
            rust::cargo(paths)
                .args(["test", "--workspace", "--test=servers", "--config"])
                .arg(format!("target.'cfg(unix)'.runner={runner}"))
                .args([test, "--", "--nocapture"])
                .env(SIZE, mebibytes.to_string())
                .env("TMPDIR", "/var/tmp")
                .with_progress(&log)
                .await?;
            let steps = figures(&std::fs::read_to_string(&log)?)?;
            Ok((json!(steps), format!("{} steps", steps.len())))
        };
        result[system] = progress.step(&format!("{system}: {mebibytes} MiB"), Box::pin(measure)).await?;
    }
    Ok(result)
}

/// The rows of each step.
fn figures(output: &str) -> Result<BTreeMap<String, Vec<Value>>> {
    let mut steps = BTreeMap::<String, Vec<Value>>::new();
    for figure in output.lines().filter_map(|line| line.strip_prefix("figure ")) {
        let (step, row): (String, Value) = serde_json::from_str(figure)?;
        println!("    {step}: {row}");
        steps.entry(step).or_default().push(row);
    }
    ensure!(!steps.is_empty(), "the test has printed no figures");
    Ok(steps)
}
