//! Creates, restarts, recreates and deletes the kind cluster.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::sync::OnceCell;

use super::hosts::Host;
use super::{CONTEXT, NAME, client, hosts, images, node_image, ready};
use crate::args::Up;
use crate::command::Command;
use crate::consent;
use crate::machine::{engine, stamp, tools};
use crate::paths::Paths;
use crate::progress::Progress;

const CREATE_DEADLINE: Duration = Duration::from_mins(10);
const RESTART_DEADLINE: Duration = Duration::from_secs(150);
const READY_DEADLINE: Duration = Duration::from_mins(4);
const POLICY: &str = "e2e/kind/audit-policy.yaml";
/// The stamp of a cluster that has never been complete.
const CREATING: &str = "creating";
/// Linux's default of 128 is too few for several hosts with their pods.
const INOTIFY_INSTANCES_MIN: u32 = 256;
/// Pulling it shows that a registry is reachable. kind itself selects the image of its version.
const PROBED_IMAGE: &str = "docker.io/kindest/node:v1.35.0";

/// Starts or creates the cluster and waits until all hosts are Ready. Call [`prepare`] first. Returns a description.
pub async fn ensure(paths: &Paths, progress: &Progress, options: &Up) -> Result<String> {
    let image = options.node_image.as_deref();
    let found = hosts::list().await?;
    let state = match unusable(paths, &found, image)? {
        None => {
            if found.iter().any(|host| !host.running) {
                progress.note("starting its stopped containers");
            }
            match restart(paths, &found).await {
                Ok(()) => return Ok(format!("cluster {NAME} is running, {} hosts", found.len())),
                Err(error) => progress.note(&format!("{error:#}")),
            }
            "did not become Ready"
        }
        Some(why) => why,
    };
    if !found.is_empty() {
        let has_no_data = stamp::matches(&stamp_path(paths), CREATING);
        let question =
            format!("The cluster {NAME} {state}. Delete it with all its data, and create a new one?");
        ensure!(
            has_no_data || options.may_recreate || consent::confirms(&question).await?,
            "the cluster {NAME} {state}, and was kept. `cargo e2e down` deletes it with all its data"
        );
        progress.note(&format!("recreating the cluster: the old one {state}"));
    }
    create(paths, progress, image).await
}

/// Otherwise Docker starts the hosts with itself, and they take a quarter of a core from the checks that need no cluster.
pub async fn start_only_on_request() -> Result<()> {
    for host in hosts::list().await? {
        hosts::docker(&["update", "--restart=no", &host.name]).await?;
    }
    Ok(())
}

/// Builds the node image, unless a usable cluster exists or the user requested an image.
pub async fn prepare(paths: &Paths, progress: &Progress, image: Option<&str>) -> Result<()> {
    tools::ensure(paths, progress, tools::Need::Client).await?;
    if image.is_none() && unusable(paths, &hosts::list().await?, image)?.is_some() {
        choose_image(paths, progress).await?;
    }
    Ok(())
}

/// Whether [`prepare`] would build the node image.
pub async fn must_build_node_image(paths: &Paths, image: Option<&str>) -> Result<bool> {
    Ok(image.is_none()
        && node_image::built(paths).await?.is_none()
        && unusable(paths, &hosts::list().await?, image)?.is_some()
        && !can_pull().await?)
}

async fn can_pull() -> Result<bool> {
    static ANSWER: OnceCell<bool> = OnceCell::const_new();
    Ok(engine::may_raise_limits() && *ANSWER.get_or_try_init(|| images::is_published(PROBED_IMAGE)).await?)
}

pub async fn delete(paths: &Paths) -> Result<()> {
    let log = paths.logs().join("kind.log");
    let command = Command::new(tools::path(paths, "kind")).args(["delete", "cluster", "--name", NAME]);
    command.deadline(CREATE_DEADLINE).logged(&log).await?;
    std::fs::remove_file(stamp_path(paths)).ok();
    // kind does not remove its network. Docker refuses to if another cluster uses it.
    Command::new("docker").args(["network", "rm", "kind"]).text().await.ok();
    Ok(())
}

