//! `cargo e2e down`.

use anyhow::Result;

use crate::cluster::{hosts, kind, routes};
use crate::command::Command;
use crate::consent;
use crate::machine::{lock::RunLock, priority, tools};
use crate::paths::Paths;
use crate::progress::Progress;

/// Loop devices belong to the machine. Deleting the container that created them does not remove them.
const RELEASE: &str = "for m in $(grep -o ' /mnt/quartet-[^ ]*' /proc/mounts || true); do umount -l $m; done
for d in $(losetup -l -n -O NAME,BACK-FILE | grep /var/quartet- | cut -d' ' -f1); do losetup -d $d; done";

pub async fn run(paths: &Paths, progress: &Progress) -> Result<()> {
    let _lock = RunLock::take(paths).await?;
    consent::forget(paths);
    if let Err(error) = priority::restore(paths) {
        progress.note(&format!("{error:#}"));
    }
    if !Command::new("docker").args(["info"]).succeeds().await {
        progress.finish("Docker is not running; nothing to remove");
        return Ok(());
    }
    progress
        .step("cluster", async {
            tools::ensure(paths, progress, tools::Need::Only("kind")).await?;
            let hosts = hosts::list().await?;
            for host in hosts.iter().filter(|host| host.running) {
                hosts::shell(&host.name, RELEASE, &[]).await.ok();
            }
            // Fails if `ip` is not installed; then no routes exist.
            let routes = routes::remove().await.unwrap_or_default();
            kind::delete(paths).await?;
            let removed = format!("{} hosts and {routes} routes removed", hosts.len());
            Ok(((), format!("{removed}; packages, tools, images and build output are kept")))
        })
        .await
}
