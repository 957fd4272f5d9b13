//! Allows one run at a time, because all checkouts on a machine share the cluster, its images and the tools.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::machine::rust;
use crate::paths::Paths;
use crate::wait::until;

/// Long enough for another run of all scenarios.
const LOCK_DEADLINE: Duration = Duration::from_hours(4);

/// Held until dropped. The kernel releases it when the process dies.
#[derive(Debug)]
pub struct RunLock {
    _file: File,
}

impl RunLock {
    /// Waits for the current holder, and prints which process and checkout that is.
    pub async fn take(paths: &Paths) -> Result<Self> {
        std::fs::create_dir_all(paths.cache())
            .with_context(|| format!("create {}", paths.cache().display()))?;
        let path = paths.cache().join("e2e.lock");
        let mut file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .open(&path)
            .with_context(|| format!("open {}", path.display()))?;
        if !try_lock(&file, &path)? {
            println!("==> waiting for another `cargo e2e` on this machine: {}", holder(&path));
            until("the other run to end", LOCK_DEADLINE, async || {
                if try_lock(&file, &path)? { Ok(()) } else { bail!("{}", holder(&path)) }
            })
            .await?;
        }
        file.set_len(0)?;
        write!(file, "process {} in {}", std::process::id(), paths.checkout().display())?;
        rust::take_over_build_output(paths)?;
        Ok(Self { _file: file })
    }
}

/// Takes the lock if it is free.
fn try_lock(file: &File, path: &Path) -> Result<bool> {
    match file.try_lock() {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error).with_context(|| format!("lock {}", path.display())),
    }
}

fn holder(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}
