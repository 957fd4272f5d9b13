//! Names in one message everything that a command needs and cannot install itself, before it compiles or creates
//! anything.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use anyhow::{Result, ensure};

use crate::args::{Test, Up};
use crate::cluster::kind;
use crate::command::in_path;
use crate::machine::tools::{self, Need};
use crate::machine::{self, engine, packages, rust};
use crate::paths::Paths;
use crate::progress::Progress;

/// What a command does. Each includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    Cluster,
    Scenarios,
}

#[derive(Debug, Default)]
struct Missing {
    /// Whole sentences.
    others: Vec<String>,
    packages: BTreeSet<&'static str>,
    /// The missing tools, by the program that would install them.
    tools: BTreeMap<&'static str, BTreeSet<&'static str>>,
}

/// Also starts the Docker engine, which is needed to find out the rest.
pub async fn check(paths: &Paths, progress: &Progress, work: Work, options: &Up) -> Result<()> {
    let mut missing = Missing::default();
    missing.add_for_cluster(paths, progress, work, options).await;
    missing.into_result()
}

/// For `test` without a filter. Fails if the checks cannot run. If only the scenarios cannot, it returns the reason.
pub async fn check_tests(
    paths: &Paths,
    progress: &Progress,
    options: &Test,
) -> Result<Option<anyhow::Error>> {
    let mut missing = Missing::default();
    missing.add_for_checks(paths);
    let can_check = missing.others.is_empty() && missing.packages.is_empty() && missing.tools.is_empty();
    missing.add_for_cluster(paths, progress, Work::Scenarios, &options.up).await;
    if options.all {
        missing.packages.extend(packages::unavailable(&packages::LONG_SCENARIOS.concat()));
    }
    match missing.into_result() {
        Err(error) if !can_check => Err(error),
        cluster => Ok(cluster.err()),
    }
}

impl Missing {
    fn add_for_checks(&mut self, paths: &Paths) {
        if !rust::IS_TARGET {
            self.others.push("Linux on x86-64: the tests run the programs of the images".into());
        }
        if !in_path("rustup") {
            self.others.push("rustup".into());
        }
        self.add_tools(paths, Need::Only("helm"));
        self.add_tools(paths, Need::Clients);
        for needed in [packages::COMPILERS, packages::BROWSER].iter().chain(packages::UNIT_TESTS) {
            self.packages.extend(packages::unavailable(needed));
        }
    }

    async fn add_for_cluster(&mut self, paths: &Paths, progress: &Progress, work: Work, options: &Up) {
        if options.existing {
            return self.add_tools(paths, Need::Only("kubectl"));
        }
        self.add_tools(paths, Need::Client);
        let mut root_for = Vec::new();
        println!("==> Docker engine");
        let started = Instant::now();
        let must_build = async {
            progress.took(started, &engine::ensure(paths).await?);
            kind::must_build_node_image(paths, options.node_image.as_deref()).await
        };
        match must_build.await {
            Err(error) => self.others.push(format!("a Docker engine: {error:#}")),
            Ok(true) => {
                progress.note(
                    "kind's node image cannot be used here; one must be built, or given with --node-image",
                );
                self.add_tools(paths, Need::Everything);
                self.packages.extend(packages::unavailable(packages::NODE_IMAGE));
                if !in_path("go") {
                    self.others.push("Go, to download kind's files for its node image".into());
                }
                root_for.push("to build kind's node image");
            }
            Ok(false) => {}
        }
        if work >= Work::Scenarios {
            self.packages.extend(packages::unavailable(packages::ROUTES));
            root_for.push("to add routes to pods and Services");
        }
        let may_be_root = cfg!(target_os = "linux") && machine::is_root();
        if !root_for.is_empty() && !may_be_root {
            self.others.push(format!("root on Linux, {}", root_for.join(" and ")));
        }
    }

    fn add_tools(&mut self, paths: &Paths, need: Need) {
        for (tool, installer) in tools::unavailable(paths, need) {
            self.tools.entry(installer).or_default().insert(tool);
        }
    }

    fn into_result(self) -> Result<()> {
        let list = |names: BTreeSet<&str>| Vec::from_iter(names).join(", ");
        let mut lines = self.others;
        for (installer, tools) in self.tools {
            lines.push(format!(
                "in PATH: {} (with {installer} in PATH, this command installs them)",
                list(tools)
            ));
        }
        if !self.packages.is_empty() {
            lines.push(format!("packages, by their names in Debian: {}", list(self.packages)));
        }
        ensure!(
            lines.is_empty(),
            "this command needs what this machine lacks:\n  - {}",
            lines.join("\n  - ")
        );
        Ok(())
    }
}
