//! Builds the test programs of the workspace, and runs two at a time. `cargo test` would run one after the other.

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::DEADLINE;
use crate::command::Command;
use crate::paths::Paths;
use crate::progress::Progress;

/// Its tests with servers mostly wait for them. They run beside all other tests, but not beside each other: on an
/// overloaded machine, leases expire.
const WAITING: &str = "node/app";
/// Faster test programs are not shown.
const SLOW_SECONDS: u64 = 20;
const PANIC_LINES: usize = 60;

pub(super) struct TestProgram {
    path: PathBuf,
    /// The folder of its package.
    package: PathBuf,
    is_waiting: bool,
}

/// Also builds the programs of the workspace. Doc tests are left out: there are none.
pub(super) async fn build(paths: &Paths, long: bool) -> Result<Vec<TestProgram>> {
    // The pattern also selects the targets with `test = false`.
    let cargo =
        Command::new("cargo").args(["test", "--workspace", "--lib", "--bins", "--test=*", "--no-run"]);
    let cargo = cargo.args(long.then_some("--features=long")).arg("--message-format=json-render-diagnostics");
    let cargo = cargo.env("CARGO_TARGET_DIR", paths.cargo_target()).dir(paths.checkout());
    Ok(test_programs(&cargo.deadline(DEADLINE).text().await?))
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
pub(super) async fn run(paths: &Paths, progress: &Progress, programs: &[TestProgram]) -> Result<()> {
    ensure!(!programs.is_empty(), "no tests were built");
    let lane = async |is_waiting: bool| {
        let mut failures = Vec::new();
        for program in programs.iter().filter(|it| it.is_waiting == is_waiting) {
            let (name, began) =
                (program.path.file_name().unwrap_or_default().to_string_lossy(), Instant::now());
            let log = paths.logs().join(format!("check-unit-tests/{name}.log"));
            let test =
                Command::new(&program.path).dir(&program.package).env("CARGO_MANIFEST_DIR", &program.package);
            // Only the end of the log is shown, and a backtrace would push the message out of it.
            let test = test.env("RUST_BACKTRACE", "0").without_leftovers()?;
            let _ = std::fs::remove_file(&log);
            if let Err(error) = test.deadline(DEADLINE).logged(&log).await {
                let output = std::fs::read(&log).unwrap_or_default();
                failures.push(format!("{error}{}", first_panic(&String::from_utf8_lossy(&output))));
            }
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
    fn only_test_programs_are_run() {
        let messages = r#"{"manifest_path": "/a/Cargo.toml", "profile": {"test": false}, "executable": "/t/program"}
            {"manifest_path": "/a/Cargo.toml", "profile": {"test": true}, "executable": "/t/a-1"}
            {"reason": "build-finished"}"#;
        let found: Vec<_> = test_programs(messages).into_iter().map(|it| (it.path, it.package)).collect();
        assert_eq!(found, [("/t/a-1".into(), "/a".into())]);
    }
}
