//! A page shows an outage while it lasts, and failovers and crashes after the database has recovered.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::{CONSOLE, all_ready};
use crate::browser::{SHOW_DEADLINE, Window};
use crate::wait::until;

/// `data`: the folder of `dev`.
pub(super) async fn check(window: &Window, data: &Path) -> Result<()> {
    let primary = primary(1).await?;
    window.open(&format!("{CONSOLE}/sharded/default/store")).await?;

    // A server that was killed would be started again in its place.
    let paused = Paused::server(&postmaster(data, &primary)?)?;
    window.shows("#live .slow", "may be outdated").await?;
    window.shows("#health", &format!("{primary} is down")).await?;
    window.shows("#history", &format!("Replaced {primary} as the primary")).await?;
    drop(paused);

    window.shows("#history", "Was down for").await?;
    window.shows("#health", "Ready").await?;
    window.screenshot("failover").await?;
    window.open(CONSOLE).await?;
    window.shows("tr[data-key='/sharded/default/store']", " ago").await
}

/// Each crash is listed, however quickly the server is back.
pub(super) async fn crashes(window: &Window, data: &Path) -> Result<()> {
    window.open(&format!("{CONSOLE}/sharded/default/store")).await?;
    for _ in 0..3 {
        all_ready(3).await?;
        let primary = primary(0).await?;
        let killed_at = Timestamp::now();
        kill_process(process(&postmaster(data, &primary)?)?, Signal::KILL)?;

        let row = format!("#history tr[data-key='Failure {primary}']");
        until("the crash to be listed", SHOW_DEADLINE, async || {
            let listed_at = window.find(&format!("{row} time")).await?.attr("datetime").await?;
            ensure!(listed_at.context("no time")?.parse::<Timestamp>()? >= killed_at, "it is an earlier one");
            Ok(())
        })
        .await?;
        window.shows(&row, "PostgreSQL exited").await?;
        until("the shard to serve again", SHOW_DEADLINE, async || {
            Ok(super::application()
                .await?
                .batch_execute("UPDATE data SET value = 'again' WHERE id = 1")
                .await?)
        })
        .await?;
    }
    Ok(())
}

async fn primary(shard: usize) -> Result<String> {
    let http = quartet_client::http().build()?;
    let seen: Value = http.get(format!("{CONSOLE}/api/sharded/default/store")).send().await?.json().await?;
    Ok(seen["shards"][shard]["primary"].as_str().context("the shard has no primary")?.to_owned())
}

/// The ID of the main process of an instance's PostgreSQL.
fn postmaster(data: &Path, instance: &str) -> Result<String> {
    let folder = data.join("database").join(instance.trim_start_matches("store-"));
    let file = std::fs::read_to_string(folder.join("data/pgdata/postmaster.pid"))?;
    Ok(file.lines().next().context("postmaster.pid is empty")?.to_owned())
}

fn process(id: &str) -> Result<Pid> {
    Pid::from_raw(id.parse()?).context("a process has the ID 0")
}

/// Processes that continue when this is dropped.
struct Paused(Vec<Pid>);

impl Paused {
    /// Pauses all processes of a PostgreSQL.
    fn server(postmaster: &str) -> Result<Self> {
        let mut paused = Self(Vec::new());
        paused.add(postmaster)?;

        let children = std::fs::read_to_string(format!("/proc/{postmaster}/task/{postmaster}/children"))?;
        for child in children.split_whitespace() {
            paused.add(child)?;
        }
        Ok(paused)
    }

    fn add(&mut self, id: &str) -> Result<()> {
        let id = process(id)?;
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
