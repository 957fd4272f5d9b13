//! The seconds that each check and scenario takes on 2 cores, when everything is compiled.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use anyhow::Result;

use crate::paths::Paths;
use crate::report::{Outcome, Verdict};

const FILE: &str = include_str!("../durations.txt");
/// The duration of a check or scenario that is not in the file.
const UNKNOWN_SECONDS: u64 = 180;

pub static RECORDED: LazyLock<BTreeMap<&str, u64>> = LazyLock::new(|| {
    let lines = FILE.lines().filter_map(|line| line.split_once(' '));
    lines.filter_map(|(name, seconds)| Some((name, seconds.trim_start_matches('~').parse().ok()?))).collect()
});

pub fn seconds(name: &str) -> u64 {
    RECORDED.get(name).copied().unwrap_or(UNKNOWN_SECONDS)
}

/// Updates a copy of `e2e/durations.txt` among the logs.
pub fn record(paths: &Paths, outcomes: &[Outcome]) -> Result<()> {
    let copy = paths.logs().join("durations.txt");
    let before = std::fs::read_to_string(&copy).unwrap_or_else(|_| FILE.to_owned());

    std::fs::create_dir_all(paths.logs())?;
    Ok(std::fs::write(copy, updated(&before, outcomes))?)
}

/// The file with the durations of the tests that passed.
fn updated(file: &str, outcomes: &[Outcome]) -> String {
    let passed = |name: &str| outcomes.iter().find(|it| it.name == name && it.verdict == Verdict::Passed);
    let update = |line: &str| match line.split(' ').next().and_then(passed) {
        Some(outcome) => format!("{} {}\n", outcome.name, outcome.took.as_secs() + 1),
        None => format!("{line}\n"),
    };
    file.lines().map(update).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_a_test_that_passed_replaces_its_duration() {
        let took = Duration::from_secs(7);
        let outcomes =
            [Outcome::report("a", took, Ok(())), Outcome::report("b", took, Err(anyhow::anyhow!("no")))];
        assert_eq!(updated("# Seconds.\na ~90\nb ~90\nc 5\n", &outcomes), "# Seconds.\na 8\nb ~90\nc 5\n");
    }
}
