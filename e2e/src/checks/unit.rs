//! Builds the test programs of the workspace, and runs two at a time. `cargo test` would run one after the other.

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::{Checks, DEADLINE, one};
use crate::command::Command;
use crate::machine::{packages, rust, tools};
use crate::report::Outcome;

/// Its tests with servers mostly wait for them. They run beside all other tests, but not beside each other: on an
/// overloaded machine, leases expire.
const WAITING: &str = "node/app";
/// The names of the checks. The first one has all other programs. A test of a waiting program belongs to the last check
/// whose prefix its name has.
pub(super) const GROUPS: [(&str, &str); 6] = [
    ("unit-tests", ""),
    ("server-tests", ""),
    ("mariadb-tests", "galera::"),
    ("postgres-tests", "shard::"),
    ("postgres-backup-tests", "shard::backups::"),
    ("move-tests", "shard::moves::"),
];
/// Faster test programs are not shown.
const SLOW_SECONDS: u64 = 20;
const PANIC_LINES: usize = 60;

struct TestProgram {
    path: PathBuf,
    /// The folder of its package.
    package: PathBuf,
    is_waiting: bool,
}

/// Runs the chosen groups.
pub(super) async fn run(checks: Checks<'_>) -> Vec<Outcome> {
    let groups = GROUPS.map(|(name, _)| name);
    if !groups.iter().any(|name| checks.chosen.contains(name)) {
        return Vec::new();
    }
    let mut programs = Vec::new();
    let built = one("programs", async { Box::pin(build(checks)).await.map(|built| programs = built) }).await;
    let lane = async |groups: &[&'static str]| {
        let mut outcomes = Vec::new();
        for group in groups.iter().filter(|name| checks.chosen.contains(name)) {
            outcomes.push(one(group, Box::pin(run_group(checks, group, &programs))).await);
        }
        outcomes
    };
    let (computing, waiting) = tokio::join!(lane(&groups[..1]), lane(&groups[1..]));
    [vec![built], computing, waiting].concat()
}

/// Also builds the programs of the workspace, and installs what the tests need. There are no doc tests.
async fn build(Checks { paths, progress, options, .. }: Checks<'_>) -> Result<Vec<TestProgram>> {
    tools::ensure(paths, progress, tools::Need::Only("helm")).await?;
    for programs in packages::UNIT_TESTS {
        if let Err(error) = packages::install(paths, programs).await {
            progress.note(&format!("{error:#}"));
        }
    }
    // The pattern also selects the targets with `test = false`.
    let arguments = ["test", "--workspace", "--lib", "--bins", "--test=*", "--no-run"];
    let cargo = || rust::cargo(paths).args(arguments).args(options.all.then_some("--features=long"));
    cargo().with_progress(&paths.logs().join("check-programs.log")).await?;
    Ok(test_programs(&cargo().arg("--message-format=json").text().await?))
}

fn test_programs(messages: &str) -> Vec<TestProgram> {
    let program = |line: &str| {
        let message = serde_json::from_str::<Value>(line).ok().filter(|it| it["profile"]["test"] == true)?;
        let package = Path::new(message["manifest_path"].as_str()?).parent()?.to_owned();
        let is_waiting = package.ends_with(WAITING) && message["target"]["test"] == false;
        Some(TestProgram { path: message["executable"].as_str()?.into(), package, is_waiting })
    };
    let mut programs: Vec<_> = messages.lines().filter_map(program).collect();
    programs.sort_by(|one, other| one.path.cmp(&other.path));
    programs
}

/// All programs run, even if one fails.
async fn run_group(checks: Checks<'_>, group: &str, programs: &[TestProgram]) -> Result<()> {
    let (mut failures, mut count) = (Vec::new(), 0);
    for program in programs.iter().filter(|it| it.is_waiting != (group == GROUPS[0].0)) {
        let listed = Command::new(&program.path).arg("--list").text().await?;
        let tests = listed.lines().filter_map(|line| line.strip_suffix(": test"));
        let tests: Vec<_> = tests.filter(|test| !program.is_waiting || group_of(test) == group).collect();
        if tests.is_empty() {
            continue;
        }
        count += tests.len();
        let (name, began) = (program.path.file_name().unwrap_or_default().to_string_lossy(), Instant::now());
        let log = checks.paths.logs().join(format!("check-{group}/{name}.log"));
        let test =
            Command::new(&program.path).dir(&program.package).env("CARGO_MANIFEST_DIR", &program.package);
        // Only the end of the log is shown, and a backtrace would push the message out of it.
        let test = test.arg("--exact").args(tests).env("RUST_BACKTRACE", "0").without_leftovers()?;
        let _ = std::fs::remove_file(&log);
        if let Err(error) = test.deadline(DEADLINE).with_progress(&log).await {
            let output = std::fs::read(&log).unwrap_or_default();
            failures.push(format!("{error}{}", first_panic(&String::from_utf8_lossy(&output))));
        }
        if began.elapsed().as_secs() >= SLOW_SECONDS {
            checks.progress.took(began, &name);
        }
    }
    ensure!(count > 0, "no tests were built");
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

fn group_of(waiting_test: &str) -> &'static str {
    GROUPS.iter().rfind(|(_, prefix)| waiting_test.starts_with(prefix)).unwrap_or(&GROUPS[1]).0
}

/// The end of a log often shows only what followed from it.
fn first_panic(output: &str) -> String {
    let lines = output.lines().skip_while(|line| !line.contains(" panicked at ")).take(PANIC_LINES);
    lines.flat_map(|line| ["\n  ! ", line]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_of_a_failure_is_shown_however_much_follows() {
        let shown = first_panic(&format!(
            "test a ... ok\nthread 'b' panicked at b.rs:1:\nwhy\n{}",
            "log\n".repeat(500)
        ));
        assert!(
            shown.starts_with("\n  ! thread 'b' panicked at b.rs:1:\n  ! why\n")
                && shown.lines().count() < 100
        );
    }

    #[test]
    fn each_test_with_servers_has_a_group() {
        let groups = ["shard::moves::a", "shard::a", "new::a"].map(group_of);
        assert_eq!(groups, ["move-tests", "postgres-tests", "server-tests"]);
    }

    #[test]
    fn only_test_programs_are_run() {
        let messages = r#"{"manifest_path": "/a/Cargo.toml", "profile": {"test": false}, "executable": "/t/program"}
            {"manifest_path": "/a/Cargo.toml", "profile": {"test": true}, "executable": "/t/a-1"}
            {"reason": "build-finished"}"#;
        let found: Vec<_> = test_programs(messages).into_iter().map(|it| (it.path, it.package)).collect();
        assert_eq!(found, [("/t/a-1".into(), "/a".into())]);
    }
}
