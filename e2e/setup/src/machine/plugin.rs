//! Installs `kubectl quartet` beside the other tools.

use anyhow::{Context, Result};
use tokio::sync::OnceCell;

use super::rust::cargo_in_background;
use crate::paths::Paths;

const PROGRAM: &str = "kubectl-quartet";

pub(crate) async fn install(paths: &Paths) -> Result<()> {
    // Once in a run: a later cargo would wait until the lints release the build folder.
    static INSTALLED: OnceCell<()> = OnceCell::const_new();
    let install = async {
        let build = cargo_in_background(paths).args(["build", "--bin", PROGRAM]);
        build.with_progress(&paths.logs().join("binaries.log")).await?;
        // A running program cannot be overwritten.
        let new = paths.bin().join(".plugin");
        std::fs::create_dir_all(paths.bin())?;
        std::fs::copy(paths.cargo_target().join("debug").join(PROGRAM), &new)?;
        std::fs::rename(new, paths.bin().join(PROGRAM)).context("install kubectl-quartet")
    };
    INSTALLED.get_or_try_init(|| Box::pin(install)).await.copied()
}
