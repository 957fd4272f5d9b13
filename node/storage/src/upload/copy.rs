//! Writes one copy of an upload, on this member or on another one.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use crate::blocks::batch::SmallBlock;
use crate::blocks::{BlockError, Incoming, Written};
use crate::exchange::{PeerError, Piece};
use crate::naming::KnownNode;
use crate::storage::Storage;

/// Chunks that may wait for one owner.
const CHUNKS_QUEUED: usize = 2;
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct CopyWriter {
    pub(super) node: KnownNode,
    /// None for a small block, and after the copy was canceled.
    pub(super) pieces: Option<mpsc::Sender<Piece>>,
    pub(super) writing: JoinHandle<Result<Written, CopyError>>,
    written: Option<Result<Written, CopyError>>,
}

#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum CopyError {
    #[error("{message}")]
    Block { message: String, full: bool },
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("checksum mismatch after the transfer")]
    Mismatch,
    #[error("timed out")]
    TimedOut,
}

impl CopyError {
    pub(super) fn is_full(&self) -> bool {
        match self {
            Self::Block { full, .. } => *full,
            Self::Peer(error) => error.is_full(),
            Self::Mismatch | Self::TimedOut => false,
        }
    }
}

impl From<BlockError> for CopyError {
    fn from(error: BlockError) -> Self {
        Self::Block { message: error.to_string(), full: error.is_full() }
    }
}

impl CopyWriter {
    pub(super) fn begin(storage: &Arc<Storage>, node: KnownNode, key: Uuid) -> Self {
        let (sender, pieces) = mpsc::channel(CHUNKS_QUEUED);
        let (storage, to) = (Arc::clone(storage), node.clone());
        let writing = tokio::spawn(async move {
            if to.ordinal == storage.view.node {
                write_local(&storage, key, pieces).await
            } else {
                Ok(storage.peers.put(&to, key, pieces).await?)
            }
        });
        Self { node, pieces: Some(sender), writing, written: None }
    }

    /// Writes a whole block in a batch with others. Batches check the transfer themselves, so the result is `written`.
    pub(super) fn small(
        storage: &Arc<Storage>,
        node: KnownNode,
        block: SmallBlock,
        written: Written,
    ) -> Self {
        let (storage, to) = (Arc::clone(storage), node.clone());
        let writing = tokio::spawn(async move {
            if to.ordinal == storage.view.node {
                storage.journal.write(vec![block]).await?;
            } else {
                storage.peers.put_small(&to, block).await?;
            }
            Ok(written)
        });
        Self { node, pieces: None, writing, written: None }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.writing.is_finished() || self.written.is_some()
    }

    /// Waits for the result of the copy.
    pub(super) async fn written(&mut self) -> Result<Written, CopyError> {
        if self.written.is_none() {
            self.written = Some((&mut self.writing).await.unwrap_or(Err(CopyError::TimedOut)));
        }
        self.written.clone().unwrap_or(Err(CopyError::TimedOut))
    }

    /// Cancels the copy if its owner accepts no data: at once if it is down, else after a timeout.
    pub(super) async fn send(&mut self, storage: &Storage, piece: Piece) {
        let Some(pieces) = &self.pieces else { return };
        let began = Instant::now();
        let sent = loop {
            match timeout(CHECK_INTERVAL, pieces.reserve()).await {
                Ok(Ok(place)) => {
                    place.send(piece);
                    break true;
                }
                Ok(Err(_)) => break false,
                Err(_) => {
                    let late = began.elapsed() > storage.settings.replication_timeout;
                    if late || storage.peers.health.is_down(self.node.ordinal) {
                        self.writing.abort();
                        break false;
                    }
                }
            }
        };
        if !sent {
            self.pieces = None;
        }
    }
}

async fn write_local(
    storage: &Storage,
    key: Uuid,
    mut pieces: mpsc::Receiver<Piece>,
) -> Result<Written, CopyError> {
    let mut incoming = Incoming::new(storage.store.clone(), key, false);
    loop {
        match pieces.recv().await {
            Some(Piece::Chunk(chunk)) => incoming.write(chunk).await?,
            Some(Piece::End) => return Ok(incoming.finish().await?),
            None => return Err(CopyError::TimedOut),
        }
    }
}

/// A block that cannot be deleted now is deleted later by the sweep.
pub(super) async fn remove(storage: &Storage, node: &KnownNode, key: Uuid) {
    if node.ordinal == storage.view.node {
        let store = storage.store.clone();
        let _ = crate::blocks::blocking(move || store.remove(key)).await;
    } else {
        let _ = storage.peers.remove(node, key).await;
    }
}
