//! Builds the images, tags them by content, and loads them into the hosts.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures::future::try_join_all;
use tokio::sync::OnceCell;

use super::{hosts, programs};
use crate::command::{self, Command};
use crate::machine::{packages, rust, stamp};
use crate::paths::Paths;
use crate::progress::Progress;

const IMAGE_DEADLINE: Duration = Duration::from_mins(10);
/// The chart's appVersion.
pub(super) const RELEASE: &str = env!("CARGO_PKG_VERSION");
const PROXIES: [&str; 3] = ["http_proxy", "https_proxy", "no_proxy"];

#[derive(Clone, Debug)]
pub struct Images {
    pub operator: Image,
    pub node: Image,
    pub mariadb: Image,
    pub haproxy: Image,
    pub postgres: Image,
}

impl Images {
    /// Collects the results of [`programs`] and [`databases`].
    pub fn new(programs: [Image; 2], databases: [Image; 3]) -> Self {
        let ([operator, node], [mariadb, haproxy, postgres]) = (programs, databases);
        Self { operator, node, mariadb, haproxy, postgres }
    }

    /// The images that the chart uses, by their names in its values.
    pub fn of_chart(&self) -> [(&'static str, &Image); 5] {
        [
            ("operator", &self.operator),
            ("node", &self.node),
            ("mariadb", &self.mariadb),
            ("haproxy", &self.haproxy),
            ("postgres", &self.postgres),
        ]
    }
}

#[derive(Clone, Debug)]
pub struct Image {
    pub repository: &'static str,
    pub tag: String,
}

impl std::fmt::Display for Image {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.repository, self.tag)
    }
}

/// Builds the missing images of the databases: MariaDB, HAProxy and PostgreSQL.
pub async fn databases(paths: &Paths, progress: &Progress) -> Result<[Image; 3]> {
    let build = async |repository, version| build_image(paths, progress, repository, version, "", None).await;
    Ok([
        build("quartet-mariadb", "10.11").await?,
        build("quartet-haproxy", "2.6").await?,
        build("quartet-postgres", "15").await?,
    ])
}

/// Builds and loads MariaDB as first released with Debian, without later fixes, for testing upgrades.
pub async fn old_mariadb(paths: &Paths, progress: &Progress) -> Result<Image> {
    let image = build_image(paths, progress, "quartet-mariadb", "10.11", "released", None).await?;
    load(paths, progress, std::slice::from_ref(&image)).await?;
    Ok(image)
}

/// Builds and loads the same image with another tag and digest, for testing rolling updates.
pub async fn next(paths: &Paths, progress: &Progress, image: &Image) -> Result<Image> {
    let next = Image { repository: image.repository, tag: format!("{}-next", image.tag) };
    let folder = tempfile::tempdir()?;
    std::fs::write(
        folder.path().join("Dockerfile"),
        format!("FROM {image}\nLABEL dev.quartet.variant=next\n"),
    )?;
    docker_build().args(["-t", &next.to_string()]).arg(folder.path()).deadline(IMAGE_DEADLINE).text().await?;
    load(paths, progress, std::slice::from_ref(&next)).await?;
    Ok(next)
}

/// Compiles the programs and builds their missing images: the operator and the node.
pub async fn programs(paths: &Paths, progress: &Progress, profile: &str) -> Result<[Image; 2]> {
    let binaries = if rust::can_build_here() {
        rust::build(paths, profile).await?
    } else {
        progress.note(
            "compiling in Docker; on Linux x86-64 with clang and musl-tools, repeated builds are faster",
        );
        programs::compile_in_docker(paths, rust::for_musl(profile)).await?
    };
    let build = async |repository| build_image(paths, progress, repository, "dev", "", Some(&binaries)).await;
    Ok([build("quartet-operator").await?, build("quartet-node").await?])
}

pub(super) async fn has_registry(paths: &Paths) -> Result<bool> {
    Ok(debian(paths, "15").await?.starts_with("debian:"))
}

/// The Debian that has this version of a server: an image built earlier, or the published one, or one built now.
pub(super) async fn debian(paths: &Paths, version: &str) -> Result<&'static str> {
    static CHOSEN: [OnceCell<String>; 2] = [const { OnceCell::const_new() }; 2];
    let (chosen, suite, published) = match version {
        "11.8" | "17" => (&CHOSEN[1], "trixie", "debian:13-slim"),
        _ => (&CHOSEN[0], "bookworm", "debian:12-slim"),
    };
    let choose = async || {
        let script = paths.checkout().join("images/build-debian-base");
        let local = format!("quartet-debian:{suite}-{}", stamp::short(&stamp::digest([read(&script)?])));
        if exists(&local).await {
            return Ok(local);
        }
        if exists(published).await || is_published(&format!("docker.io/library/{published}")).await? {
            return Ok(published.to_owned());
        }
        packages::install(paths, packages::NODE_IMAGE).await?;
        let build = Command::new(script).env("BASE", &local).env("SUITE", suite).deadline(IMAGE_DEADLINE);
        build.with_progress(&paths.logs().join("images.log")).await.context("build the Debian base image")?;
        anyhow::Ok(local)
    };
    Ok(chosen.get_or_try_init(choose).await?)
}

