//! Chooses checks and scenarios, and divides them into parts of about the same duration.

use std::cmp::Reverse;

use anyhow::{Result, ensure};

use crate::args::Test;
use crate::checks::{self, groups};
use crate::durations::seconds;
use crate::machine::packages;
use crate::needs::ForTests;
use crate::paths::Paths;
use crate::runner::{AT_ONCE, in_series};
use crate::scenarios::{self, Scenario, Tier};
use crate::turn;
use crate::when::When;

/// Selects all short tests with servers.
const SHORT_TESTS: &str = "short-tests";

#[derive(Clone, Default)]
pub struct Chosen {
    pub checks: Vec<&'static str>,
    pub scenarios: Vec<Scenario>,
}

impl Chosen {
    pub async fn new(paths: &Paths, options: &Test) -> Result<Self> {
        let chosen = if let Some(filter) = &options.filter {
            Self::named(&selected(filter)?)
        } else if let Some(commit) = &options.turn {
            Self::named(&turn::tests(turn::number(paths, commit).await?))
        } else if let Some(part) = options.part {
            Self::all().divide(part.count).swap_remove(part.index)
        } else if options.all {
            Self::all()
        } else {
            Self::by_default()
        };
        Ok(chosen)
    }

    pub fn needs(&self) -> ForTests {
        let mut needs = ForTests { packages: packages::COMPILERS.to_vec(), tools: Vec::new() };
        for check in &self.checks {
            checks::add_needs(check, &mut needs);
        }
        if self.scenarios.iter().any(|scenario| scenario.tier != Tier::Default) {
            needs.packages.extend(packages::LONG_SCENARIOS.concat());
        }
        needs
    }

    pub fn print(&self) {
        for name in self.names() {
            let has_short_form = groups::all().any(|group| group.long == name && group.short.is_some());
            let note = if has_short_form { " (its short form: at every commit)" } else { "" };
            println!("{:>5} s  {name:<36} {}{note}", seconds(name), When::of(name).describe());
        }
        println!("about {} minutes on 2 cores, without compiling", self.seconds() / 60);
    }

    /// The long form of a group includes its short one.
    pub fn all() -> Self {
        let is_short = |check: &str| groups::all().any(|group| group.short == Some(check));
        let checks = checks::all().filter(|check| !is_short(check)).collect();
        Self { checks, scenarios: scenarios::all().copied().collect() }
    }

    pub fn by_default() -> Self {
        let scenarios = scenarios::all().filter(|scenario| scenario.tier == Tier::Default).copied().collect();
        Self { checks: vec![groups::UNIT.shortest()], scenarios }
    }

    fn named(names: &[&str]) -> Self {
        Self {
            checks: checks::all().filter(|check| names.contains(check)).collect(),
            scenarios: scenarios::all().filter(|scenario| names.contains(&scenario.name)).copied().collect(),
        }
    }

    pub fn names(&self) -> impl Iterator<Item = &'static str> {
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

/// `filter`: texts separated by commas.
fn selected(filter: &str) -> Result<Vec<&'static str>> {
    Ok(filter.split(',').map(matching).collect::<Result<Vec<_>>>()?.concat())
}

/// The scenario with this name, or else all that contain it, or else the check with this name, or the groups `NAME/…`.
fn matching(text: &str) -> Result<Vec<&'static str>> {
    if text == SHORT_TESTS {
        return Ok(groups::short_with_servers().collect());
    }

    let mut names: Vec<_> = scenarios::all().map(|it| it.name).filter(|name| name.contains(text)).collect();
    if names.contains(&text) {
        names.retain(|name| *name == text);
    }
    if names.is_empty() {
        names.extend(checks::all().filter(|name| *name == text));
    }
    if names.is_empty() {
        names.extend(
            groups::all().filter_map(|group| group.short).filter(|name| name.split('/').next() == Some(text)),
        );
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
    fn twelve_parts_are_expected_to_take_at_most_50_minutes_each() {
        let expected: Vec<_> = Chosen::all().divide(12).iter().map(Chosen::seconds).collect();
        assert!(expected.iter().all(|seconds| *seconds <= 50 * 60), "{expected:?}");
    }

    #[test]
    fn each_check_and_scenario_has_a_duration() {
        let known: Vec<_> = checks::all().chain(scenarios::all().map(|scenario| scenario.name)).collect();
        let recorded = &crate::durations::RECORDED;
        assert_eq!(known.iter().find(|name| !recorded.contains_key(**name)), None);
        // The list of scenarios is complete only with this feature.
        #[cfg(feature = "long")]
        assert_eq!(recorded.keys().find(|name| !known.contains(name)), None);
    }

    #[test]
    fn the_default_has_one_scenario_for_each_kind_and_needs_only_compilers() {
        let chosen = Chosen::by_default();
        let names: Vec<_> = chosen.scenarios.iter().map(|scenario| scenario.name).collect();
        assert_eq!(
            names,
            ["galera-writer-killed", "failover-members", "files-leader-killed", "sharded-primary-killed"]
        );
        assert_eq!((&chosen.needs().packages[..], chosen.needs().tools), (packages::COMPILERS, Vec::new()));
    }

    #[test]
    fn a_filter_prefers_scenarios_to_checks() {
        assert_eq!(matching("galera-life").unwrap(), ["galera-life"]);
        assert_eq!(matching("chart").unwrap(), ["chart-defaults"]);
        assert_eq!(matching("compatibility").unwrap(), ["compatibility"]);
        assert!(matching("move-tests").unwrap().contains(&"move-tests/import"));
        assert_eq!(
            matching("applications").unwrap(),
            ["applications/sync", "applications/galera", "applications/sharded"]
        );
        assert!(matching("short-tests").unwrap().contains(&"server-tests/same-answers"));
        assert!(matching("no-such").is_err());
    }
}
