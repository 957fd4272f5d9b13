//! Asks before `cargo e2e test` changes this machine, and before a cluster is deleted.

use std::collections::BTreeSet;
use std::io::{IsTerminal, Write, stdin, stdout};
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use crate::args::Test;
use crate::machine::{self, packages, stamp};
use crate::needs::ForTests;
use crate::paths::Paths;

/// Asks once, and again for further packages or after [`forget`].
pub async fn ask(paths: &Paths, options: &Test, tests: &ForTests) -> Result<()> {
    let packages = to_install(options, tests);
    let names = packages.iter().copied().collect::<Vec<_>>().join(" ");
    println!("==> changes to this machine");
    if !packages.is_empty() {
        println!("    - packages, each when it is needed; database services stay off: {names}");
    }
    println!(
        "    - tools in {}, build output in {}, and components of the Rust toolchain",
        paths.cache().display(),
        paths.cargo_target().display()
    );
    if !options.up.existing && machine::is_root() {
        println!("    - Docker is started if it is not running, and gets images");
        println!(
            "    - until `cargo e2e down`: a kind cluster, its kubectl context, routes and loop devices, and a \
             higher CPU weight for all containers"
        );
    }
    let is_accepted = std::fs::read_to_string(accepted(paths)).is_ok_and(|before| {
        packages.iter().all(|package| before.split_whitespace().any(|it| it == *package))
    });
    if options.yes || is_accepted || !is_interactive() {
        return Ok(());
    }
    ensure!(confirms("Continue?").await?, "canceled; nothing was changed");
    stamp::write(&accepted(paths), &names)
}

/// Without a terminal, the answer is no.
pub(crate) async fn confirms(question: &str) -> Result<bool> {
    if !is_interactive() {
        return Ok(false);
    }

    print!("{question} [y/N] ");
    stdout().flush()?;
    let answer = read_line().await?.trim().to_lowercase();
    Ok(answer == "y" || answer == "yes")
}

fn is_interactive() -> bool {
    stdin().is_terminal() && stdout().is_terminal()
}

pub fn forget(paths: &Paths) {
    std::fs::remove_file(accepted(paths)).ok();
}

/// Lists the packages that the user has agreed to.
fn accepted(paths: &Paths) -> PathBuf {
    paths.cache().join("accepted-changes")
}

fn to_install(options: &Test, tests: &ForTests) -> BTreeSet<&'static str> {
    let mut groups = vec![&tests.packages[..]];
    if !options.up.existing {
        groups.extend([packages::ROUTES, packages::NODE_IMAGE, packages::ENGINE]);
    }
    groups.into_iter().flat_map(packages::installable).collect()
}

/// In its own thread: after Ctrl-C, the runtime would wait for a blocking task.
async fn read_line() -> Result<String> {
    let (sender, line) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        let mut line = String::new();
        sender.send(stdin().read_line(&mut line).map(|_| line)).ok();
    });
    line.await?.context("read the answer")
}
