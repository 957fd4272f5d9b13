//! Runs the tests of applications with the `quartet-node` of the last release, and with that of the checkout.
//!
//! The tests are those of the checkout. The library that MariaDB loads is inside the program, so it is the release's too.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

use super::Checks;
use super::groups::{self, Group};
use super::programs::{self, TestProgram};
use crate::earlier::{self, Earlier};

pub(super) const NAME: &str = "applications-release";

/// Whether each test has passed.
type Results = BTreeMap<String, bool>;

pub(super) async fn check(checks: Checks<'_>) -> Result<()> {
    let release = earlier::release();
    let released_node = Earlier::build(checks.paths, &release).await?.bin().join("quartet-node");

    let groups: Vec<_> = groups::WITH_SERVERS.iter().filter(|group| group.is_of_applications()).collect();
    let programs = programs::build(checks, &groups, true).await?;

    let released = run(checks, &groups, &programs, Some(&released_node)).await?;
    let current = run(checks, &groups, &programs, None).await?;

    let word = |passed: bool| if passed { "passed" } else { "FAILED" };
    println!("    {release:<10} checkout");
    for (test, passed) in &released {
        println!("    {:<10} {:<10} {test}", word(*passed), word(current[test]));
    }

    let broken = regressions(&released, &current)?;
    ensure!(broken.is_empty(), "these pass with {release} and fail here:\n  {}", broken.join("\n  "));
    Ok(())
}

/// `node`: None for that of the checkout.
async fn run(
    checks: Checks<'_>,
    groups: &[&Group],
    programs: &[TestProgram],
    node: Option<&Path>,
) -> Result<Results> {
    let version = if node.is_some() { "release" } else { "checkout" };
    let mut all = Results::new();

    for group in groups {
        for (program, tests) in programs::tests_of(group, programs) {
            let name = format!("check-{NAME}/{version}/{}/{}.log", group.long, program.target);
            let log = checks.paths.logs().join(name);
            let _ = std::fs::remove_file(&log);

            let mut command = program.command(&tests)?;
            if let Some(node) = node {
                command = command.env(programs::NODE_VARIABLE, node);
            }
            // The exit code only repeats what the log says.
            let _ = command.with_progress(&log).await;

            let output = std::fs::read(&log).with_context(|| format!("read {}", log.display()))?;
            let found = results(&tests, &String::from_utf8_lossy(&output));
            all.extend(found.with_context(|| format!("see {}", log.display()))?);
        }
    }
    Ok(all)
}

/// Reads the output of a test program. A test without a result is an error, because it may have passed.
fn results(tests: &[String], output: &str) -> Result<Results> {
    let result = |test: &String| {
        let start = format!("test {test} ... ");
        match output.lines().find_map(|line| line.strip_prefix(&start)) {
            Some("ok") => Ok((test.clone(), true)),
            Some("FAILED") => Ok((test.clone(), false)),
            _ => bail!("{test} has no result"),
        }
    };
    tests.iter().map(result).collect()
}

/// The tests that pass only with the release.
fn regressions<'a>(released: &'a Results, current: &Results) -> Result<Vec<&'a str>> {
    let passed: Vec<_> = released.keys().filter(|test| released[*test]).map(String::as_str).collect();
    ensure!(!passed.is_empty(), "no test passes with the release, so nothing was compared");

    Ok(passed.into_iter().filter(|test| current.get(*test) != Some(&true)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(verdicts: [&str; 4]) -> Result<Results> {
        let tests = ["a", "a::b", "c", "d"].map(String::from);
        let lines: Vec<_> =
            tests.iter().zip(verdicts).map(|(test, it)| format!("test {test} ... {it}")).collect();
        results(
            &tests,
            &format!("running 4 tests\ntest a has been running for over 60 seconds\n{}", lines.join("\n")),
        )
    }

    #[test]
    fn only_a_test_that_passes_with_the_release_and_fails_here_is_a_regression() {
        let released = read(["ok", "ok", "FAILED", "FAILED"]).unwrap();
        let current = read(["ok", "FAILED", "ok", "FAILED"]).unwrap();
        assert_eq!(regressions(&released, &current).unwrap(), ["a::b"]);
    }

    #[test]
    fn a_run_that_shows_nothing_is_an_error() {
        assert_eq!(read(["ok", "ok", "ok", ""]).unwrap_err().to_string(), "d has no result");
        assert!(regressions(&read(["FAILED"; 4]).unwrap(), &read(["ok"; 4]).unwrap()).is_err());
    }
}