/// Returns why the existing cluster cannot be used, or None.
fn unusable(paths: &Paths, found: &[Host], image: Option<&str>) -> Result<Option<&'static str>> {
    let hosts = config(paths)?.matches("- role:").count();
    let same = stamp::matches(&stamp_path(paths), &config_digest(paths)?);
    if image.is_some_and(|image| found.iter().any(|host| host.image != image)) {
        return Ok(Some("has another node image"));
    }
    Ok(why_unusable(found, hosts, same, &node_image::tag(paths)?))
}

/// Any version of kind's own node image is accepted.
fn why_unusable(found: &[Host], hosts: usize, same: bool, image: &str) -> Option<&'static str> {
    let older = |host: &Host| host.image.starts_with(node_image::REPOSITORY) && host.image != image;
    if found.len() != hosts {
        Some("lacks hosts")
    } else if !same {
        Some("has another configuration")
    } else if found.iter().any(older) {
        Some("has an older node image")
    } else {
        None
    }
}

/// Starts stopped hosts. Waits until all hosts have renewed their lease since the last start.
async fn restart(paths: &Paths, found: &[Host]) -> Result<()> {
    // The control plane first, so that hosts get the same addresses as before.
    for host in found.iter().filter(|host| !host.running) {
        hosts::docker(&["start", &host.name]).await?;
    }
    if client(Some(CONTEXT)).await.is_err() {
        export(paths).await?;
    }
    let (wanted, since) = (hosts::list().await?.len(), Some(hosts::last_start().await?));
    let first = ready::hosts(&client(Some(CONTEXT)).await?, wanted, since, RESTART_DEADLINE).await;
    if first.is_ok() {
        return first;
    }
    // The context may be that of an older cluster with the same name.
    export(paths).await?;
    ready::hosts(&client(Some(CONTEXT)).await?, wanted, since, RESTART_DEADLINE).await
}

async fn export(paths: &Paths) -> Result<()> {
    let command = Command::new(tools::path(paths, "kind")).args(["export", "kubeconfig", "--name", NAME]);
    Ok(command.logged(&paths.logs().join("kind.log")).await?)
}

async fn create(paths: &Paths, progress: &Progress, image: Option<&str>) -> Result<String> {
    delete(paths).await?;
    stamp::write(&stamp_path(paths), CREATING)?;
    if let Some(advice) = inotify_advice() {
        progress.note(&advice);
    }

    let image = match image {
        Some(image) => Some(image.to_owned()),
        None => choose_image(paths, progress).await?,
    };
    let (config, digest) = (write_config(paths)?, config_digest(paths)?);
    let log = paths.logs().join("kind.log");
    let command = Command::new(tools::path(paths, "kind")).args(create_arguments(&config, image.as_deref()));
    if let Err(error) = command.deadline(CREATE_DEADLINE).logged(&log).await {
        let kept = paths.logs().join("kind-export");
        let export =
            Command::new(tools::path(paths, "kind")).args(["export", "logs", "--name", NAME]).arg(&kept);
        export.deadline(READY_DEADLINE).text().await.ok();
        delete(paths).await.ok();
        return Err(error).with_context(|| format!("kind create cluster (hosts' logs: {})", kept.display()));
    }
    let hosts = hosts::list().await?.len();
    ensure!(hosts > 0, "kind created no hosts");
    ready::hosts(&client(Some(CONTEXT)).await?, hosts, None, READY_DEADLINE).await?;
    // Last, so that an incomplete cluster is never reused.
    stamp::write(&stamp_path(paths), &digest)?;
    Ok(format!("cluster {NAME} created, {hosts} hosts, {}", image.as_deref().unwrap_or("kind's node image")))
}

