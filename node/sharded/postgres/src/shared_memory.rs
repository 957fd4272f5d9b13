//! Frees the shared memory that a killed server has left. In a pod, it outlasts the container and counts as its memory.

use std::fs;
use std::io;
use std::path::Path;

/// Deletes all files in the folder. No server may run.
pub(crate) fn clear(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if !entry.file_type()?.is_dir() {
            fs::remove_file(entry.path())?;
            tracing::info!(path = %entry.path().display(), "deleted leftover shared memory");
        }
    }
    Ok(())
}
