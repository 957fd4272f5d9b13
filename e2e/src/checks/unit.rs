//! Builds the test programs of the workspace, and runs two at a time. `cargo test` would run one after the other.

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::DEADLINE;
use crate::args;
use crate::command::Command;
use crate::paths::Paths;
use crate::progress::Progress;

/// Its tests start real servers, and mostly wait for them. They run beside those of all other packages, but not beside
/// each other: on an overloaded machine, leases expire.
const WAITING: &str = "node/app";
/// Beginnings of the names of tests that run only with `--all`. Never list the only test of a guarantee about data or
/// access.
pub(super) const LONG: &[&str] = &[
    // node/app
    "dev::a_wrong_spec_is_named",
    "galera::listed::every_listed_backup",
    "galera::upgrade::system_tables_are_upgraded",
    "redis::limits::all_protocols",
    "redis::limits::caching_with_set_nx",
    "released::clients::",
    "raft_backups::sync::every_listed_backup",
    "shard::backups::damage_stops_a_restore",
    "shard::backups::faults::",
    "shard::backups::timeouts::",
    "shard::elections::a_replica_that_received_more",
    "shard::operation::a_router_accepts_clients_until",
    "shard::parameters::a_database_has_its_extensions",
    "shard::parameters::limits_are_lowered_and_raised",
    "shard::space::a_shard_survives_a_statement_larger",
    "shard::space::an_old_primary_is_copied",
    "shard::space::wal_is_kept_for_a_replica",
    "asyncpg::the_default_pool_works",
    "django::migrations_queries_and_the_admin",
    "jdbc::a_fetch_size_reads_more",
    "node_postgres::a_cursor_reads_more",
    // node/storage
    "layout::of_six_members_five_vote",
    // node/testing/sim. The check `simulation` includes the first.
    "runs_violate_no_invariant",
    "the_same_seed_gives_the_same_run",
    // operator
    "crds::an_upgrade_leaves_out_only",
    "rendering::optional_objects_can_be_enabled",
];
/// Faster test programs are not shown.
const SLOW_SECONDS: u64 = 20;

pub(super) struct TestProgram {
    path: PathBuf,
    /// The folder of its package.
    package: PathBuf,
}

/// Also builds the programs of the workspace. Doc tests are left out: there are none.
pub(super) async fn build(paths: &Paths) -> Result<Vec<TestProgram>> {
    let cargo = Command::new("cargo").args([
        "test",
        "--workspace",
        "--no-run",
        "--message-format=json-render-diagnostics",
    ]);
    let cargo = cargo.env("CARGO_TARGET_DIR", paths.cargo_target()).dir(paths.checkout());
    Ok(test_programs(&cargo.deadline(DEADLINE).text().await?))
}

fn test_programs(messages: &str) -> Vec<TestProgram> {
    let program = |line: &str| {
        let message = serde_json::from_str::<Value>(line).ok().filter(|it| it["profile"]["test"] == true)?;
        let package = Path::new(message["manifest_path"].as_str()?).parent()?.to_owned();
        Some(TestProgram { path: message["executable"].as_str()?.into(), package })
    };
    let mut programs: Vec<_> = messages.lines().filter_map(program).collect();
    programs.sort_by(|one, other| one.path.cmp(&other.path));
    programs
}

/// All programs run, even if one fails.
pub(super) async fn run(
    paths: &Paths,
    progress: &Progress,
    programs: &[TestProgram],
    all: bool,
) -> Result<()> {
    ensure!(!programs.is_empty(), "no tests were built");
    let lane = async |is_waiting: bool| {
        let mut failures = Vec::new();
        for program in programs.iter().filter(|it| it.package.ends_with(WAITING) == is_waiting) {
            let (name, began) =
                (program.path.file_name().unwrap_or_default().to_string_lossy(), Instant::now());
            let log = paths.logs().join(format!("check-unit-tests/{name}.log"));
            let test =
                Command::new(&program.path).dir(&program.package).env("CARGO_MANIFEST_DIR", &program.package);
            // Only the end of the log is shown, and a backtrace would push the message out of it.
            let test = test.env("RUST_BACKTRACE", "0").without_leftovers()?;
            let without_long = LONG.iter().map(|name| format!("--skip={name}"));
            let test = if all { test.env(args::ALL, "true") } else { test.args(without_long) };
            failures.extend(test.deadline(DEADLINE).logged(&log).await.err().map(|error| error.to_string()));
            if began.elapsed().as_secs() >= SLOW_SECONDS {
                progress.took(began, &name);
            }
        }
        anyhow::Ok(failures)
    };
    let failures = <[_; 2]>::from(tokio::try_join!(lane(true), lane(false))?).concat();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_test_programs_are_run() {
        let messages = r#"{"manifest_path": "/a/Cargo.toml", "profile": {"test": false}, "executable": "/t/program"}
            {"manifest_path": "/a/Cargo.toml", "profile": {"test": true}, "executable": "/t/a-1"}
            {"reason": "build-finished"}"#;
        let found: Vec<_> = test_programs(messages).into_iter().map(|it| (it.path, it.package)).collect();
        assert_eq!(found, [("/t/a-1".into(), "/a".into())]);
    }
}