/// `variant` is an argument of a database's Dockerfile. `binaries` is the folder with the program of the image's name;
/// without it, the image is a database's.
pub(super) async fn build_image(
    paths: &Paths,
    progress: &Progress,
    repository: &'static str,
    version: &str,
    variant: &str,
    binaries: Option<&Path>,
) -> Result<Image> {
    let debian = debian(paths, version).await?;
    let server = repository.trim_end_matches(&format!("-{version}"));
    let files = paths.checkout().join("images");
    let (dockerfile, content) = match binaries {
        Some(folder) => (
            programs::without_compiling(&read(&paths.checkout().join(programs::DOCKERFILE))?, repository)?,
            stamp::digest_of_file(&folder.join(repository))?,
        ),
        None => (read(&files.join(format!("{server}.Dockerfile")))?, debian.to_owned()),
    };
    let digest = stamp::digest([&dockerfile, &content]);
    let suffix = if variant.is_empty() { String::new() } else { format!("-{variant}") };
    let image = Image { repository, tag: format!("{version}-{}{suffix}", stamp::short(&digest)) };
    let name = image.to_string();
    if exists(&name).await {
        return Ok(image);
    }
    let started = Instant::now();
    // A build context with only the program. Docker would otherwise send the whole target folder to the engine.
    let folder = paths.output().join("image").join(repository);
    std::fs::create_dir_all(&folder)?;
    std::fs::write(folder.join("Dockerfile"), dockerfile)?;
    let mut build = docker_build().args(["-t", &name, "--build-arg", &format!("BASE={debian}")]);
    build = build.args(["--label", &format!("dev.quartet.variant={variant}")]);
    if let Some(binaries) = binaries {
        std::fs::copy(binaries.join(repository), folder.join(repository))?;
    } else if !variant.is_empty() {
        build = build.args(["--build-arg", &format!("VARIANT={variant}")]);
    }
    if server != repository {
        build = build.args(["--build-arg", &format!("VERSION={version}")]);
    }
    build.arg(&folder).deadline(IMAGE_DEADLINE).with_progress(&paths.logs().join("images.log")).await?;
    std::fs::remove_dir_all(&folder).ok();
    progress.took(started, &name);
    Ok(image)
}

/// `docker build` with this machine's network and proxy, so that packages come from the same mirror.
pub(super) fn docker_build() -> Command {
    let proxies = PROXIES.into_iter().filter(|name| std::env::var_os(name).is_some());
    let build = Command::new("docker").args(["build", "--network", "host"]);
    build.args(proxies.flat_map(|proxy| ["--build-arg", proxy]))
}

pub(super) fn read(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))
}

pub(super) async fn exists(image: &str) -> bool {
    Command::new("docker").args(["image", "inspect", image]).succeeds().await
}

/// Whether Docker can pull the image, which it then has.
pub(super) async fn is_published(image: &str) -> Result<bool> {
    pulls(Command::new("docker"), image).await
}

/// Only a pull goes through the daemon, with its mirror and proxy. The daemon gives up on a registry that it cannot
/// reach. A slow registry is not an absent one.
async fn pulls(docker: Command, image: &str) -> Result<bool> {
    match docker.args(["pull", "--quiet", image]).deadline(IMAGE_DEADLINE).text().await {
        Ok(_) => Ok(true),
        Err(command::Error::Failed { .. }) => Ok(false),
        Err(error) => Err(error).with_context(|| format!("pull {image}")),
    }
}

/// Loads missing images into the workers. Returns the number of workers that needed any.
pub async fn load(paths: &Paths, progress: &Progress, images: &[Image]) -> Result<usize> {
    let wanted: Vec<_> = images.iter().map(ToString::to_string).collect();
    let hosts = hosts::workers().await?;
    let missing = try_join_all(hosts.iter().map(async |host| {
        let present = hosts::shell(&host.name, "ctr -n k8s.io images ls -q", &[]).await?;
        anyhow::Ok((host.name.as_str(), missing_images(&wanted, &present)))
    }));
    let missing: Vec<_> = missing.await?.into_iter().filter(|(_, images)| !images.is_empty()).collect();
    if missing.is_empty() {
        return Ok(0);
    }
    let started = Instant::now();
    std::fs::create_dir_all(paths.output())?;
    let archive = paths.output().join("images.tar");
    // One archive, so that shared layers are stored once.
    let saved: BTreeSet<_> = missing.iter().flat_map(|(_, images)| images).collect();
    let save = Command::new("docker").args(["save", "-o"]).arg(&archive).args(&saved);
    save.deadline(IMAGE_DEADLINE).text().await?;
    let import = "ctr -n k8s.io images import - >/dev/null";
    try_join_all(missing.iter().map(|(host, _)| hosts::shell_with_input(host, import, &archive))).await?;
    std::fs::remove_file(&archive).ok();
    let into: Vec<_> = missing.iter().map(|(host, _)| *host).collect();
    progress.took(started, &format!("loaded {} images into {}", saved.len(), into.join(", ")));
    Ok(missing.len())
}

