//! Stamp files contain the digest of a result's inputs, so that it is rebuilt only if they have changed.

use std::path::Path;

use anyhow::{Context, Result};
use digest_io::IoWrapper;
use sha2::{Digest, Sha256};

/// The digest of all inputs in order. Includes their lengths, so that `ab, c` differs from `a, bc`.
pub fn digest<I: IntoIterator<Item = T>, T: AsRef<[u8]>>(inputs: I) -> String {
    let mut hash = Sha256::new();
    for input in inputs {
        let bytes = input.as_ref();
        hash.update((bytes.len() as u64).to_le_bytes());
        hash.update(bytes);
    }
    hex::encode(hash.finalize())
}

/// Short enough for an image tag.
pub fn short(digest: &str) -> &str {
    digest.get(..12).unwrap_or(digest)
}

pub fn digest_of_file(path: &Path) -> Result<String> {
    let mut file = std::fs::File::open(path).with_context(|| format!("open {}", path.display()))?;
    let mut hash = IoWrapper(Sha256::new());
    std::io::copy(&mut file, &mut hash).with_context(|| format!("read {}", path.display()))?;
    Ok(hex::encode(hash.0.finalize()))
}

pub fn matches(stamp: &Path, digest: &str) -> bool {
    std::fs::read_to_string(stamp).is_ok_and(|found| found == digest)
}

pub fn write(stamp: &Path, digest: &str) -> Result<()> {
    if let Some(dir) = stamp.parent() {
        std::fs::create_dir_all(dir).with_context(|| format!("create {}", dir.display()))?;
    }
    replace(stamp, digest.as_bytes())
}

/// Replaces a file atomically.
pub fn replace(path: &Path, content: &[u8]) -> Result<()> {
    let partial = path.with_extension("partial");
    std::fs::write(&partial, content).with_context(|| format!("write {}", partial.display()))?;
    std::fs::rename(&partial, path).with_context(|| format!("replace {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inputs_with_the_same_concatenation_have_different_digests() {
        assert_ne!(digest(["ab", "c"]), digest(["a", "bc"]));
        assert_eq!(digest(["ab", "c"]), digest(["ab", "c"]));
        assert_eq!(short(&digest(["x"])).len(), 12);
    }
}
