//! `cargo e2e test --turn`: chooses the tests of a commit.
//!
//! Every turn has the quick checks and all short tests with servers. The rest rotates: two `core` scenarios, and five
//! minutes of the other scenarios and the long tests. Only the number of commits and the recorded durations decide, so the
//! same commit always gets the same tests.

use anyhow::{Context, Result};

use crate::checks::{self, groups};
use crate::command::Command;
use crate::durations::seconds;
use crate::paths::Paths;
use crate::scenarios::{self, Tier};
use crate::when::When;

const CORE_SCENARIOS: usize = 2;
const BUDGET_SECONDS: u64 = 300;
/// A prime above the number of tests: every test is once the first, and neighboring commits start far apart.
const STRIDE: usize = 7919;

/// The number of commits up to this one.
pub async fn number(paths: &Paths, commit: &str) -> Result<usize> {
    let git = Command::new("git").dir(paths.checkout());
    let count = git.args(["rev-list", "--count", "--end-of-options", commit, "--"]).text().await;
    let count =
        count.with_context(|| format!("--turn needs a commit of this clone, and {commit:?} is none"))?;
    Ok(count.trim().parse()?)
}

/// The names of the checks and scenarios of the commit with this number.
pub fn tests(number: usize) -> Vec<&'static str> {
    let mut chosen = checks::EACH_TURN.to_vec();
    chosen.extend(groups::short_with_servers());
    chosen.extend(rotation(number));
    chosen
}

fn rotation(number: usize) -> Vec<&'static str> {
    let is_core =
        |name: &&str| scenarios::all().any(|scenario| scenario.name == *name && scenario.tier == Tier::Core);
    let all = checks::all().chain(scenarios::all().map(|scenario| scenario.name));
    let (core, others): (Vec<_>, Vec<_>) =
        all.filter(|name| When::of(name) == When::InTurn).partition(is_core);

    let mut chosen = rotated(core, number);
    chosen.truncate(CORE_SCENARIOS);
    chosen.extend(within_budget(&rotated(others, number)));
    chosen
}

/// The tests in their order, beginning with the one that this number of commits chooses.
pub(crate) fn rotated<T>(mut tests: Vec<T>, number: usize) -> Vec<T> {
    let first = (number * STRIDE).checked_rem(tests.len()).unwrap_or(0);
    tests.rotate_left(first);
    tests
}

/// Each test that still fits. The first runs even if it exceeds the budget, or a long test would never get its turn.
fn within_budget(tests: &[&'static str]) -> Vec<&'static str> {
    let mut chosen = Vec::new();
    let mut used = 0;
    for name in tests {
        if chosen.is_empty() || used + seconds(name) <= BUDGET_SECONDS {
            chosen.push(*name);
            used += seconds(name);
        }
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parts::Chosen;

    /// A test that takes longer needs `never_in_turn`, because CI would often have to stop it.
    const LONGEST_SECONDS: u64 = 600;

    fn all_names() -> Vec<&'static str> {
        checks::all().chain(scenarios::all().map(|scenario| scenario.name)).collect()
    }

    #[test]
    fn every_test_runs_as_often_as_the_list_says() {
        let all = all_names();
        let by_default: Vec<_> = Chosen::by_default().names().collect();
        let ci_runs: Vec<_> =
            (1000..1000 + all.len()).map(|number| [by_default.clone(), tests(number)].concat()).collect();
        let before_release: Vec<_> = Chosen::all().names().collect();

        for name in all {
            let found = match ci_runs.iter().filter(|run| run.contains(&name)).count() {
                0 => When::BeforeRelease,
                runs if runs == ci_runs.len() => When::EachRun,
                _ => When::InTurn,
            };
            assert_eq!(found, When::of(name), "{name}");
            assert!(found == When::EachRun || before_release.contains(&name), "{name} never runs");
        }
    }

    #[test]
    fn every_turn_has_all_short_tests_with_servers() {
        let chosen = tests(1000);
        for short in groups::WITH_SERVERS.iter().filter_map(|group| group.short) {
            assert!(chosen.contains(&short), "{short}");
        }
    }

    #[test]
    fn a_rotation_has_two_core_scenarios_and_five_more_minutes_or_one_long_test() {
        let core: Vec<_> = scenarios::all()
            .filter(|scenario| scenario.tier == Tier::Core)
            .map(|scenario| scenario.name)
            .collect();

        for number in 1000..1000 + all_names().len() {
            let (chosen_core, others): (Vec<_>, Vec<_>) =
                rotation(number).into_iter().partition(|name| core.contains(name));
            assert_eq!(chosen_core.len(), 2);

            let limit = if others.len() == 1 { LONGEST_SECONDS } else { BUDGET_SECONDS };
            let took: u64 = others.iter().copied().map(seconds).sum();
            assert!((1..=limit).contains(&took), "{others:?} take {took} s");
        }
    }
}
