//! Writes one copy of an upload, on this member or on another one.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::pace::Delay;
use crate::blocks::batch::SmallBlock;
use crate::blocks::{BlockError, Incoming, Written};
use crate::exchange::{PeerError, Piece};
use crate::naming::{KnownNode, majority};
use crate::storage::Storage;

/// Chunks that may wait for one owner.
const CHUNKS_QUEUED: usize = 2;
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait for the remaining copies after a majority is written.
const LAST_COPIES_TIMEOUT: Duration = Duration::from_secs(5);

/// Counts the copies that have completed a step of an upload.
pub(super) struct Majority {
    missing: watch::Sender<u32>,
}

impl Majority {
    pub(super) fn of(copies: u32) -> Self {
        Self { missing: watch::Sender::new(majority(copies)) }
    }

    fn add_one(&self) {
        self.missing.send_if_modified(|missing| {
            *missing = missing.saturating_sub(1);
            *missing == 0
        });
    }

    /// Runs the step of one copy. Gives up if the majority has waited too long for it: in all, or `wait_max` now.
    async fn wait_for<T>(
        &self,
        step: impl Future<Output = Result<T, CopyError>>,
        delay: &mut Delay,
        wait_max: Duration,
    ) -> Result<T, CopyError> {
        let mut step = std::pin::pin!(step);
        let mut missing = self.missing.subscribe();
        tokio::select! {
            biased;
            result = &mut step => return result.inspect(|_| self.add_one()),
            _ = missing.wait_for(|missing| *missing == 0) => {}
        }

        let deadline = Instant::now() + wait_max;
        loop {
            let now = Instant::now();
            let left = delay.left(now).min(deadline.saturating_duration_since(now));
            if left.is_zero() {
                delay.end(false, now);
                return Err(CopyError::LeftBehind);
            }

            let result = timeout(left, &mut step).await;
            delay.add(now.elapsed());
            if let Ok(result) = result {
                return result;
            }
        }
    }
}

pub(super) struct CopyWriter {
    pub(super) node: KnownNode,
    /// None for a small block, and after the copy was canceled.
    pub(super) pieces: Option<mpsc::Sender<Piece>>,
    pub(super) writing: JoinHandle<Result<Written, CopyError>>,
    written: Option<Result<Written, CopyError>>,
    delay: Delay,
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
    #[error("the member was too slow")]
    LeftBehind,
}

impl CopyError {
    pub(super) fn is_full(&self) -> bool {
        match self {
            Self::Block { full, .. } => *full,
            Self::Peer(error) => error.is_full(),
            Self::Mismatch | Self::TimedOut | Self::LeftBehind => false,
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
        let delay = storage.paces.begin(node.ordinal, Instant::now());
        let (sender, pieces) = mpsc::channel(CHUNKS_QUEUED);
        let (storage, to) = (Arc::clone(storage), node.clone());
        let writing = tokio::spawn(async move {
            if to.ordinal == storage.view.node {
                write_local(&storage, key, pieces).await
            } else {
                Ok(storage.peers.put(&to, key, pieces).await?)
            }
        });
        Self { node, pieces: Some(sender), writing, written: None, delay }
    }

    /// Writes a whole block in a batch with others. Batches check the transfer themselves, so the result is `written`.
    pub(super) fn small(
        storage: &Arc<Storage>,
        node: KnownNode,
        block: SmallBlock,
        written: Written,
    ) -> Self {
        let delay = storage.paces.begin(node.ordinal, Instant::now());
        let (storage, to) = (Arc::clone(storage), node.clone());
        let writing = tokio::spawn(async move {
            if to.ordinal == storage.view.node {
                storage.journal.write(vec![block]).await?;
            } else {
                storage.peers.put_small(&to, block).await?;
            }
            Ok(written)
        });
        Self { node, pieces: None, writing, written: None, delay }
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

    /// Waits until the copy is durable and has this content, or cancels it.
    pub(super) async fn finish(
        &mut self,
        storage: &Storage,
        wanted: Written,
        majority: &Majority,
    ) -> Result<(), CopyError> {
        if let Some(Err(error)) = &self.written {
            return Err(error.clone());
        }

        let step = async {
            let Ok(Ok(written)) = timeout(storage.settings.replication_timeout, &mut self.writing).await
            else {
                return Err(CopyError::TimedOut);
            };
            if written? == wanted { Ok(()) } else { Err(CopyError::Mismatch) }
        };
        let result = majority.wait_for(step, &mut self.delay, LAST_COPIES_TIMEOUT).await;

        match &result {
            Ok(()) => {
                self.delay.end(true, Instant::now());
                self.written = Some(Ok(wanted));
            }
            Err(error) => self.cancel(error.clone()),
        }
        result
    }

    /// Cancels the copy if its owner accepts no data, and is down, behind the majority, or has timed out.
    pub(super) async fn send(&mut self, storage: &Storage, piece: Piece, majority: &Majority) {
        let Some(pieces) = self.pieces.clone() else { return };
        let wait_max = storage.settings.replication_timeout;
        let began = Instant::now();

        let step = async {
            loop {
                if let Ok(place) = timeout(CHECK_INTERVAL, pieces.reserve()).await {
                    return place.map_err(|_| CopyError::TimedOut);
                }
                if began.elapsed() > wait_max || storage.peers.health.is_down(self.node.ordinal) {
                    return Err(CopyError::TimedOut);
                }
            }
        };
        let place = majority.wait_for(step, &mut self.delay, wait_max).await;

        match place {
            Ok(place) => {
                if let Piece::Chunk(chunk) = &piece {
                    self.delay.record_accepted(chunk.len());
                }
                place.send(piece);
            }
            // The copy has ended with an error of its own.
            Err(_) if pieces.is_closed() => self.pieces = None,
            Err(error) => self.cancel(error),
        }
    }

    fn cancel(&mut self, error: CopyError) {
        self.writing.abort();
        self.pieces = None;
        self.written = Some(Err(error));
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
