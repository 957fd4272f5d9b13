//! Builds a node image for kind from Kubernetes binaries and Debian packages, for machines without a registry.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::images::{debian, exists, read};
use crate::command::Command;
use crate::machine::{packages, stamp, tools};
use crate::paths::Paths;
use crate::progress::Progress;

pub const REPOSITORY: &str = "quartet-kind-node";
const BASE_REPOSITORY: &str = "quartet-kind-base";
const BUILD_DEADLINE: Duration = Duration::from_mins(20);

/// The tag contains a digest of all inputs.
pub fn tag(paths: &Paths) -> Result<String> {
    let base = base_tag(paths)?;
    let mut inputs = vec![tools::digest(), base];
    for file in
        ["build-node-image", "node-routes", "host-volumes", "default-cni.yaml", "default-storage.yaml"]
    {
        inputs.push(read(&paths.kind_files().join(file))?);
    }
    Ok(format!("{REPOSITORY}:{}-{}", tools::KUBERNETES, stamp::short(&stamp::digest(&inputs))))
}

/// The image if it has been built.
pub async fn built(paths: &Paths) -> Result<Option<String>> {
    let image = tag(paths)?;
    Ok(exists(&image).await.then_some(image))
}

/// Builds the image. All tools must be installed.
pub async fn build(paths: &Paths, progress: &Progress) -> Result<String> {
    let image = tag(paths)?;
    packages::install(paths, packages::NODE_IMAGE).await?;
    let base = base_tag(paths)?;
    let files = paths.kind_files();
    let log = paths.logs().join("node-image.log");
    if !exists(&base).await {
        let started = Instant::now();
        let build = Command::new(files.join("build-base-image")).env("BASE", &base);
        build.env("DEBIAN", debian(paths, "").await?).deadline(BUILD_DEADLINE).with_progress(&log).await?;
        progress.took(started, "Debian base");
    }
    let module = Command::new("go").args(["mod", "download", "-json", tools::KIND_MODULE]);
    let module: serde_json::Value = serde_json::from_str(&module.deadline(BUILD_DEADLINE).text().await?)?;
    let source = module["Dir"].as_str().context("find kind's source")?;
    let started = Instant::now();
    Command::new(files.join("build-node-image"))
        .env("IMAGE", &image)
        .env("BASE", &base)
        .env("BIN", paths.bin())
        .env("KIND_SOURCE", source)
        .env("FILES", &files)
        .env("VERSION", tools::KUBERNETES)
        .deadline(BUILD_DEADLINE)
        .with_progress(&log)
        .await?;
    progress.took(started, &image);
    prune(&image).await;
    Ok(image)
}

fn base_tag(paths: &Paths) -> Result<String> {
    let script = read(&paths.kind_files().join("build-base-image"))?;
    Ok(format!("{BASE_REPOSITORY}:{}", stamp::short(&stamp::digest([script]))))
}

/// Removes older images, which take gigabytes. Docker refuses to remove those in use.
async fn prune(keep: &str) {
    let listed =
        Command::new("docker").args(["images", REPOSITORY, "--format", "{{.Repository}}:{{.Tag}}"]).text();
    for old in listed.await.unwrap_or_default().lines().filter(|image| *image != keep) {
        Command::new("docker").args(["rmi", old]).deadline(Duration::from_mins(2)).text().await.ok();
    }
}