fn inotify_advice() -> Option<String> {
    let limit = std::fs::read_to_string("/proc/sys/fs/inotify/max_user_instances").ok()?;
    let limit: u32 = limit.trim().parse().ok()?;
    (limit < INOTIFY_INSTANCES_MIN).then(|| {
        format!(
            "fs.inotify.max_user_instances is {limit}, so hosts or pods may fail with \"too many open files\". \
             Run: sudo sysctl fs.inotify.max_user_instances=512 fs.inotify.max_user_watches=524288"
        )
    })
}

/// Returns None for kind's default image.
async fn choose_image(paths: &Paths, progress: &Progress) -> Result<Option<String>> {
    if can_pull().await? {
        return Ok(None);
    }
    if let Some(built) = node_image::built(paths).await? {
        return Ok(Some(built));
    }
    progress.note(if engine::may_raise_limits() {
        "no registry is reachable: building the node image"
    } else {
        "building the node image, because kind's own needs CAP_SYS_RESOURCE, which this machine does not grant"
    });
    tools::ensure(paths, progress, tools::Need::Everything).await?;
    Ok(Some(node_image::build(paths, progress).await?))
}

/// Without `--image`, kind pulls its default image.
fn create_arguments<'a>(config: &'a Path, image: Option<&'a str>) -> Vec<&'a OsStr> {
    let mut words: Vec<_> =
        ["create", "cluster", "--retain", "--name", NAME, "--config"].map(OsStr::new).into();
    words.push(config.as_os_str());
    words.extend(image.into_iter().flat_map(|image| ["--image", image]).map(OsStr::new));
    words
}

/// Writes kind-config.yaml with a copy of the audit policy, because the cluster may outlive the checkout.
fn write_config(paths: &Paths) -> Result<PathBuf> {
    let dir = paths.cache().join("cluster");
    std::fs::create_dir_all(&dir)?;
    let policy = dir.join("audit-policy.yaml");
    stamp::replace(&policy, std::fs::read(paths.checkout().join(POLICY))?.as_slice())?;
    let text = config(paths)?;
    ensure!(text.contains(POLICY), "kind-config.yaml no longer mounts {POLICY}");
    let effective = dir.join("kind-config.yaml");
    stamp::replace(&effective, text.replace(POLICY, &policy.to_string_lossy()).as_bytes())?;
    Ok(effective)
}

fn config(paths: &Paths) -> Result<String> {
    std::fs::read_to_string(paths.checkout().join("kind-config.yaml")).context("read kind-config.yaml")
}

fn config_digest(paths: &Paths) -> Result<String> {
    Ok(stamp::digest([config(paths)?, std::fs::read_to_string(paths.checkout().join(POLICY))?]))
}

fn stamp_path(paths: &Paths) -> PathBuf {
    paths.cache().join("cluster/stamp")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(image: &str) -> Vec<Host> {
        let host = |name: &str| Host { name: name.to_owned(), running: true, image: image.to_owned() };
        vec![host("quartet-control-plane"), host("quartet-worker")]
    }

    #[test]
    fn without_an_image_kind_uses_its_default() {
        let config = Path::new("kind-config.yaml");
        assert!(!create_arguments(config, None).contains(&OsStr::new("--image")));
        assert_eq!(
            create_arguments(config, Some("built:1"))[6..],
            ["kind-config.yaml", "--image", "built:1"]
        );
    }

    #[test]
    fn a_cluster_is_reused_if_nothing_has_changed() {
        let (ours, older) = ("quartet-kind-node:2", "quartet-kind-node:1");
        assert_eq!(why_unusable(&found(ours), 2, true, ours), None);
        assert_eq!(why_unusable(&found("kindest/node:v1.35.0"), 2, true, ours), None);
        assert_eq!(why_unusable(&found(older), 2, true, ours), Some("has an older node image"));
        assert_eq!(why_unusable(&found(ours), 4, true, ours), Some("lacks hosts"));
        assert_eq!(why_unusable(&found(ours), 2, false, ours), Some("has another configuration"));
        assert_eq!(why_unusable(&[], 2, false, ours), Some("lacks hosts"));
    }
}
