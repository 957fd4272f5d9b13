//! Makes one missing copy. Small ones go through the journal, so that they share their syncs.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Semaphore;

use super::{Made, PARALLEL_COPIES, Repair};
use crate::blocks::batch::{SMALL_BYTES, SmallBlock};
use crate::blocks::{BlockError, Incoming, blocking};
use crate::naming::File;
use crate::read::Reader;
use crate::scrub;
use crate::storage::Storage;

/// Only so many copies receive a large block. More streams overflow the queue of a slow link, which then drops Raft's heartbeats.
const PARALLEL_STREAMS: usize = 2;

/// What the copies of a batch wait for.
pub(super) struct Turns {
    copies: Semaphore,
    streams: Semaphore,
}

impl Default for Turns {
    fn default() -> Self {
        Self { copies: Semaphore::new(PARALLEL_COPIES), streams: Semaphore::new(PARALLEL_STREAMS) }
    }
}

impl Repair {
    /// Fetches the copy from other members, and returns its source. A good block that exists here already is used: it is
    /// from an upload that did not wait for it, or the queue only asks for a check.
    pub(super) async fn make_copy(&self, storage: &Arc<Storage>, file: &File, turns: &Turns) -> Made {
        let turn = turns.copies.acquire().await;
        self.begun().insert(file.key, None);
        let is_small = file.size_bytes <= SMALL_BYTES as u64;

        let Err(defect) = scrub::read_whole(storage, file).await else {
            drop(turn);
            // The upload may still be waiting for its last sync.
            return sync(storage, file, is_small).await.map(|()| None).map_err(|error| error.to_string());
        };
        if storage.view.layout().restoring {
            if file.held.count() > 0
                && let Ok(source) = self.stream(storage, file, turns).await
            {
                return Ok(source);
            }
            return storage.backup.restore.fetch(storage, file).await.map(|()| None);
        }

        check_room(storage, file).await?;
        // The journal replaces no damaged block.
        if !is_small || !matches!(defect, BlockError::NotFound) {
            return self.stream(storage, file, turns).await;
        }

        let mut reader = Reader::new(storage, file, 0);
        // The chunk would keep the larger buffer of the connection.
        let content = Bytes::copy_from_slice(&reader.next().await?.unwrap_or_default());
        let source = reader.source();
        self.begun().insert(file.key, source);
        drop((reader, turn));

        let written = storage.journal.write(vec![SmallBlock { key: file.key, content }]).await;
        written.map_err(|error| error.to_string())?;
        // The journal keeps a block that has appeared meanwhile, or that a failed write has left.
        scrub::read_whole(storage, file).await.map(|()| source).map_err(|error| error.to_string())
    }

    async fn stream(&self, storage: &Arc<Storage>, file: &File, turns: &Turns) -> Made {
        let is_large = file.size_bytes > SMALL_BYTES as u64;
        let stream = if is_large { turns.streams.acquire().await.ok() } else { None };
        let mut reader = Reader::new(storage, file, 0);
        let mut incoming = Incoming::new(storage.store.clone(), file.key, true);
        while let Some(chunk) = reader.next().await? {
            self.begun().insert(file.key, reader.source());
            incoming.write(chunk).await.map_err(|error| error.to_string())?;
        }
        drop(stream);

        incoming.finish().await.map_err(|error| error.to_string())?;
        Ok(reader.source())
    }
}

/// Makes a good block durable. That also works on a full disk, where the journal takes nothing.
async fn sync(storage: &Storage, file: &File, is_small: bool) -> Result<(), BlockError> {
    let (store, key) = (storage.store.clone(), file.key);
    if is_small {
        let content = Arc::new(store.read_async(key).await?).chunk(0).await?.into();
        if storage.journal.write(vec![SmallBlock { key, content }]).await.is_ok() {
            return Ok(());
        }
    }
    blocking(move || store.sync(&[key]).map_err(|source| BlockError::Io { operation: "sync", source })).await
}

/// Fails before anything is fetched. A copy in place of an absent member leaves more room, for new files.
async fn check_room(storage: &Storage, file: &File) -> Result<(), String> {
    let (layout, own) = (storage.view.layout(), storage.view.node);
    let staying = layout.staying(storage.view.nodes().iter().map(|node| node.ordinal));
    let is_substitute = layout.substitutes(file.key, staying, storage.copies()).contains(own);

    let (store, size_bytes) = (storage.store.clone(), file.size_bytes);
    let usage = blocking(move || {
        store.check_free_space(size_bytes)?;
        let usage = is_substitute.then(|| store.usage()).transpose();
        usage.map_err(|source| BlockError::Io { operation: "get free space for", source })
    });
    let Some((bytes, inodes)) = usage.await.map_err(|error| error.to_string())? else { return Ok(()) };

    let percent = storage.settings.replace_fill_percent;
    if bytes.stays_within(size_bytes, percent) && inodes.is_none_or(|inodes| inodes.stays_within(1, percent))
    {
        return Ok(());
    }
    Err(format!("a further copy for a member that is down would fill more than {percent} % of the volume"))
}
