//! Scenarios measure time, so the cluster and its clients get priority over other programs on this machine, such as
//! compilers.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use rustix::process::setpriority_pgrp;

use crate::paths::Paths;

/// CPU weight of all containers together (cgroups v1, v2). By default, it is that of a single process.
const CONTAINERS: [Weight; 2] = [
    Weight { file: "/sys/fs/cgroup/cpu/docker/cpu.shares", default: "1024", raised: "16384" },
    Weight { file: "/sys/fs/cgroup/docker/cpu.weight", default: "100", raised: "1600" },
];
/// The same weight for the harness and its clients.
const OUR_PRIORITY: i32 = -12;
/// The file in the cache with the weight from before [`raise`].
const SAVED: &str = "docker-cpu-weight";

/// Does nothing if this machine does not allow it.
pub fn raise(paths: &Paths) {
    for weight in CONTAINERS {
        weight.raise(&paths.cache().join(SAVED)).ok();
    }
    setpriority_pgrp(None, OUR_PRIORITY).ok();
}

/// Undoes [`raise`], unless somebody has set another weight since.
pub fn restore(paths: &Paths) -> Result<()> {
    CONTAINERS.iter().try_for_each(|weight| weight.restore(&paths.cache().join(SAVED)))
}

struct Weight<'a> {
    file: &'a str,
    default: &'a str,
    raised: &'a str,
}

impl Weight<'_> {
    fn is_raised(&self) -> bool {
        fs::read_to_string(self.file).is_ok_and(|now| now.trim() == self.raised)
    }

    fn raise(&self, saved: &Path) -> std::io::Result<()> {
        if self.is_raised() {
            return Ok(());
        }
        fs::write(saved, fs::read(self.file)?)?;
        fs::write(self.file, self.raised)
    }

    fn restore(&self, saved: &Path) -> Result<()> {
        if !self.is_raised() {
            return Ok(());
        }
        // The cache may have been deleted.
        let before = fs::read_to_string(saved).unwrap_or_else(|_| self.default.to_owned());
        fs::write(self.file, before).with_context(|| format!("restore {}", self.file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_weight_from_before_the_first_run_returns_unless_it_was_changed() {
        let folder = tempfile::tempdir().unwrap();
        let (file, saved) = (folder.path().join("weight"), folder.path().join(SAVED));
        let weight = Weight { file: file.to_str().unwrap(), default: "100", raised: "1600" };
        let now = || fs::read_to_string(&file).unwrap();
        fs::write(&file, "50\n").unwrap();
        for _ in 0..2 {
            weight.raise(&saved).unwrap();
            assert_eq!(now(), "1600");
        }
        weight.restore(&saved).unwrap();
        assert_eq!(now(), "50\n");
        fs::write(&file, "70\n").unwrap();
        weight.restore(&saved).unwrap();
        assert_eq!(now(), "70\n");
    }
}