/// Also tags the images with their default names in the chart, so that the chart can be installed without values.
pub async fn tag_as_released(images: &[&Image]) -> Result<()> {
    let names: Vec<_> = images
        .iter()
        .flat_map(|image| {
            let name = |tag: &str| format!("docker.io/library/{}:{tag}", image.repository);
            [name(&image.tag), name(RELEASE)]
        })
        .collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let tag =
        "while [ $# -gt 0 ]; do ctr -n k8s.io images tag --force \"$1\" \"$2\" >/dev/null; shift 2; done";
    let hosts = hosts::workers().await?;
    try_join_all(hosts.iter().map(|host| hosts::shell(&host.name, tag, &names))).await.map(drop)
}

fn missing_images(wanted: &[String], present: &str) -> Vec<String> {
    let is_present = |image: &str| present.lines().any(|line| line.ends_with(&format!("/{image}")));
    wanted.iter().filter(|image| !is_present(image)).cloned().collect()
}

/// Removes all images except those of the current and the previous build, from this machine and the hosts.
pub async fn prune(images: &[&Image]) -> Result<()> {
    for current in images {
        let repository = current.repository;
        let listed =
            Command::new("docker").args(["images", repository, "--format", "{{.Tag}}"]).text().await?;
        // Docker lists the newest first.
        let old = outdated(&listed, &current.tag);
        for tag in &old {
            Command::new("docker").args(["rmi", &format!("{repository}:{tag}")]).text().await.ok();
        }
        for host in hosts::list().await?.iter().filter(|host| host.running && !old.is_empty()) {
            let names: Vec<_> =
                old.iter().map(|tag| format!("docker.io/library/{repository}:{tag}")).collect();
            let names: Vec<_> = names.iter().map(String::as_str).collect();
            hosts::shell(&host.name, "ctr -n k8s.io images rm \"$@\" >/dev/null 2>&1 || true", &names)
                .await?;
        }
    }
    Ok(())
}

/// The tags of all but the current and the newest other build. Format: `VERSION-DIGEST[-VARIANT]`.
fn outdated(listed: &str, current: &str) -> Vec<String> {
    let (kind, _) = current.split_once('-').unwrap_or((current, ""));
    let build = |tag: &str| {
        let (_, rest) = tag.split_once('-').filter(|(of, _)| *of == kind)?;
        rest.split('-').next().map(str::to_owned)
    };
    let mut kept: Vec<String> = build(current).into_iter().collect();
    let mut old = Vec::new();
    for tag in listed.lines() {
        let Some(build) = build(tag) else { continue };
        if kept.contains(&build) {
            continue;
        }
        if kept.len() < 2 {
            kept.push(build);
        } else {
            old.push(tag.to_owned());
        }
    }
    old
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_current_and_the_previous_build_are_kept() {
        for (listed, current, old) in [
            (
                "dev-c-next dev-c dev-b dev-b-next dev-a-next latest dev-a",
                "dev-c",
                &["dev-a-next", "dev-a"][..],
            ),
            ("dev-b latest", "dev-b", &[]),
            ("10.11-c 10.11-c-next 10.11-b 10.11-a 11.4-z", "10.11-c", &["10.11-a"]),
            // An old build that is used again is the current one.
            ("dev-c dev-b dev-a", "dev-a", &["dev-b"]),
        ] {
            assert_eq!(outdated(&listed.replace(' ', "\n"), current), old, "{listed}");
        }
    }

    #[tokio::test]
    async fn a_registry_that_only_the_daemon_reaches_is_used() {
        let docker = || Command::new("sh").args(["-c", r#"[ "$1 $3" = "pull mirrored" ]"#, "docker"]);
        assert!(pulls(docker(), "mirrored").await.unwrap());
        assert!(!pulls(docker(), "absent").await.unwrap());
    }

    #[test]
    fn only_missing_images_are_loaded() {
        let wanted = ["quartet-node:dev-a", "quartet-node:dev-a-next"].map(str::to_owned);
        let present = "docker.io/library/quartet-node:dev-a\nregistry.k8s.io/pause:3.10\n";
        assert_eq!(missing_images(&wanted, present), ["quartet-node:dev-a-next"]);
        assert!(missing_images(&wanted[..1], present).is_empty());
    }
}
