//! Names in one message everything that a command needs and cannot install itself, before it compiles the programs or
//! creates anything. `quartet-start` has named before what shows without a Docker engine.

use std::time::Instant;

use anyhow::{Result, ensure};
use quartet_start::Missing;

use crate::args::Up;
use crate::cluster::kind;
use crate::command::in_path;
use crate::machine::packages::Program;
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

/// What the chosen tests need besides a cluster.
#[derive(Debug, Default)]
pub struct ForTests {
    pub packages: Vec<Program>,
    pub tools: Vec<Need>,
}

/// Also starts the Docker engine, which is needed to find out the rest.
pub async fn check(paths: &Paths, progress: &Progress, work: Work, options: &Up) -> Result<()> {
    let mut missing = Missing::default();
    add_for_cluster(&mut missing, paths, progress, work, options).await;
    ensure!(missing.is_empty(), "{missing}");
    Ok(())
}

/// For a run of checks and scenarios. Fails if the checks cannot run. If only the scenarios cannot, it returns the reason.
pub async fn check_tests(
    paths: &Paths,
    progress: &Progress,
    tests: &ForTests,
    options: &Up,
) -> Result<Option<anyhow::Error>> {
    let mut missing = Missing::default();
    add_for_tests(&mut missing, paths, tests);
    let can_check = missing.is_empty();

    add_for_cluster(&mut missing, paths, progress, Work::Scenarios, options).await;
    ensure!(can_check, "{missing}");
    Ok((!missing.is_empty()).then(|| anyhow::anyhow!("{missing}")))
}

fn add_for_tests(missing: &mut Missing, paths: &Paths, tests: &ForTests) {
    if !rust::IS_TARGET {
        missing.others.push("Linux on x86-64: the tests run the programs of the images".into());
    }
    if !in_path("rustup") {
        missing.others.push("rustup".into());
    }
    for need in &tests.tools {
        add_tools(missing, paths, *need);
    }
    missing.packages.extend(packages::unavailable(&tests.packages));
}

async fn add_for_cluster(
    missing: &mut Missing,
    paths: &Paths,
    progress: &Progress,
    work: Work,
    options: &Up,
) {
    if options.existing {
        return add_tools(missing, paths, Need::Only("kubectl"));
    }
    add_tools(missing, paths, Need::Client);

    println!("==> Docker engine");
    let started = Instant::now();
    let must_build = async {
        progress.took(started, &engine::ensure(paths).await?);
        kind::must_build_node_image(paths, options.node_image.as_deref()).await
    };
    let mut root_for = Vec::new();
    match must_build.await {
        Err(error) => missing.others.push(format!("a Docker engine: {error:#}")),
        Ok(true) => {
            progress
                .note("kind's node image cannot be used here; one must be built, or given with --node-image");
            add_tools(missing, paths, Need::Everything);
            missing.packages.extend(packages::unavailable(packages::NODE_IMAGE));
            if !in_path("go") {
                missing.others.push("Go, to download kind's files for its node image".into());
            }
            root_for.push("to build kind's node image");
        }
        Ok(false) => {}
    }

    if work >= Work::Scenarios {
        missing.packages.extend(packages::unavailable(packages::ROUTES));
        root_for.push("to add routes to pods and Services");
    }
    if !root_for.is_empty() && !machine::is_root() {
        missing.others.push(format!("root on Linux, {}", root_for.join(" and ")));
    }
}

fn add_tools(missing: &mut Missing, paths: &Paths, need: Need) {
    for (tool, installer) in tools::unavailable(paths, need) {
        missing.tools.entry(installer).or_default().insert(tool);
    }
}
