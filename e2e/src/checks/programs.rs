//! Builds the test programs of the workspace, and lists their tests.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Result;
use serde_json::Value;

use super::groups::Group;
use super::{Checks, DEADLINE};
use crate::command::Command;
use crate::machine::{packages, rust, tools};
use crate::paths::Paths;

/// The tools that tests with servers call.
pub(super) const TOOLS: &[tools::Need] = &[tools::Need::Only("helm")];
/// Tells the tests which `quartet-node` to start.
pub(super) const NODE_VARIABLE: &str = "CARGO_BIN_EXE_quartet-node";

pub(super) struct TestProgram {
    path: PathBuf,
    /// The folder of its package.
    package: PathBuf,
    pub(super) target: String,
    /// Whether `cargo test` runs it.
    pub(super) is_unit: bool,
    /// The `quartet-node` that its tests start. None for the one that cargo has built with it.
    node: Option<PathBuf>,
    tests: Vec<String>,
}

impl TestProgram {
    /// Runs these of its tests.
    pub(super) fn command(&self, tests: &[String]) -> Result<Command> {
        let program = Command::new(&self.path).dir(&self.package).env("CARGO_MANIFEST_DIR", &self.package);
        // Only the end of the log is shown, and a backtrace would push the message out of it.
        let mut program = program.arg("--exact").args(tests).env("RUST_BACKTRACE", "0");
        if let Some(node) = &self.node {
            program = program.env(NODE_VARIABLE, node);
        }
        Ok(program.without_leftovers()?.deadline(DEADLINE))
    }

    /// With its package, because targets of different packages can have the same name.
    pub(super) fn name(&self) -> String {
        format!("{}.{}", self.package.file_name().unwrap_or_default().display(), self.target)
    }

    #[cfg(test)]
    pub(super) fn listing(target: &str, tests: &[&str]) -> Self {
        let tests = tests.iter().map(ToString::to_string).collect();
        Self {
            path: target.into(),
            package: "app".into(),
            target: target.into(),
            is_unit: false,
            node: None,
            tests,
        }
    }
}

/// The programs that have tests of this group, each with these tests.
pub(super) fn tests_of<'a>(
    group: &Group,
    programs: &'a [TestProgram],
) -> Vec<(&'a TestProgram, Vec<String>)> {
    let with_tests = |program: &'a TestProgram| {
        let is_in_group =
            |test: &&String| program.is_unit || group.contains(&format!("{}::{test}", program.target));
        (program, program.tests.iter().filter(is_in_group).cloned().collect::<Vec<_>>())
    };
    let programs = programs.iter().filter(|program| program.is_unit == group.is_unit());
    programs.map(with_tests).filter(|(_, tests)| !tests.is_empty()).collect()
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
        let node = rust::node_for_tests(checks.paths).await?;
        let with_node = |program| TestProgram { node: Some(node.clone()), ..program };
        programs.extend(built.into_iter().filter(|program| !program.is_unit).map(with_node));
    }
    Ok(programs)
}

async fn compile(paths: &Paths, selection: &BTreeSet<String>, is_long: bool) -> Result<Vec<TestProgram>> {
    let arguments = ["test", "--workspace", "--no-run"];
    let cargo =
        || rust::cargo(paths).args(arguments).args(selection).args(is_long.then_some("--features=long"));
    cargo().with_progress(&paths.logs().join("check-programs.log")).await?;

    let mut programs = test_programs(&cargo().arg("--message-format=json").text().await?);
    for program in &mut programs {
        let listed = Command::new(&program.path).arg("--list").text().await?;
        program.tests =
            listed.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect();
    }
    Ok(programs)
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
            node: None,
            tests: Vec::new(),
        })
    };
    let mut programs: Vec<_> = messages.lines().filter_map(program).collect();
    programs.sort_by(|one, other| one.path.cmp(&other.path));
    programs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_test_programs_are_run() {
        let messages = r#"{"manifest_path": "/a/Cargo.toml", "profile": {"test": false}, "executable": "/t/program"}
            {"manifest_path": "/a/Cargo.toml", "profile": {"test": true}, "target": {"name": "a"}, "executable": "/t/a-1"}
            {"reason": "build-finished"}"#;
        let found: Vec<_> = test_programs(messages).into_iter().map(|it| (it.path, it.package)).collect();
        assert_eq!(found, [("/t/a-1".into(), "/a".into())]);
    }
}
