//! Paths in the checkout, and in the cache that all checkouts on a machine share.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

#[derive(Clone, Debug)]
pub struct Paths {
    checkout: PathBuf,
    cache: PathBuf,
}

impl Paths {
    pub fn find() -> Result<Self> {
        // Set by cargo at run time. The compiled-in path may be that of another checkout.
        let package = std::env::var_os("CARGO_MANIFEST_DIR")
            .map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
        let checkout = package.ancestors().find(|folder| folder.join("kind-config.yaml").is_file());
        let checkout = checkout.context("the package is not in a checkout of Quartet")?.to_path_buf();
        let cache = quartet_start::cache().context("no home directory")?;
        Ok(Self { checkout, cache })
    }

    pub fn checkout(&self) -> &Path {
        &self.checkout
    }

    pub fn cache(&self) -> &Path {
        &self.cache
    }

    /// Compiled tools.
    pub fn bin(&self) -> PathBuf {
        self.cache.join("bin")
    }

    /// Go modules of the tools to compile.
    pub fn go_modules(&self) -> PathBuf {
        self.cache.join("src")
    }

    /// Cargo's build output. It has the libraries of this program already.
    pub fn cargo_target(&self) -> PathBuf {
        std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| self.checkout.join("target"), PathBuf::from)
    }

    /// Output of runs in this checkout.
    pub fn output(&self) -> PathBuf {
        self.checkout.join("target/e2e")
    }

    pub fn logs(&self) -> PathBuf {
        self.output().join("logs")
    }

    pub fn failures(&self) -> PathBuf {
        self.output().join("failures")
    }

    pub fn kind_files(&self) -> PathBuf {
        self.checkout.join("e2e/kind")
    }
}
