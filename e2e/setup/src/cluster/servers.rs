//! The images of other versions than the default ones. They are built only for those who use them.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::images::{self, Image, docker_build, exists};
use crate::command::{Command, in_path};
use crate::paths::Paths;
use crate::progress::Progress;

const FOLDER: &str = "/usr/lib/postgresql/18";
const DEADLINE: Duration = Duration::from_mins(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Server {
    pub kind: &'static str,
    pub version: &'static str,
    repository: &'static str,
}

pub const MARIADB_11_8: Server =
    Server { kind: "GaleraCluster", version: "11.8", repository: "quartet-mariadb-11.8" };
pub const POSTGRES_17: Server =
    Server { kind: "ShardedDatabase", version: "17", repository: "quartet-postgres-17" };
pub const POSTGRES_18: Server =
    Server { kind: "ShardedDatabase", version: "18", repository: "quartet-postgres-18" };

impl Server {
    pub(crate) async fn build(self, paths: &Paths, progress: &Progress) -> Result<Image> {
        // A machine without a registry has no access to the PostgreSQL project's packages either.
        if self == POSTGRES_18 && !images::has_registry(paths).await? && in_path("micromamba") {
            return from_conda_forge(paths, progress).await;
        }
        images::build_image(paths, progress, self.repository, self.version, "", None).await
    }

    /// Loads it into the hosts, with the name that the operator uses.
    pub async fn provide(self, paths: &Paths, progress: &Progress) -> Result<()> {
        let image = self.build(paths, progress).await?;
        images::load(paths, progress, std::slice::from_ref(&image)).await?;
        images::tag_as_released(&[&image]).await?;
        images::prune(&[&image]).await
    }
}

/// PostgreSQL 18 on top of the image of 15. It lacks pgvector, and a pgBackRest that supports it.
async fn from_conda_forge(paths: &Paths, progress: &Progress) -> Result<Image> {
    let base = images::build_image(paths, progress, "quartet-postgres", "15", "", None).await?;
    let image = Image { repository: POSTGRES_18.repository, tag: base.tag.replacen("15", "18", 1) };
    let name = image.to_string();
    if exists(&name).await {
        return Ok(image);
    }
    let (started, log) = (Instant::now(), paths.logs().join("images.log"));
    let folder = paths.output().join("image").join(image.repository);
    std::fs::remove_dir_all(&folder).ok();
    let create =
        Command::new("micromamba").args(["create", "-y", "-q", "-c", "conda-forge", "--override-channels"]);
    let create = create.args(["--relocate-prefix", FOLDER, "postgresql=18.6", "-p"]);
    create.arg(folder.join("server")).deadline(DEADLINE).logged(&log).await?;
    std::fs::remove_dir_all(folder.join("server/include"))?;
    std::fs::write(folder.join("Dockerfile"), format!("FROM {base}\nCOPY server {FOLDER}\n"))?;
    docker_build().args(["-t", &name]).arg(&folder).deadline(DEADLINE).logged(&log).await?;
    std::fs::remove_dir_all(&folder).ok();
    progress.took(started, &name);
    Ok(image)
}
