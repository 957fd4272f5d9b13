//! Builds the test programs of the workspace, and runs the chosen [groups](super::groups) of their tests.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Result, anyhow, ensure};
use futures::{StreamExt, stream};
use serde_json::Value;

use super::groups::{self, Group};
use super::{Checks, DEADLINE, one};
use crate::command::Command;
use crate::machine::{packages, rust, tools};
use crate::paths::Paths;
use crate::report::Outcome;

/// The tools that tests with servers call.
pub(super) const TOOLS: &[tools::Need] = &[tools::Need::Only("helm")];
/// Faster test programs are not shown.
const SLOW_SECONDS: u64 = 20;
const PANIC_LINES: usize = 60;

pub(super) struct TestProgram {
    path: PathBuf,
    /// The folder of its package.
    package: PathBuf,
    pub(super) target: String,
    /// Whether `cargo test` runs it.
    is_unit: bool,
}

impl TestProgram {
    /// Runs these of its tests.
    pub(super) fn command(&self, tests: &[String]) -> Result<Command> {
        let program = Command::new(&self.path).dir(&self.package).env("CARGO_MANIFEST_DIR", &self.package);
        // Only the end of the log is shown, and a backtrace would push the message out of it.
        let program = program.arg("--exact").args(tests).env("RUST_BACKTRACE", "0");
        Ok(program.without_leftovers()?.deadline(DEADLINE))
    }
}

/// Runs one group after the other: on an overloaded machine, leases expire.
pub(super) async fn run(checks: Checks<'_>) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    for (is_long, build_name) in [(false, "programs"), (true, "programs-long")] {
        let named = groups::all().filter_map(|group| Some((group.name(is_long)?, group)));
        let chosen: Vec<_> = named.filter(|(name, _)| checks.chosen.contains(name)).collect();
        if chosen.is_empty() {
            continue;
        }

        let mut programs = Vec::new();
        let groups: Vec<_> = chosen.iter().map(|(_, group)| *group).collect();
        let built = async { Box::pin(build(checks, &groups, is_long)).await.map(|built| programs = built) };
        outcomes.push(one(build_name, built).await);
        for (name, group) in chosen {
            let mut tests = 1;
            let run =
                async { Box::pin(run_group(checks, name, group, &programs)).await.map(|ran| tests = ran) };
            let outcome = one(name, run).await;
            outcomes.push(Outcome { tests, ..outcome });
        }
    }
    outcomes
}

/// Builds only what these groups need, and installs their servers. There are no doc tests.
pub(super) async fn build(checks: Checks<'_>, chosen: &[&Group], is_long: bool) -> Result<Vec<TestProgram>> {
    let mut programs = Vec::new();
    // In two runs, because cargo ignores `--test` beside `--tests`.
    if chosen.iter().any(|group| group.is_unit()) {
        programs.extend(compile(checks.paths, &["--tests".to_owned()].into(), is_long).await?);
    }

    let targets = chosen.iter().flat_map(|group| group.targets());
    let selection: BTreeSet<_> = targets.map(|target| format!("--test={target}")).collect();
    if !selection.is_empty() {
        install_servers(checks).await?;
        let built = compile(checks.paths, &selection, is_long).await?;
        programs.extend(built.into_iter().filter(|program| !program.is_unit));
    }
    Ok(programs)
}

async fn compile(paths: &Paths, selection: &BTreeSet<String>, is_long: bool) -> Result<Vec<TestProgram>> {
    let arguments = ["test", "--workspace", "--no-run"];
    let cargo =
        || rust::cargo(paths).args(arguments).args(selection).args(is_long.then_some("--features=long"));
    cargo().with_progress(&paths.logs().join("check-programs.log")).await?;
    Ok(test_programs(&cargo().arg("--message-format=json").text().await?))
}

async fn install_servers(Checks { paths, progress, .. }: Checks<'_>) -> Result<()> {
    for tool in TOOLS {
        tools::ensure(paths, progress, *tool).await?;
    }
    for programs in packages::SERVER_TESTS {
        if let Err(error) = packages::install(paths, programs).await {
            progress.note(&format!("{error:#}"));
        }
    }
    Ok(())
}

fn test_programs(messages: &str) -> Vec<TestProgram> {
    let program = |line: &str| {
        let message = serde_json::from_str::<Value>(line).ok().filter(|it| it["profile"]["test"] == true)?;
        Some(TestProgram {
            path: message["executable"].as_str()?.into(),
            package: Path::new(message["manifest_path"].as_str()?).parent()?.to_owned(),
            target: message["target"]["name"].as_str()?.to_owned(),
            is_unit: message["target"]["test"] == true,
        })
    };
    let mut programs: Vec<_> = messages.lines().filter_map(program).collect();
    programs.sort_by(|one, other| one.path.cmp(&other.path));
    programs
}

/// The programs that have tests of this group, each with these tests.
pub(super) async fn tests_of<'a>(
    group: &Group,
    programs: &'a [TestProgram],
) -> Result<Vec<(&'a TestProgram, Vec<String>)>> {
    let mut chosen = Vec::new();
    for program in programs.iter().filter(|program| program.is_unit == group.is_unit()) {
        let listed = Command::new(&program.path).arg("--list").text().await?;
        let tests: Vec<_> = listed
            .lines()
            .filter_map(|line| line.strip_suffix(": test"))
            .filter(|test| program.is_unit || group.contains(&format!("{}::{test}", program.target)))
            .map(str::to_owned)
            .collect();
        if !tests.is_empty() {
            chosen.push((program, tests));
        }
    }
    ensure!(!chosen.is_empty(), "no tests were built");
    Ok(chosen)
}

/// All programs run, even if one fails. Returns the number of tests.
async fn run_group(checks: Checks<'_>, name: &str, group: &Group, programs: &[TestProgram]) -> Result<usize> {
    let chosen = tests_of(group, programs).await?;
    let count = chosen.iter().map(|(_, tests)| tests.len()).sum();

    // Some unit tests mostly wait, so a second program keeps the cores busy.
    let at_once = if group.is_unit() { 2 } else { 1 };
    let runs = stream::iter(chosen).map(|(program, tests)| run_program(checks, name, program, tests));
    let results: Vec<_> = runs.buffer_unordered(at_once).collect().await;

    let failures: Vec<_> =
        results.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(count)
}

async fn run_program(
    checks: Checks<'_>,
    check: &str,
    program: &TestProgram,
    tests: Vec<String>,
) -> Result<()> {
    let file = program.path.file_name().unwrap_or_default().to_string_lossy();
    let log = checks.paths.logs().join(format!("check-{check}/{file}.log"));
    let _ = std::fs::remove_file(&log);

    let began = Instant::now();
    let result = program.command(&tests)?.with_progress(&log).await;
    if began.elapsed().as_secs() >= SLOW_SECONDS {
        checks.progress.took(began, &file);
    }

    result.map_err(|error| {
        let output = std::fs::read(&log).unwrap_or_default();
        anyhow!("{error}{}", first_panic(&String::from_utf8_lossy(&output)))
    })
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
            {"manifest_path": "/a/Cargo.toml", "profile": {"test": true}, "target": {"name": "a"}, "executable": "/t/a-1"}
            {"reason": "build-finished"}"#;
        let found: Vec<_> = test_programs(messages).into_iter().map(|it| (it.path, it.package)).collect();
        assert_eq!(found, [("/t/a-1".into(), "/a".into())]);
    }
}
