//! A queue of bytes in a file on the volume.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use tokio::task::spawn_blocking;
use uuid::Uuid;

/// The file has no name, so its space is free when the spool is dropped, or after a crash.
pub(super) struct Spool {
    file: Arc<File>,
    start: u64,
    end: u64,
}

impl Spool {
    pub(super) fn create(folder: &Path) -> io::Result<Self> {
        let path = folder.join(format!("backup-{}", Uuid::new_v4()));
        let file = File::create_new(&path)?;
        fs::remove_file(path)?;
        Ok(Self { file: Arc::new(file), start: 0, end: 0 })
    }

    pub(super) fn bytes(&self) -> u64 {
        self.end - self.start
    }

    pub(super) async fn push(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        let (file, offset) = (Arc::clone(&self.file), self.end);
        self.end += bytes.len() as u64;
        spawn_blocking(move || file.write_all_at(&bytes, offset)).await?
    }

    /// Takes the oldest bytes, and frees their space.
    pub(super) async fn pop(&mut self, bytes_max: usize) -> io::Result<Vec<u8>> {
        let left = usize::try_from(self.bytes()).unwrap_or(usize::MAX);
        let mut bytes = vec![0; left.min(bytes_max)];

        let (file, offset) = (Arc::clone(&self.file), self.start);
        self.start += bytes.len() as u64;
        spawn_blocking(move || {
            file.read_exact_at(&mut bytes, offset)?;
            #[cfg(target_os = "linux")]
            free(&file, offset, offset + bytes.len() as u64);
            Ok(bytes)
        })
        .await?
    }
}

/// Nothing before `end` is needed any more. A file system without holes frees the space only with the file.
#[cfg(target_os = "linux")]
fn free(file: &File, start: u64, end: u64) {
    use rustix::fs::{FallocateFlags, fallocate};
    /// Only whole blocks are freed. This is a multiple of their size.
    const STEP_BYTES: u64 = 1 << 20;

    let [start, end] = [start, end].map(|offset| offset / STEP_BYTES * STEP_BYTES);
    if start < end {
        let _ = fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, start, end - start);
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[tokio::test]
    async fn what_was_taken_needs_no_space() {
        let mut spool = Spool::create(&std::env::temp_dir()).unwrap();
        spool.push(vec![0; 300_001]).await.unwrap();
        for byte in 0..30 {
            spool.push(vec![byte + 1; 300_001]).await.unwrap();
            assert_eq!(spool.pop(300_001).await.unwrap(), vec![byte; 300_001]);
        }
        assert!(spool.file.metadata().unwrap().blocks() * 512 < 4 << 20);
    }
}
