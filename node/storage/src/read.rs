//! Reads a file from any copy and checks each chunk. The next copy replaces one that fails. Damage is reported.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;
use uuid::Uuid;

use crate::blocks::{Block, BlockError, CHUNK_BYTES, Digests};
use crate::exchange::{PeerError, RemoteBlock};
use crate::naming::{File, KnownNode, NodeSet};
use crate::scrub::report_damage;
use crate::storage::Storage;

/// A connection that fails sooner was closed before, and its member has not stalled.
const CLOSED_WITHIN: Duration = Duration::from_secs(5);
/// A client waits so long for a chunk before another copy is asked.
const LATE_AFTER: Duration = Duration::from_millis(500);

pub(crate) struct Reader {
    storage: Arc<Storage>,
    key: Uuid,
    size_bytes: u64,
    digest: u128,
    held: NodeSet,
    /// Not tried yet, best first.
    copies: VecDeque<u16>,
    /// Those that have failed at the current chunk.
    failed: NodeSet,
    /// Those that were late once. When their turn comes again, they get all their time.
    late: NodeSet,
    /// Whether the record was read again for the current chunk.
    is_refreshed: bool,
    open: Option<(u16, Source)>,
    next: u64,
    errors: Vec<String>,
    /// For a client: the chunk after the last one that it wants.
    client_end: Option<u64>,
}

enum Source {
    /// With the last chunk, whose buffer is used again.
    Local(Arc<Block>, Bytes),
    Remote {
        block: RemoteBlock,
        chunks_left: u64,
        _memory: Option<OwnedSemaphorePermit>,
    },
}

#[derive(Debug, thiserror::Error)]
enum ReadError {
    /// The copy is missing or wrong.
    #[error("{0}")]
    Damaged(String),
    #[error("{0}")]
    Unavailable(String),
}

impl From<BlockError> for ReadError {
    fn from(error: BlockError) -> Self {
        if error.is_damage() {
            Self::Damaged(error.to_string())
        } else {
            Self::Unavailable(error.to_string())
        }
    }
}

impl From<PeerError> for ReadError {
    fn from(error: PeerError) -> Self {
        // Only the member that holds the copy can report damage. A failed connection is no damage.
        let damaged = error.is_not_found() || matches!(error, PeerError::Refused { status: 500, .. });
        if damaged { Self::Damaged(error.to_string()) } else { Self::Unavailable(error.to_string()) }
    }
}

impl Reader {
    /// Starts with chunk `first`.
    pub(crate) fn new(storage: &Arc<Storage>, file: &File, first: u64) -> Self {
        Self {
            storage: Arc::clone(storage),
            key: file.key,
            size_bytes: file.size_bytes,
            digest: file.digest,
            held: file.held,
            copies: best_first(storage, file, NodeSet::default()),
            failed: NodeSet::default(),
            late: NodeSet::default(),
            is_refreshed: false,
            open: None,
            next: first,
            errors: Vec::new(),
            client_end: None,
        }
    }

    /// For a client, which may be slow and is one of many.
    pub(crate) fn for_client(storage: &Arc<Storage>, file: &File, bytes: &Range<u64>) -> Self {
        let chunk = CHUNK_BYTES as u64;
        Self { client_end: Some(bytes.end.div_ceil(chunk)), ..Self::new(storage, file, bytes.start / chunk) }
    }

    /// The member that the last chunk came from.
    pub(crate) fn source(&self) -> Option<u16> {
        self.open.as_ref().map(|(node, _)| *node)
    }

