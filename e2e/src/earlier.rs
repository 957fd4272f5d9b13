//! An earlier commit of this repository: its source, its programs and their images. All are kept in the cache.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::cluster::images::{self, Image};
use crate::command::Command;
use crate::machine::rust;
use crate::paths::Paths;
use crate::progress::Progress;

const LAST_RELEASE: &str = "10a591e6";
const PROGRAMS: [&str; 2] = ["quartet-operator", "quartet-node"];
/// Other names than those of the current images, whose old tags are pruned.
const REPOSITORIES: [&str; 2] = ["earlier-quartet-operator", "earlier-quartet-node"];
const BUILD_DEADLINE: Duration = Duration::from_hours(1);
const IMAGE_DEADLINE: Duration = Duration::from_mins(5);

/// The commit that this one must be compatible with.
pub fn release() -> String {
    std::env::var("QUARTET_UPGRADE_FROM").unwrap_or_else(|_| LAST_RELEASE.to_owned())
}

pub struct Earlier {
    /// The full hash. It is the tag of the images.
    commit: String,
    folder: PathBuf,
}

impl Earlier {
    /// `name`: of a commit, as git takes it. Compiles it unless that was done before.
    pub async fn build(paths: &Paths, name: &str) -> Result<Self> {
        let git = || Command::new("git").dir(paths.checkout());
        let found = git().args(["rev-parse", "--verify", "--end-of-options", &format!("{name}^{{commit}}")]);
        let found = found.text().await.with_context(|| format!("commit {name} is not in this clone"))?;
        let commit = found.trim().to_owned();
        let earlier = Self { folder: paths.cache().join("earlier").join(&commit), commit };
        if !earlier.bin().exists() {
            println!("    compiling {name}");
            let (source, archive) = (earlier.source(), earlier.folder.join("source.tar"));
            std::fs::create_dir_all(&source)?;
            git().args(["archive", "-o"]).arg(&archive).arg(&earlier.commit).text().await?;
            Command::new("tar").arg("-xf").arg(&archive).dir(&source).text().await?;
            std::fs::remove_file(archive)?;
            earlier.compile(paths).await?;
        }
        Ok(earlier)
    }

    /// With its own build output, which would otherwise replace that of the checkout.
    async fn compile(&self, paths: &Paths) -> Result<()> {
        let (output, partial) = (self.folder.join("target"), self.folder.join("bin.new"));
        let target = format!("{}-unknown-linux-musl", std::env::consts::ARCH);
        rust::ensure_target(paths, &target).await?;
        Command::in_background("cargo")
            .args(["build", "--locked", "--profile", "quick", "--target", &target])
            .args(PROGRAMS.iter().flat_map(|program| ["-p", program]))
            .env("CARGO_TARGET_DIR", &output)
            .env("CARGO_INCREMENTAL", "0")
            .dir(self.source())
            .deadline(BUILD_DEADLINE)
            .with_progress(&paths.logs().join("earlier.log"))
            .await?;
        std::fs::create_dir_all(&partial)?;
        for program in PROGRAMS {
            std::fs::copy(output.join(&target).join("quick").join(program), partial.join(program))?;
        }
        std::fs::rename(partial, self.bin())?;
        Ok(std::fs::remove_dir_all(output)?)
    }

    pub fn source(&self) -> PathBuf {
        self.folder.join("source")
    }

    /// The folder of the programs.
    pub fn bin(&self) -> PathBuf {
        self.folder.join("bin")
    }

    pub fn chart(&self) -> PathBuf {
        self.folder.join("source/charts/quartet")
    }

    /// Builds the images of the operator and the node, and loads them into the hosts.
    pub async fn images(&self, paths: &Paths) -> Result<[Image; 2]> {
        let bin = self.bin();
        let images = REPOSITORIES.map(|repository| Image { repository, tag: self.commit.clone() });
        for (program, image) in PROGRAMS.iter().zip(&images) {
            let steps =
                format!("FROM scratch\nCOPY {program} /\nUSER 65532:65532\nENTRYPOINT [\"/{program}\"]\n");
            std::fs::write(bin.join("Dockerfile"), steps)?;
            let build = Command::new("docker").args(["build", "-t", &image.to_string()]).arg(&bin);
            build.deadline(IMAGE_DEADLINE).text().await?;
        }
        images::load(paths, &Progress::default(), &images).await?;
        Ok(images)
    }
}
