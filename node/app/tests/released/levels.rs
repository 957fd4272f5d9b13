//! The levels in the logs of a SyncCluster and a StorageCluster.
//!
//! No route reports them, so this searches the volume for the commands that raise them. The logs in the archives are
//! shorter than a segment, so they also still have the commands from before their snapshots.

use std::path::Path;
use std::process::Command;

use quartet_test_support::until_true;

/// The bytes of a command before its level, as a pattern: the last field of the entry, and the kind of the command.
pub(super) struct LevelCommand(&'static str);

pub(super) const SYNC: LevelCommand = LevelCommand(r"\x3a\x02\x28");
pub(super) const STORAGE: LevelCommand = LevelCommand(r"\x3a\x04\x32\x02\x08");

impl LevelCommand {
    /// Waits until the log on this volume has a command with at least this level for each group.
    pub(super) async fn await_level(&self, volume: &Path, groups: usize, level: u32) {
        until_true(&format!("the log has level {level}"), async || self.count(volume, level) >= groups).await;
    }

    fn count(&self, volume: &Path, level: u32) -> usize {
        let mut grep = Command::new("grep");
        grep.env("LC_ALL", "C").args(["--recursive", "--include=log-*", "--text", "--only-matching", "-P"]);
        // With this option, it skips the unused part of a segment quickly.
        grep.arg("--null-data");
        let found = grep.arg(format!(r"{}[\x{level:02x}-\x1f]", self.0)).arg(volume).output().unwrap();
        String::from_utf8_lossy(&found.stdout).matches('\0').count()
    }
}
