//! Reads commands and manifests from the manual, so that scenarios follow what it says.

use anyhow::{Context, Result};

use crate::paths::Paths;

/// The first block of code after these words of the page.
pub(crate) fn block_after(paths: &Paths, page: &str, words: &str) -> Result<String> {
    let block = between(paths, page, words, "```")?;
    let (_language, code) = block.split_once('\n').with_context(|| format!("{page} has an empty block"))?;
    Ok(code.to_owned())
}

/// The first inline code after these words of the page.
pub(crate) fn code_after(paths: &Paths, page: &str, words: &str) -> Result<String> {
    between(paths, page, words, "`")
}

fn between(paths: &Paths, page: &str, words: &str, fence: &str) -> Result<String> {
    let text =
        std::fs::read_to_string(paths.checkout().join(page)).with_context(|| format!("read {page}"))?;
    let code = text.split_once(words).and_then(|(_, rest)| rest.split(fence).nth(1));
    Ok(code.with_context(|| format!("{page} has no code after {words:?}"))?.to_owned())
}
