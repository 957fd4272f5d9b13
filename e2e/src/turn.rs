//! `cargo e2e test --turn`: chooses the tests whose turn it is at a commit.
//!
//! 1. The tests of the kinds that the latest commits changed fill the first part of the budget. The *core* tests, of
//!    kills, access and applications, come first, and among those the tests of the latest change.
//! 2. The other tests fill the rest, in their long form. Each commit starts at another place in their list.
//!
//! Only the history and the recorded durations decide, so the same commit always gets the same tests.

use anyhow::{Context, Result};

use crate::area::Area;
use crate::checks::{self, groups};
use crate::command::Command;
use crate::durations::seconds;
use crate::paths::Paths;
use crate::scenarios::{self, Tier};

const LATEST_COMMITS: usize = 20;
const CHANGED_SECONDS: u64 = 480;
const BUDGET_SECONDS: u64 = 720;
/// Longer tests run only with `--all`.
const LONGEST_SECONDS: u64 = 480;
/// A prime above the number of tests: every test is once the first, and neighboring commits start far apart.
const STRIDE: usize = 7919;

pub struct History {
    /// The number of commits up to this one.
    number: usize,
    /// The areas that each of the latest commits changed, the newest first.
    changes: Vec<Vec<Area>>,
}

#[derive(Clone, Copy)]
struct Candidate {
    name: &'static str,
    area: Area,
    is_core: bool,
}

impl History {
    pub async fn read(paths: &Paths, commit: &str) -> Result<Self> {
        let git = async |arguments: &[&str]| {
            let git = Command::new("git").dir(paths.checkout()).args(arguments);
            let output = git.args(["--end-of-options", commit, "--"]).text().await;
            output.with_context(|| format!("--turn needs a commit of this clone, and {commit:?} is none"))
        };

        let number = git(&["rev-list", "--count"]).await?.trim().parse()?;
        let latest = format!("--max-count={LATEST_COMMITS}");
        let log = git(&["log", &latest, "--first-parent", "-m", "--name-only", "--format=%x00"]).await?;
        Ok(Self::new(number, &log))
    }

    /// `log`: for each commit a zero byte, and the changed files.
    fn new(number: usize, log: &str) -> Self {
        let is_code = |file: &&str| {
            !file.is_empty() && !file.starts_with("docs/") && file.rsplit('.').next() != Some("md")
        };
        let areas = |files: &str| files.lines().filter(is_code).map(Area::of).collect();
        Self { number, changes: log.split('\0').skip(1).map(areas).collect() }
    }

    /// The names of the checks and scenarios, the most urgent first.
    pub fn turn(&self) -> Vec<&'static str> {
        let mut changed = self.rotated(candidates(groups::Group::shortest));
        changed.retain(|test| self.commits_since_change(test.area).is_some());
        changed.sort_by_key(|test| (!test.is_core, self.commits_since_change(test.area)));

        let mut chosen = Vec::new();
        fill(&mut chosen, &changed, CHANGED_SECONDS);

        // The first one runs even if it exceeds the budget. Otherwise long tests would never get their turn.
        let others = self.rotated(candidates(|group| group.long));
        chosen.extend(others.first().map(|test| test.name).filter(|name| !chosen.contains(name)));
        fill(&mut chosen, &others, BUDGET_SECONDS);

        [checks::EACH_TURN, &chosen].concat()
    }

    fn commits_since_change(&self, tested: Area) -> Option<usize> {
        self.changes.iter().position(|areas| areas.iter().any(|area| area.affects(tested)))
    }

    fn rotated(&self, mut tests: Vec<Candidate>) -> Vec<Candidate> {
        let first = self.number * STRIDE % tests.len();
        tests.rotate_left(first);
        tests
    }
}

/// The tests that take turns. `form` chooses the short or the long form of a group.
fn candidates(form: fn(&groups::Group) -> &'static str) -> Vec<Candidate> {
    let groups = groups::WITH_SERVERS.iter().map(|group| Candidate {
        name: form(group),
        area: group.area,
        is_core: group.is_core,
    });
    let checks = checks::IN_TURN.iter().map(|name| Candidate { name, area: Area::Shared, is_core: false });
    let scenarios = scenarios::all()
        .filter(|scenario| matches!(scenario.tier, Tier::Core | Tier::InTurn))
        .map(|scenario| Candidate {
            name: scenario.name,
            area: scenario.area(),
            is_core: scenario.tier == Tier::Core,
        });

    groups.chain(checks).chain(scenarios).filter(|test| seconds(test.name) <= LONGEST_SECONDS).collect()
}

/// Adds each test that still fits.
fn fill(chosen: &mut Vec<&'static str>, tests: &[Candidate], budget_seconds: u64) {
    for test in tests {
        let used: u64 = chosen.iter().copied().map(seconds).sum();
        if !chosen.contains(&test.name) && used + seconds(test.name) <= budget_seconds {
            chosen.push(test.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn turn(number: usize, log: &str) -> Vec<&'static str> {
        History::new(number, log).turn().split_off(checks::EACH_TURN.len())
    }

    #[test]
    fn the_core_tests_of_the_latest_change_come_first() {
        let files = [
            ("node/galera/src/lib.rs", Area::Galera),
            ("operator/src/sharded_database/plan.rs", Area::Sharded),
            ("node/storage/src/lib.rs", Area::Storage),
            ("node/app/tests/redis/mod.rs", Area::Sync),
        ];
        let tests = candidates(groups::Group::shortest);
        for (file, area) in files {
            for number in 0..200 {
                let first = turn(number, &format!("\0\n\ndocs/s3.md\n\0\n\n{file}\n\0\n\nCargo.lock\n"))[0];
                let first = tests.iter().find(|test| test.name == first).unwrap();
                assert!(first.is_core && first.area == area, "{file}: {}", first.name);
            }
        }
    }

    #[test]
    fn shared_code_counts_as_every_kind_and_docs_as_none() {
        let history =
            History::new(1, "\0\n\nREADME.md\ndocs/galera.png\n\0\n\nnode/consensus/raft/src/core.rs\n");
        for area in [Area::Sync, Area::Storage, Area::Galera, Area::Sharded, Area::Shared] {
            assert_eq!(history.commits_since_change(area), Some(1));
        }
    }

    #[test]
    fn every_test_gets_its_turn_and_each_turn_is_bounded() {
        let tests = candidates(|group| group.long);
        let mut waiting: BTreeSet<_> = tests.iter().map(|test| test.name).collect();
        for number in 1000..1000 + tests.len() {
            let chosen = turn(number, "\0\n\nnode/galera/src/lib.rs\n");
            let took: u64 = chosen.iter().copied().map(seconds).sum();
            assert!(took <= CHANGED_SECONDS + LONGEST_SECONDS, "{chosen:?}");
            waiting.retain(|name| !chosen.contains(name));
        }
        assert!(waiting.is_empty(), "{waiting:?}");
    }
}
