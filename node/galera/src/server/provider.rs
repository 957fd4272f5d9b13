//! Installs the library that is compiled from the C files of this folder. A server that cannot load it, or that does not behave as
//! the library expects, uses plain Galera.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

use quartet_client::galera::Privileges;
use sha2::{Digest, Sha256};
use tokio::process::Command;

use super::install::end_of;
use super::installed::{self, Version};
use super::{Children, PROGRAM};
use crate::Options;

/// The member's message. The operator recognizes its beginning.
pub(crate) const MISSING: &str = "runs plain Galera, because MariaDB cannot load Quartet's library";
const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/provider.so"));
const PLAIN: &str = "\nwsrep_provider = /usr/lib/galera/libgalera_smm.so\n";
const PLUGIN: &str = "quartet.so";
/// Where packages of MariaDB install its plugins.
const PLUGIN_DIRS: [&str; 2] = ["/usr/lib/mysql/plugin", "/usr/lib/mariadb/plugin"];
/// Any user could otherwise choose `RSU`, with which DDL changes only one member. `audit.c` makes the attempt an error.
const ONLY_TOI: &str = "--maximum-wsrep-osu-method=TOI";
const PROBE_PASSED: i32 = 42;
/// A file on the volume. It names the last pair of a server and a library that has passed the trial.
const PASSED: &str = "provider-passed";

pub(crate) fn path(run: &Path) -> PathBuf {
    run.join("libgalera_quartet.so")
}

/// `version`: None if the server will not be started at all. `trial` runs only for a version that we have not tested.
pub(crate) async fn install(
    children: &Children,
    options: &mut Options,
    version: Option<Version>,
    trial: impl Future<Output = Result<(), String>>,
) {
    let mut installed = write_and_probe(children, &options.run_dir).await;
    installed = installed
        .and_then(|()| link_plugins(&options.run_dir, &path(&options.run_dir), &options.server_config));
    if installed.is_ok()
        && let Some(version) = version.filter(|version| !version.is_tested())
    {
        installed = pass_trial(options, version, trial).await;
    }

    if let Err(error) = installed {
        tracing::error!(%error, "this member {MISSING}");
        options.server_config = options.server_config.replace(Privileges::REPLICATION_CONFIG, "\n") + PLAIN;
    }
}

pub(crate) fn is_missing(options: &Options) -> bool {
    options.server_config.contains(PLAIN)
}

/// Further arguments of a server that runs as a member of the cluster.
pub(crate) fn arguments(options: &Options) -> Vec<String> {
    let mut arguments = vec![ONLY_TOI.to_owned()];
    if !is_missing(options) {
        arguments.extend(plugin_arguments(&options.run_dir));
    }
    arguments
}

pub(crate) fn plugin_arguments(run: &Path) -> [String; 2] {
    [format!("--plugin-dir={}", run.join("plugins").display()), format!("--plugin-load-add={PLUGIN}")]
}

/// The server loads all plugins from one directory, and that of the image is read-only. `config`: the user's lines.
pub(crate) fn link_plugins(run: &Path, library: &Path, config: &str) -> io::Result<()> {
    let links = run.join("plugins");
    if links.try_exists()? {
        fs::remove_dir_all(&links)?;
    }
    fs::create_dir(&links)?;
    symlink(library, links.join(PLUGIN))?;

    let mut settings = config.lines().rev().filter_map(|line| line.split_once('='));
    let configured = settings.find(|(name, _)| name.trim().trim_start_matches("loose_") == "plugin_dir");
    let configured = configured.map(|(_, value)| value.trim().trim_matches(['"', '\'']));
    let Some(installed) = configured.into_iter().chain(PLUGIN_DIRS).find(|path| Path::new(path).is_dir())
    else {
        return Ok(());
    };
    for entry in fs::read_dir(installed)? {
        let entry = entry?;
        symlink(entry.path(), links.join(entry.file_name()))?;
    }
    Ok(())
}

async fn pass_trial(
    options: &Options,
    version: Version,
    trial: impl Future<Output = Result<(), String>>,
) -> io::Result<()> {
    let note = options.data.join(PASSED);
    let pair = format!("{version:?} {}\n", hex::encode(Sha256::digest(LIBRARY)));
    if fs::read_to_string(&note).is_ok_and(|passed| passed == pair) {
        return Ok(());
    }

    tracing::info!("testing Quartet's library with this version of MariaDB");
    trial.await.map_err(|why| io::Error::other(format!("the library has failed its test: {why}")))?;

    if let Err(error) = fs::write(note, pair) {
        tracing::warn!(%error, "cannot record that the library has passed its test");
    }
    Ok(())
}

async fn write_and_probe(children: &Children, run: &Path) -> io::Result<()> {
    // A process may have mapped the old file.
    let new = path(run).with_extension("new");
    fs::create_dir_all(run)?;
    fs::write(&new, LIBRARY)?;
    fs::rename(new, path(run))?;
    let mut command = Command::new(PROGRAM);
    command
        .args(["--no-defaults", "--version"])
        .env("LD_PRELOAD", path(run))
        .env("QUARTET_PROBE_PROVIDER", "1");
    let (status, output) = installed::run(children, &mut command).await?;
    if status.code() == Some(PROBE_PASSED) {
        Ok(())
    } else {
        Err(io::Error::other(format!("the probe has failed ({status}): {}", end_of(&output))))
    }
}
