//! Links the unoptimized programs again, statically, for the images. So `cargo run`, the unit tests and the cluster share
//! one compilation. Cargo can pass flags to a last crate only if it selects other features, and so compiles much again.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::Value;

use super::rust::{BUILD_DEADLINE, PROGRAMS, cargo, cargo_in_background};
use crate::command::Command;
use crate::paths::Paths;

/// A static program of an older glibc needs shared libraries to resolve host names.
const OLDEST_GLIBC_MINOR: u32 = 34;

/// Whether this machine has a static glibc that works in an empty image.
pub(super) async fn is_possible() -> bool {
    let version = Command::new("getconf").arg("GNU_LIBC_VERSION").text().await;
    let minor = version.ok().and_then(|text| text.trim().strip_prefix("glibc 2.")?.parse::<u32>().ok());
    let library = Command::new("cc").arg("-print-file-name=libc.a").text().await;
    minor >= Some(OLDEST_GLIBC_MINOR) && library.is_ok_and(|path| path.starts_with('/'))
}

/// Returns the folder with the programs.
pub(super) async fn build(paths: &Paths) -> Result<PathBuf> {
    let log = paths.logs().join("binaries.log");
    let build = |cargo: Command| cargo.arg("build").args(PROGRAMS.map(|name| format!("--bin={name}")));
    build(cargo_in_background(paths)).with_progress(&log).await?;
    let messages = build(cargo(paths)).arg("--message-format=json").text().await?;
    let artifacts = messages.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    let artifact = |name: &str| {
        let found = artifacts.iter().find(|artifact| artifact["target"]["name"] == name);
        found.with_context(|| format!("cargo reports no {name}"))
    };
    // Cargo gives each crate a folder of its own.
    let crate_folders: BTreeSet<_> = artifacts.iter().flat_map(files).filter_map(Path::parent).collect();

    let folder = paths.cargo_target().join("debug/static");
    std::fs::create_dir_all(&folder)?;
    for program in PROGRAMS {
        let target = &artifact(program)?["target"];
        let field = |name: &str| target[name].as_str().with_context(|| format!("{program} has no {name}"));
        let mut rustc = Command::new("rustc")
            .args([field("src_path")?, "--edition", field("edition")?])
            .args(["-Ctarget-feature=+crt-static", "-Cstrip=symbols"])
            .args(crate_folders.iter().map(|folder| format!("-Ldependency={}", folder.display())));
        for library in [&program.replace('-', "_"), "mimalloc"] {
            rustc = rustc
                .args(files(artifact(library)?).map(|file| format!("--extern={library}={}", file.display())));
        }
        rustc
            .arg("-o")
            .arg(folder.join(program))
            .dir(paths.checkout())
            .deadline(BUILD_DEADLINE)
            .logged(&log)
            .await?;
    }
    Ok(folder)
}

fn files(artifact: &Value) -> impl Iterator<Item = &Path> {
    artifact["filenames"].as_array().into_iter().flatten().filter_map(Value::as_str).map(Path::new)
}
