//! Builds Quartet's static binaries, and manages the toolchain and the build output.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};

use crate::command::{Command, in_path};
use crate::machine::{packages, stamp};
use crate::paths::Paths;

const TARGET: &str = "x86_64-unknown-linux-musl";

/// Cargo profile for tests: a code change is in the cluster within a minute.
pub const QUICK: &str = "quick";
/// Cargo profile for benchmarks and registries.
pub const RELEASE: &str = "release";

/// Each has an image with its name.
pub const PROGRAMS: [&str; 2] = ["quartet-node", "quartet-operator"];
pub const BUILD_DEADLINE: Duration = Duration::from_hours(1);
const CRATE_PREFIX: &str = "quartet-";

/// Call it before building. Checkouts share the build output, and cargo compares only file times, so it would reuse
/// crates that another checkout built later. So Quartet's crates are rebuilt after a change of checkout.
pub fn take_over_build_output(paths: &Paths) -> Result<()> {
    // This process began as `cargo run`. What that has compiled until it linked this program is of this checkout.
    let own = modified(Path::new("/proc/self"))..modified(Path::new("/proc/self/exe"));
    take_over(&paths.cargo_target(), paths.checkout(), &own)
}

fn modified(path: &Path) -> Option<SystemTime> {
    std::fs::metadata(path).and_then(|file| file.modified()).ok()
}

/// Whether this checkout was the last to build.
pub fn was_last_to_build(paths: &Paths) -> bool {
    stamp::matches(&owner(&paths.cargo_target()), &paths.checkout().to_string_lossy())
}

fn owner(target: &Path) -> PathBuf {
    target.join("checkout")
}

/// Keeps the crates whose compilation began in the period `own`.
fn take_over(target: &Path, checkout: &Path, own: &Range<Option<SystemTime>>) -> Result<()> {
    let (owner, checkout) = (owner(target), checkout.to_string_lossy());
    if stamp::matches(&owner, &checkout) {
        return Ok(());
    }
    for profile in ["debug", QUICK, RELEASE]
        .into_iter()
        .flat_map(|profile| [profile.to_owned(), format!("{TARGET}/{profile}")])
    {
        let Ok(built) = std::fs::read_dir(target.join(profile).join(".fingerprint")) else { continue };
        for entry in built {
            let entry = entry.context("read cargo's fingerprints")?;
            if entry.file_name().to_string_lossy().starts_with(CRATE_PREFIX)
                && !own.contains(&modified(&entry.path().join("invoked.timestamp")))
            {
                std::fs::remove_dir_all(entry.path()).context("remove a fingerprint of another checkout")?;
            }
        }
    }
    stamp::write(&owner, &checkout)
}

/// Installs what checks need: clippy and rustfmt, which some toolchains lack, and C compilers.
pub async fn ensure_components(paths: &Paths) -> Result<()> {
    packages::install(paths, packages::COMPILERS).await?;
    ensure_installed(paths, "component", &["clippy", "rustfmt"]).await
}

/// `kind` is rustup's subcommand: `component` or `target`.
async fn ensure_installed(paths: &Paths, kind: &str, names: &[&str]) -> Result<()> {
    let rustup = |args: &[&str]| Command::new("rustup").arg(kind).args(args).dir(paths.checkout());
    let installed = rustup(&["list", "--installed"]).text().await?;
    // rustup appends the machine's target to the names of components.
    if names.iter().all(|name| installed.lines().any(|line| line.starts_with(name))) {
        return Ok(());
    }
    let add = rustup(&["add"]).args(names).deadline(Duration::from_mins(5));
    Ok(add.logged(&paths.logs().join("rustup.log")).await?)
}

/// Whether this machine can run programs of [`TARGET`].
pub const IS_TARGET: bool = cfg!(all(target_os = "linux", target_arch = "x86_64"));

/// Whether [`build`] has its compilers, or can install them.
pub fn can_build_here() -> bool {
    IS_TARGET && in_path("rustup") && packages::unavailable(packages::COMPILERS).is_empty()
}

/// Builds `quartet-node` as `cargo install` does, and returns its path.
pub async fn installed_node(paths: &Paths) -> Result<PathBuf> {
    packages::install(paths, packages::COMPILERS).await?;
    let cargo = Command::new("cargo").args(["build", "--release", "-p", "quartet-node"]);
    let cargo = cargo.env("CARGO_TARGET_DIR", paths.cargo_target()).dir(paths.checkout());
    cargo.deadline(BUILD_DEADLINE).logged(&paths.logs().join("binaries.log")).await?;
    Ok(paths.cargo_target().join(RELEASE).join("quartet-node"))
}

/// Builds all programs and returns the path of `quartet-node`.
pub async fn node(paths: &Paths, profile: &str) -> Result<PathBuf> {
    Ok(build(paths, profile).await?.join("quartet-node"))
}

/// Builds the static programs for the images, together so that shared crates compile once. Returns their folder.
pub async fn build(paths: &Paths, profile: &str) -> Result<PathBuf> {
    packages::install(paths, packages::COMPILERS).await?;
    ensure_installed(paths, "target", &[TARGET]).await?;
    let cargo = Command::in_background("cargo").args(["build", "--profile", profile]);
    cargo
        .args(PROGRAMS.iter().flat_map(|program| ["-p", program]))
        .env("CARGO_BUILD_TARGET", TARGET)
        .env("CARGO_TARGET_DIR", paths.cargo_target())
        .dir(paths.checkout())
        .deadline(BUILD_DEADLINE)
        .logged(&paths.logs().join("binaries.log"))
        .await?;
    Ok(paths.cargo_target().join(TARGET).join(profile))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_checkout_rebuilds_only_quartets_crates() {
        let target = std::env::temp_dir().join(format!("quartet-target-{}", std::process::id()));
        let prints = target.join("debug/.fingerprint");
        let (ours, others) = (prints.join("quartet-raft-1"), prints.join("tokio-1"));
        let build = || [&ours, &others].map(|path| std::fs::create_dir_all(path).unwrap());
        build();
        take_over(&target, Path::new("/one"), &(None..None)).unwrap();
        assert!(!ours.exists() && others.exists());
        build();
        take_over(&target, Path::new("/one"), &(None..None)).unwrap();
        assert!(ours.exists(), "built by the same checkout");
        let began = ours.join("invoked.timestamp");
        std::fs::write(&began, "").unwrap();
        let around = |seconds| modified(&began)..modified(&began).map(|it| it + Duration::from_secs(seconds));
        take_over(&target, Path::new("/other"), &around(1)).unwrap();
        assert!(ours.exists(), "built for this run");
        take_over(&target, Path::new("/one"), &around(0)).unwrap();
        assert!(!ours.exists() && others.exists());
        std::fs::remove_dir_all(&target).unwrap();
    }
}
