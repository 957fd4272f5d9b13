//! Names in one message everything that a command needs and cannot install itself, before it compiles or creates
//! anything.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use anyhow::{Result, bail};

use crate::args::Up;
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
    Checks,
}

#[derive(Debug, Default)]
struct Missing {
    /// Whole sentences.
    others: Vec<String>,
    packages: BTreeSet<&'static str>,
    /// By the program that would install them.
    tools: BTreeMap<&'static str, BTreeSet<&'static str>>,
}

/// Also starts the Docker engine, which is needed to find out the rest.
pub async fn check(paths: &Paths, progress: &Progress, work: Work, options: &Up) -> Result<()> {
    let mut missing = Missing::default();
    if options.existing {
        missing.add_tools(paths, Need::Only("kubectl"));
    } else {
        missing.add_for_kind(paths, progress, work, options).await?;
    }
    if work == Work::Checks {
        if !rust::IS_TARGET {
            missing.others.push("Linux on x86-64: the tests run the programs of the images".into());
        }
        if !in_path("rustup") {
            missing.others.push("rustup".into());
        }
        missing.add_tools(paths, Need::Client);
        missing.add_tools(paths, Need::Clients);
        for needed in [
            packages::COMPILERS,
            packages::BROWSER,
            packages::POSTGRES,
            packages::SQL_TOOLS,
            packages::STORAGE_TOOLS,
            packages::MARIADB_CLIENT,
        ] {
            missing.packages.extend(packages::unavailable(needed));
        }
    }
    match missing.lines().as_slice() {
        [] => Ok(()),
        lines => bail!("this command needs what this machine lacks:\n  - {}", lines.join("\n  - ")),
    }
}

impl Missing {
    async fn add_for_kind(
        &mut self,
        paths: &Paths,
        progress: &Progress,
        work: Work,
        options: &Up,
    ) -> Result<()> {
        self.add_tools(paths, Need::Client);
        let mut root_for = Vec::new();
        println!("==> Docker engine");
        let started = Instant::now();
        match engine::ensure(paths).await.map(|engine| progress.took(started, &engine)) {
            Err(error) => self.others.push(format!("a Docker engine: {error:#}")),
            Ok(()) if kind::must_build_node_image(paths, options.node_image.as_deref()).await? => {
                progress.note(
                    "kind's node image cannot be used here; one must be built, or given with --node-image",
                );
                self.add_tools(paths, Need::Everything);
                self.packages.extend(packages::unavailable(packages::NODE_IMAGE));
                root_for.push("to build kind's node image");
            }
            Ok(()) => {}
        }
        if work >= Work::Scenarios {
            self.packages.extend(packages::unavailable(packages::ROUTES));
            root_for.push("to add routes to pods and Services");
        }
        let may_be_root = cfg!(target_os = "linux") && machine::is_root();
        if !root_for.is_empty() && !may_be_root {
            self.others.push(format!("root on Linux, {}", root_for.join(" and ")));
        }
        Ok(())
    }

    fn add_tools(&mut self, paths: &Paths, need: Need) {
        for (tool, installer) in tools::unavailable(paths, need) {
            self.tools.entry(installer).or_default().insert(tool);
        }
    }

    fn lines(self) -> Vec<String> {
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
        lines
    }
}
