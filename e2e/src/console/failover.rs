//! A failover stays on the pages after the database has recovered.

use std::path::Path;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::CONSOLE;
use crate::browser::Window;

/// `data`: the folder of `dev`.
pub(super) async fn check(window: &Window, data: &Path) -> Result<()> {
    let http = quartet_client::http().build()?;
    let seen: Value = http.get(format!("{CONSOLE}/api/sharded/default/store")).send().await?.json().await?;
    let primary = seen["shards"][1]["primary"].as_str().context("shard 1 has no primary")?;
    window.open(&format!("{CONSOLE}/sharded/default/store")).await?;

    // A server that was killed would be started again in its place.
    let paused = Paused::server(&data.join("database").join(primary.trim_start_matches("store-")))?;
    window.shows("#history", &format!("Replaced {primary} as the primary")).await?;
    drop(paused);

    window.shows("#history", "Was down for").await?;
    window.shows("#health", "Ready").await?;
    window.screenshot("failover").await?;
    window.open(CONSOLE).await?;
    window.shows("tr[data-key='/sharded/default/store']", " ago").await
}

/// Processes that continue when this is dropped.
struct Paused(Vec<Pid>);

impl Paused {
    /// Pauses the PostgreSQL of the instance with this folder.
    fn server(instance: &Path) -> Result<Self> {
        let file = std::fs::read_to_string(instance.join("data/pgdata/postmaster.pid"))?;
        let postmaster = file.lines().next().context("postmaster.pid is empty")?;
        let mut paused = Self(Vec::new());
        paused.add(postmaster)?;

        let children = std::fs::read_to_string(format!("/proc/{postmaster}/task/{postmaster}/children"))?;
        for child in children.split_whitespace() {
            paused.add(child)?;
        }
        Ok(paused)
    }

    fn add(&mut self, id: &str) -> Result<()> {
        let id = Pid::from_raw(id.parse()?).context("a process has the ID 0")?;
        // It may have ended.
        if kill_process(id, Signal::STOP).is_ok() {
            self.0.push(id);
        }
        Ok(())
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        for id in &self.0 {
            // The manager may have killed it.
            kill_process(*id, Signal::CONT).ok();
        }
    }
}
