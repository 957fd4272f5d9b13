//! Adds PostgreSQL 17 and 18 from conda-forge to an image, on machines that cannot reach the PostgreSQL project's packages.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::images::{Image, docker_build, exists};
use crate::command::{Command, in_path};
use crate::paths::Paths;
use crate::progress::Progress;

const VERSIONS: [(&str, &str); 2] = [("17", "postgresql=17.10"), ("18", "postgresql=18.6")];
const FOLDER: &str = "/usr/lib/postgresql";
const DEADLINE: Duration = Duration::from_mins(10);

/// Returns the image itself if it has them, or if there is no micromamba.
pub(super) async fn add(paths: &Paths, progress: &Progress, base: Image) -> Result<Image> {
    let image = Image { repository: base.repository, tag: format!("{}-newer", base.tag) };
    let (base_name, name) = (base.to_string(), image.to_string());
    if exists(&name).await {
        return Ok(image);
    }
    let has_them = ["run", "--rm", "--network", "none", &base_name, "test", "-d", &format!("{FOLDER}/18")];
    if !in_path("micromamba") || Command::new("docker").args(has_them).succeeds().await {
        return Ok(base);
    }
    let (started, log) = (Instant::now(), paths.logs().join("images.log"));
    let folder = paths.output().join("image").join("newer-postgres");
    std::fs::remove_dir_all(&folder).ok();
    for (version, package) in VERSIONS {
        let installed = folder.join("versions").join(version);
        let create = Command::new("micromamba").args([
            "create",
            "-y",
            "-q",
            "-c",
            "conda-forge",
            "--override-channels",
        ]);
        let create = create.args(["--relocate-prefix", &format!("{FOLDER}/{version}"), package, "-p"]);
        create.arg(&installed).deadline(DEADLINE).logged(&log).await?;
        std::fs::remove_dir_all(installed.join("include"))?;
    }
    std::fs::write(folder.join("Dockerfile"), format!("FROM {base_name}\nCOPY versions {FOLDER}\n"))?;
    docker_build().args(["-t", &name]).arg(&folder).deadline(DEADLINE).logged(&log).await?;
    std::fs::remove_dir_all(&folder).ok();
    progress.took(started, &name);
    Ok(image)
}
