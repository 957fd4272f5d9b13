//! The environment variables that change what a benchmark measures.

use std::num::NonZero;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use crate::progress::Progress;

pub(super) const TABLES: &str = "QUARTET_BENCH_TABLES";
pub(super) const SYSTEMS: &str = "QUARTET_BENCH_SYSTEMS";
const ROUNDS: &str = "QUARTET_BENCH_ROUNDS";
const NODE: &str = "QUARTET_NODE";

/// The names that the variable lists, separated by commas. Without it, all of them.
pub(super) fn selected<'a>(variable: &str, all: &[&'a str]) -> Result<Vec<&'a str>> {
    let Some(text) = value(variable) else { return Ok(all.to_vec()) };
    let known = |name: &str| all.iter().copied().find(|it| *it == name.trim());
    let names: Option<_> = text.split(',').map(known).collect();
    names.with_context(|| format!("{variable} may list {}", all.join(",")))
}

pub(super) fn rounds(default: usize) -> Result<usize> {
    let rounds = value(ROUNDS).map_or(Ok(default), |text| text.trim().parse().map(NonZero::get));
    rounds.with_context(|| format!("{ROUNDS} must be 1 or more"))
}

/// The `quartet-node` to measure. Builds it only if no other is given.
pub(super) async fn node(
    progress: &Progress,
    build: impl Future<Output = Result<PathBuf>>,
) -> Result<PathBuf> {
    let found = async {
        let Some(given) = value(NODE) else { return Ok((build.await?, "built".to_owned())) };
        // Some members run in another folder.
        let path = std::path::absolute(&given)?;
        ensure!(path.is_file(), "{NODE}: file {given} not found");
        Ok((path, given))
    };
    progress.step("quartet-node", found).await
}

/// An empty variable counts as not set.
pub(super) fn value(variable: &str) -> Option<String> {
    std::env::var(variable).ok().filter(|text| !text.trim().is_empty())
}
