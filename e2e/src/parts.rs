//! Chooses checks and scenarios, and divides them into parts of about the same duration.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use anyhow::{Result, ensure};

use crate::args::Test;
use crate::checks;
use crate::paths::Paths;
use crate::report::{Outcome, Verdict};
use crate::runner::{AT_ONCE, in_series};
use crate::scenarios::{self, Scenario};

/// The seconds that each check and scenario takes with `--all` on 2 cores, when everything is compiled.
static DURATIONS: LazyLock<BTreeMap<&str, u64>> = LazyLock::new(|| {
    let lines = include_str!("../durations.txt").lines().filter_map(|line| line.split_once(' '));
    lines.filter_map(|(name, seconds)| Some((name, seconds.trim_start_matches('~').parse().ok()?))).collect()
});
/// The duration of a check or scenario that is not in the file.
const UNKNOWN_SECONDS: u64 = 180;

#[derive(Clone, Default)]
pub struct Chosen {
    pub checks: Vec<&'static str>,
    pub scenarios: Vec<Scenario>,
}

impl Chosen {
    pub fn new(options: &Test) -> Result<Self> {
        let mut chosen = Self::all();
        if let Some(filter) = &options.filter {
            let wanted = filter.split(',').map(matching).collect::<Result<Vec<_>>>()?.concat();
            chosen.checks.retain(|check| wanted.contains(check));
            chosen.scenarios.retain(|scenario| wanted.contains(&scenario.name));
        } else if let Some(part) = options.part {
            chosen = chosen.divide(part.count).swap_remove(part.index);
        } else if !options.all {
            chosen.checks.retain(|check| !checks::LONG.contains(check));
            chosen.scenarios.retain(|scenario| scenario.by_default);
        }
        Ok(chosen)
    }

    pub fn print(&self) {
        for name in self.names() {
            println!("{:>5} s  {name}", seconds(name));
        }
        println!(
            "about {} minutes with the sizes of --all, on 2 cores, without compiling",
            self.seconds() / 60
        );
    }

    fn all() -> Self {
        Self { checks: checks::all().collect(), scenarios: scenarios::all().copied().collect() }
    }

    fn names(&self) -> impl Iterator<Item = &'static str> {
        self.checks.iter().copied().chain(self.scenarios.iter().map(|scenario| scenario.name))
    }

    /// Adds each check and series, the longest first, to the part that is then the shortest.
    fn divide(self, count: usize) -> Vec<Self> {
        let checks = self.checks.into_iter().map(|check| Self { checks: vec![check], ..Self::default() });
        let series =
            in_series(self.scenarios).into_iter().map(|scenarios| Self { scenarios, ..Self::default() });
        let mut units: Vec<_> = checks.chain(series).collect();
        units.sort_by_key(|unit| Reverse(unit.seconds()));
        let mut parts = vec![Self::default(); count];
        for unit in units {
            if let Some(part) = parts.iter_mut().min_by_key(|part| part.with(&unit).seconds()) {
                *part = part.with(&unit);
            }
        }
        parts
    }

    fn with(&self, other: &Self) -> Self {
        Self {
            checks: [&self.checks[..], &other.checks].concat(),
            scenarios: [&self.scenarios[..], &other.scenarios].concat(),
        }
    }

    /// The expected duration. Series that are not exclusive run beside each other.
    fn seconds(&self) -> u64 {
        let (mut alone, mut lanes) = (self.checks.iter().copied().map(seconds).sum::<u64>(), [0; AT_ONCE]);
        for series in in_series(self.scenarios.clone()) {
            let total = if series[0].exclusive { &mut alone } else { &mut lanes[0] };
            *total += series.iter().map(|scenario| seconds(scenario.name)).sum::<u64>();
            lanes.sort_unstable();
        }
        alone + lanes[AT_ONCE - 1]
    }
}

/// Writes the durations of this run in the format of `e2e/durations.txt`.
pub fn record(paths: &Paths, outcomes: &[Outcome]) -> Result<()> {
    let known: Vec<_> = Chosen::all().names().collect();
    let passed =
        outcomes.iter().filter(|it| it.verdict == Verdict::Passed && known.contains(&it.name.as_str()));
    let lines: Vec<_> = passed.map(|it| format!("{} {}\n", it.name, it.took.as_secs() + 1)).collect();
    std::fs::create_dir_all(paths.logs())?;
    Ok(std::fs::write(paths.logs().join("durations.txt"), lines.concat())?)
}

fn seconds(name: &str) -> u64 {
    DURATIONS.get(name).copied().unwrap_or(UNKNOWN_SECONDS)
}

/// The scenario with this name, or else all that contain it, or else the check with this name.
fn matching(text: &str) -> Result<Vec<&'static str>> {
    let mut names: Vec<_> = scenarios::all().map(|it| it.name).filter(|name| name.contains(text)).collect();
    if names.is_empty() || names.contains(&text) {
        names = Chosen::all().names().filter(|name| *name == text).collect();
    }
    ensure!(
        !names.is_empty(),
        "no scenario or check has the name {text:?}; see `cargo e2e test --all --list`"
    );
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_check_and_scenario_is_in_exactly_one_part_with_its_whole_series() {
        let mut all: Vec<_> = Chosen::all().names().collect();
        all.sort_unstable();
        all.dedup();
        for count in [1, 2, 6, 7, 32] {
            let parts = Chosen::all().divide(count);
            let mut found: Vec<_> = parts.iter().flat_map(Chosen::names).collect();
            found.sort_unstable();
            assert_eq!(found, all);
            assert!(parts.iter().all(|part| part.names().next().is_some()));
            let series: usize = parts.into_iter().map(|part| in_series(part.scenarios).len()).sum();
            assert_eq!(series, in_series(Chosen::all().scenarios).len());
        }
    }

    #[test]
    fn eight_parts_are_expected_to_take_at_most_50_minutes_each() {
        let expected: Vec<_> = Chosen::all().divide(8).iter().map(Chosen::seconds).collect();
        assert!(expected.iter().all(|seconds| *seconds <= 50 * 60), "{expected:?}");
    }

    #[test]
    fn each_duration_belongs_to_a_check_or_scenario() {
        for name in DURATIONS.keys() {
            assert!(Chosen::all().names().any(|known| known == *name), "{name}");
        }
    }

    #[test]
    fn a_filter_prefers_scenarios_to_checks() {
        assert_eq!(matching("galera-life").unwrap(), ["galera-life"]);
        assert_eq!(matching("chart").unwrap(), ["chart-defaults"]);
        assert_eq!(matching("compatibility").unwrap(), ["compatibility"]);
        assert!(matching("no-such").is_err());
    }
}
