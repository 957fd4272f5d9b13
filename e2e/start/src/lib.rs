//! The first step of `cargo e2e`: finds out what this machine lacks, before anything large is compiled. Installs nothing.

mod missing;
pub mod packages;

use std::ffi::OsStr;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

pub use missing::Missing;

/// Any of them can install conda packages.
pub const INSTALLERS: [&str; 3] = ["micromamba", "mamba", "conda"];

pub fn in_path(program: &str) -> bool {
    std::env::var_os("PATH")
        .is_some_and(|path| std::env::split_paths(&path).any(|dir| dir.join(program).is_file()))
}

/// Whether this is root on Linux.
pub fn is_root() -> bool {
    std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

/// The folder that all checkouts on this machine share. None without a home directory.
pub fn cache() -> Option<PathBuf> {
    let in_home = || Some(std::env::home_dir()?.join(".cache/quartet"));
    std::env::var_os("QUARTET_CACHE").map(PathBuf::from).or_else(in_home)
}

/// Cargo sets them for the package that it runs. A nested cargo would rebuild ring and all that uses TLS.
pub fn is_cargo_package_variable(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
}
