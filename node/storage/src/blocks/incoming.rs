//! Writes a block while it is received.

use bytes::Bytes;
use uuid::Uuid;

use super::{BlockError, BlockStore, Writer, Written};

/// If it is dropped before `finish`, the partial block is deleted.
#[derive(Debug)]
pub struct Incoming {
    store: BlockStore,
    key: Uuid,
    replace: bool,
    writer: Option<Writer>,
    /// Written together with the next chunk or the end, which halves the number of blocking tasks.
    last: Option<Bytes>,
}

impl Incoming {
    pub fn new(store: BlockStore, key: Uuid, replace: bool) -> Self {
        Self { store, key, replace, writer: None, last: None }
    }

    /// Writes a chunk as returned by [`super::Chunks`].
    pub async fn write(&mut self, chunk: Bytes) -> Result<(), BlockError> {
        let Some(before) = self.last.take() else {
            self.last = Some(chunk);
            return Ok(());
        };
        let writer = self.writer.take();
        let (store, key, replace) = (self.store.clone(), self.key, self.replace);
        let written = blocking(move || {
            let mut writer = writer.map_or_else(|| store.create(key, replace), Ok)?;
            writer.write(&before)?;
            writer.write(&chunk)?;
            Ok(writer)
        });
        self.writer = Some(written.await.inspect_err(|error| self.store.reporter().write_failed(error))?);
        Ok(())
    }

    /// The block is durable when this returns.
    pub async fn finish(self) -> Result<Written, BlockError> {
        let Self { store, key, replace, writer, last } = self;
        let reporter = store.reporter().clone();
        let written = blocking(move || {
            let mut writer = writer.map_or_else(|| store.create(key, replace), Ok)?;
            if let Some(last) = last {
                writer.write(&last)?;
            }
            writer.finish()
        });
        written.await.inspect_err(|error| reporter.write_failed(error))
    }
}

/// Runs disk IO on a thread for blocking work.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BlockError> + Send + 'static,
) -> Result<T, BlockError> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| {
        Err(BlockError::Io { operation: "work on", source: std::io::Error::other(error) })
    })
}