    /// Returns None at the end, and an error if no copy can continue.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, String> {
        let from = self.next.saturating_mul(CHUNK_BYTES as u64);
        if from >= self.size_bytes {
            return Ok(None);
        }
        let length = usize::try_from(self.size_bytes - from).unwrap_or(usize::MAX).min(CHUNK_BYTES);
        loop {
            let has_waited = matches!(self.open, Some((_, Source::Remote { .. })));
            let began = Instant::now();
            let (node, source) = match self.open.take() {
                Some((node, source)) => (node, Some(source)),
                None => (self.next_copy().await.ok_or_else(|| self.explain())?, None),
            };
            let Some(read) = self.read_in_time(node, source, length).await else {
                self.storage.peers.health.record_late(node, LATE_AFTER);
                self.late.insert(node);
                self.copies.push_back(node);
                continue;
            };

            match read {
                Ok((source, mut chunk)) => {
                    self.next += 1;
                    if let Source::Remote { block, chunks_left: 0, .. } = source {
                        block.close().await;
                        // The chunk would keep the larger buffer of the connection.
                        chunk = Bytes::copy_from_slice(&chunk);
                        self.copies.push_front(node);
                    } else {
                        self.open = Some((node, source));
                    }
                    // A copy that is damaged here may be the only good one for a later chunk.
                    self.copies.extend(std::mem::take(&mut self.failed).iter());
                    self.is_refreshed = false;
                    self.errors.clear();
                    return Ok(Some(chunk));
                }
                // The other member closes a connection that a slow client has held up for long.
                Err(ReadError::Unavailable(_)) if has_waited && began.elapsed() < CLOSED_WITHIN => {
                    self.copies.push_front(node);
                }
                Err(error) => self.failed(node, &error),
            }
        }
    }

    /// None if a client's chunk is late, and another copy is worth a try.
    async fn read_in_time(
        &self,
        node: u16,
        source: Option<Source>,
        length: usize,
    ) -> Option<Result<(Source, Bytes), ReadError>> {
        let read = async {
            let mut source = match source {
                Some(source) => source,
                None => self.open(node).await?,
            };
            source.chunk(self.next, length).await.map(|chunk| (source, chunk))
        };

        let is_promising = |node: u16| {
            self.held.contains(node) && !self.late.contains(node) && !self.storage.peers.health.is_down(node)
        };
        if self.client_end.is_some()
            && !self.late.contains(node)
            && self.copies.iter().copied().any(is_promising)
        {
            tokio::time::timeout(LATE_AFTER, read).await.ok()
        } else {
            Some(read.await)
        }
    }

    fn explain(&self) -> String {
        let why =
            if self.errors.is_empty() { "no member has a copy".to_owned() } else { self.errors.join("; ") };
        format!("cannot read any copy of the file: {why}")
    }

    /// The copies may have moved since the record was read.
    async fn next_copy(&mut self) -> Option<u16> {
        if self.copies.is_empty() && !std::mem::replace(&mut self.is_refreshed, true) {
            let file = self.storage.names.file(self.key).await.ok()??;
            self.copies = best_first(&self.storage, &file, self.failed);
        }
        self.copies.pop_front()
    }

    async fn open(&self, node: u16) -> Result<Source, ReadError> {
        let source = if node == self.storage.view.node {
            Source::Local(Arc::new(self.storage.store.read_async(self.key).await?), Bytes::new())
        } else {
            let nodes = self.storage.view.nodes();
            let known: Option<&KnownNode> = nodes.iter().find(|known| known.ordinal == node);
            let known = known.ok_or_else(|| ReadError::Unavailable("unknown address".into()))?;
            let (mut memory, mut chunks_left) = (None, u64::MAX);
            if let Some(end) = self.client_end {
                let relay = self.storage.memory.relay().await;
                let (permit, is_kept) =
                    relay.map_err(|busy| ReadError::Unavailable(busy.detail().message.clone()))?;
                (memory, chunks_left) =
                    (Some(permit), if is_kept { end.saturating_sub(self.next).max(1) } else { 1 });
            }
            let block =
                self.storage.peers.read(known, self.key, self.next, chunks_left, self.size_bytes).await?;
            Source::Remote { block, chunks_left, _memory: memory }
        };
        if source.digests().digest() != self.digest {
            return Err(ReadError::Damaged("checksum mismatch with the file's record".into()));
        }
        Ok(source)
    }

    fn failed(&mut self, node: u16, error: &ReadError) {
        let name = quartet_client::storage::node_name(node);
        self.errors.push(format!("{name}: {error}"));
        self.failed.insert(node);
        match error {
            ReadError::Unavailable(error) => {
                tracing::warn!(file = %self.key, node = name, error, "cannot read a copy");
            }
            // A copy that is not listed may be in the making, and complete before the report arrives.
            ReadError::Damaged(_) if !self.held.contains(node) => {}
            ReadError::Damaged(why) => {
                let (storage, key, why) = (Arc::clone(&self.storage), self.key, why.clone());
                // The reader does not wait for the report. If it is lost, the next reader reports the damage again.
                tokio::spawn(async move { report_damage(&storage, node, key, &why).await });
            }
        }
    }
}

/// Listed copies first: this member's, then by the speed of their members. The others may be damaged only in part.
/// Without a listed copy, all members are asked: a recovery may have lost the record that a copy was moved.
fn best_first(storage: &Storage, file: &File, except: NodeSet) -> VecDeque<u16> {
    let mut asked = file.owners;
    if file.held.count() == 0 {
        for node in storage.view.nodes().iter() {
            asked.insert(node.ordinal);
        }
    }
    let mut copies: Vec<u16> = asked.iter().filter(|node| !except.contains(*node)).collect();
    copies.sort_by_cached_key(|node| {
        let seen = storage.peers.health.of(*node).map(|seen| (!seen.up, seen.latency));
        (!file.held.contains(*node), *node != storage.view.node, seen)
    });
    copies.into()
}

impl Source {
    fn digests(&self) -> &Digests {
        match self {
            Self::Local(block, _) => block.digests(),
            Self::Remote { block, .. } => block.digests(),
        }
    }

    /// Returns the chunk after checking it.
    async fn chunk(&mut self, number: u64, length: usize) -> Result<Bytes, ReadError> {
        let chunk = match self {
            Self::Local(block, last) => {
                let used = std::mem::take(last).try_into_mut().unwrap_or_default();
                *last = block.chunk_into(used, number).await?.freeze();
                last.clone()
            }
            Self::Remote { block, chunks_left, .. } => {
                *chunks_left -= 1;
                block.chunk(length).await?
            }
        };
        if chunk.len() == length && self.digests().matches(number, &chunk) {
            Ok(chunk)
        } else {
            Err(ReadError::Damaged("checksum mismatch".into()))
        }
    }
}
