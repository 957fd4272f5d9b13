//! Installs the library that is compiled from `provider.c`. A server that cannot load it uses plain Galera.

use std::path::{Path, PathBuf};
use std::{fs, io};

use quartet_client::galera::Privileges;
use tokio::process::Command;

use super::install::end_of;
use super::{Children, PROGRAM, installed};
use crate::Options;

/// The member's message. The operator recognizes its beginning.
pub(crate) const MISSING: &str = "runs plain Galera, because MariaDB cannot load Quartet's library";
const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/provider.so"));
const PLAIN: &str = "\nwsrep_provider = /usr/lib/galera/libgalera_smm.so\n";
const PROBE_PASSED: i32 = 42;

pub(crate) fn path(run: &Path) -> PathBuf {
    run.join("libgalera_quartet.so")
}

pub(crate) async fn install(children: &Children, options: &mut Options) {
    if let Err(error) = write_and_probe(children, &options.run_dir).await {
        tracing::error!(%error, "this member {MISSING}");
        options.server_config = options.server_config.replace(Privileges::REPLICATION_CONFIG, "\n") + PLAIN;
    }
}

pub(crate) fn is_missing(options: &Options) -> bool {
    options.server_config.contains(PLAIN)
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
