//! Builds Quartet's static binaries, and manages the toolchain and the build output.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use tokio::sync::OnceCell;

use crate::command::{Command, in_path};
use crate::machine::{packages, relink, stamp};
use crate::paths::Paths;

const TARGET: &str = "x86_64-unknown-linux-musl";

/// Cargo profile for the samples, the default tests and the turns. It is that of `cargo run` and `cargo test`.
pub const DEV: &str = "dev";
/// Cargo profile for the long tests, which have large data and time limits.
pub const QUICK: &str = "quick";
/// Cargo profile for the `quartet-node` of the tests with servers.
const SERVERS: &str = "servers";
/// Cargo profile for benchmarks and registries.
pub const RELEASE: &str = "release";

/// Each has an image with its name.
pub const PROGRAMS: [&str; 2] = ["quartet-node", "quartet-operator"];
pub const BUILD_DEADLINE: Duration = Duration::from_hours(1);
const CRATE_PREFIX: &str = "quartet-";

/// Cargo in the checkout.
pub fn cargo(paths: &Paths) -> Command {
    in_checkout(Command::new("cargo"), paths)
}

pub fn cargo_in_background(paths: &Paths) -> Command {
    in_checkout(Command::in_background("cargo"), paths)
}

fn in_checkout(cargo: Command, paths: &Paths) -> Command {
    cargo.env("CARGO_TARGET_DIR", paths.cargo_target()).dir(paths.checkout()).deadline(BUILD_DEADLINE)
}

/// Call it before building. Checkouts may share the build output, and cargo compares only file times, so it would reuse
/// crates that another checkout built later. So Quartet's crates are rebuilt after a change of checkout.
pub fn take_over_build_output(paths: &Paths) -> Result<()> {
    // This process began as `cargo run`. What that has compiled until it linked this program is of this checkout.
    let own = modified(Path::new("/proc/self"))..modified(Path::new("/proc/self/exe"));
    take_over(&paths.cargo_target(), paths.checkout(), &own)
}

fn modified(path: &Path) -> Option<SystemTime> {
    std::fs::metadata(path).and_then(|file| file.modified()).ok()
}

fn owner(target: &Path) -> PathBuf {
    target.join("checkout")
}

/// Keeps the crates whose compilation began in the period `own`.
fn take_over(target: &Path, checkout: &Path, own: &Range<Option<SystemTime>>) -> Result<()> {
    let (owner, checkout) = (owner(target), checkout.to_string_lossy());
    if stamp::matches(&owner, &checkout) || (!owner.exists() && target.starts_with(&*checkout)) {
        return stamp::write(&owner, &checkout);
    }
    for profile in ["debug", SERVERS, QUICK, RELEASE]
        .into_iter()
        .flat_map(|profile| [profile.to_owned(), format!("{TARGET}/{profile}")])
    {
        for fingerprint in fingerprints(&target.join(profile)).context("read cargo's fingerprints")? {
            if !own.contains(&modified(&fingerprint.join("invoked.timestamp"))) {
                std::fs::remove_dir_all(fingerprint).context("remove a fingerprint of another checkout")?;
            }
        }
    }
    stamp::write(&owner, &checkout)
}

/// The folders `build/PACKAGE/HASH/fingerprint` of Quartet's crates, in the build output of one profile.
fn fingerprints(profile: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let Ok(packages) = std::fs::read_dir(profile.join("build")) else { return Ok(found) };
    for package in packages {
        let package = package?;
        if package.file_name().to_string_lossy().starts_with(CRATE_PREFIX) {
            for build in std::fs::read_dir(package.path())? {
                found.push(build?.path().join("fingerprint"));
            }
        }
    }
    found.retain(|fingerprint| fingerprint.exists());
    Ok(found)
}

/// Installs clippy and rustfmt, which some toolchains lack.
pub async fn ensure_components(paths: &Paths) -> Result<()> {
    ensure_installed(paths, "component", &["clippy", "rustfmt"]).await
}

/// Installs the standard library of another target.
pub async fn ensure_target(paths: &Paths, target: &str) -> Result<()> {
    ensure_installed(paths, "target", &[target]).await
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
    let cargo = cargo(paths).args(["build", "--release", "-p", "quartet-node"]);
    cargo.with_progress(&paths.logs().join("binaries.log")).await?;
    Ok(paths.cargo_target().join(RELEASE).join("quartet-node"))
}

/// Builds `quartet-node` for the tests with servers, and returns its path.
pub async fn node_for_tests(paths: &Paths) -> Result<PathBuf> {
    let cargo =
        cargo(paths).args(["build", "--profile", SERVERS, "-p", "quartet-node", "--bin", "quartet-node"]);
    cargo.with_progress(&paths.logs().join("check-programs.log")).await?;
    Ok(paths.cargo_target().join(SERVERS).join("quartet-node"))
}

/// Builds all programs and returns the path of `quartet-node`.
pub async fn node(paths: &Paths, profile: &str) -> Result<PathBuf> {
    Ok(build(paths, profile).await?.join("quartet-node"))
}

/// Builds the static programs for the images, together so that shared crates compile once. Returns their folder.
pub async fn build(paths: &Paths, profile: &str) -> Result<PathBuf> {
    // Once in a run: a later cargo would wait until the lints release the build folder.
    static RELINKED: OnceCell<PathBuf> = OnceCell::const_new();
    packages::install(paths, packages::COMPILERS).await?;
    if profile == DEV && relink::is_possible().await {
        return RELINKED.get_or_try_init(|| Box::pin(relink::build(paths))).await.cloned();
    }
    let profile = for_musl(profile);
    ensure_target(paths, TARGET).await?;
    cargo_in_background(paths)
        .args(["build", "--profile", profile])
        .args(PROGRAMS.iter().flat_map(|program| ["-p", program]))
        .env("CARGO_BUILD_TARGET", TARGET)
        .with_progress(&paths.logs().join("binaries.log"))
        .await?;
    Ok(paths.cargo_target().join(TARGET).join(profile))
}

/// A build for musl shares nothing with other builds, so it is always optimized.
pub(crate) fn for_musl(profile: &str) -> &str {
    if profile == DEV { QUICK } else { profile }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_checkout_rebuilds_only_quartets_crates() {
        let target = std::env::temp_dir().join(format!("quartet-target-{}", std::process::id()));
        let ours = target.join("debug/build/quartet-raft/1/fingerprint");
        let others = target.join("debug/build/tokio/1/fingerprint");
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
