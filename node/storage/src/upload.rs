//! Stores a new file: writes it to all its owners at once, and registers it when a majority of copies is on disk.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use quartet_client::storage::{Replication, StoredFile, node_name};
use quartet_serve::Refusal;
use sha2::{Digest, Sha256};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};
use uuid::Uuid;

use crate::blocks::{BlockError, Chunks, Digests, Incoming, Written};
use crate::exchange::{PeerError, Piece};
use crate::names::{NamingError, copy_on, failed, now_ms, unexpected_answer};
use crate::naming::message::{Copy, Failed, Register, answer, query};
use crate::naming::{File, KnownNode, NodeSet, majority};
use crate::placement::owners;
use crate::refusals::disk_full;
use crate::storage::Storage;

/// Chunks that may wait for one owner.
const CHUNKS_QUEUED: usize = 2;
/// Timeout of the remaining copies after a majority is written. The replication queue then makes them.
const LAST_COPIES_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Upload {
    storage: Arc<Storage>,
    key: Uuid,
    name: String,
    size_bytes: u64,
    sha256: Sha256,
    digests: Digests,
    chunks: Chunks,
    copies: Vec<CopyWriter>,
    /// Owners without a copy, and why.
    missing: Vec<Failed>,
}

struct CopyWriter {
    node: KnownNode,
    /// None after the copy was canceled.
    pieces: Option<mpsc::Sender<Piece>>,
    writing: JoinHandle<Result<Written, CopyError>>,
    written: Option<Result<Written, CopyError>>,
}

#[derive(Clone, Debug, thiserror::Error)]
enum CopyError {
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
    fn is_full(&self) -> bool {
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

impl Upload {
    /// `size_bytes`: the expected size, 0 if unknown.
    pub(crate) async fn begin(storage: Arc<Storage>, name: String, size_bytes: u64) -> Result<Self, Refusal> {
        storage.memory.admit_file(&storage.view.counts)?;
        let key = Uuid::new_v4();
        let nodes = known_nodes(&storage).await?;
        let copies = storage.settings.copies;
        let owners = owners(&storage, &nodes, size_bytes).await?;
        let up = owners.iter().filter(|owner| owner.up).count();
        // If too few members are up, try all of them, because the last health check may be outdated.
        let all = up < majority(copies) as usize;
        let (mut writers, mut missing) = (Vec::new(), Vec::new());
        for owner in owners {
            let Some(node) = nodes.iter().find(|node| node.ordinal == owner.node) else { continue };
            if owner.up || all {
                writers.push(CopyWriter::begin(&storage, node.clone(), key));
            } else {
                missing.push(failed(owner.node, key, "the member was down when the file was stored"));
            }
        }
        Ok(Self {
            storage,
            key,
            name,
            size_bytes: 0,
            sha256: Sha256::new(),
            digests: Digests::default(),
            chunks: Chunks::default(),
            copies: writers,
            missing,
        })
    }

    pub(crate) async fn add(&mut self, mut piece: Bytes) -> Result<(), Refusal> {
        while !piece.is_empty() {
            if let Some(chunk) = self.chunks.add(&mut piece) {
                self.send(chunk).await?;
            }
        }
        Ok(())
    }

    async fn send(&mut self, chunk: Bytes) -> Result<(), Refusal> {
        self.sha256.update(&chunk);
        self.digests.push(&chunk);
        self.size_bytes += chunk.len() as u64;
        self.broadcast(&Piece::Chunk(chunk)).await;
        let live = self.copies.iter().filter(|copy| copy.pieces.is_some()).count();
        if live < majority(self.storage.settings.copies) as usize {
            return Err(self.cancel().await);
        }
        Ok(())
    }

    async fn broadcast(&mut self, piece: &Piece) {
        let storage = &self.storage;
        join_all(self.copies.iter_mut().map(|copy| copy.send(storage, piece.clone()))).await;
    }

    /// Completes the upload, even if the client disconnects in the meantime.
    pub(crate) async fn finish(mut self) -> Result<StoredFile, Refusal> {
        if let Some(rest) = std::mem::take(&mut self.chunks).rest() {
            self.send(rest).await?;
        }
        let completed = tokio::spawn(async move {
            self.broadcast(&Piece::End).await;
            self.complete().await
        });
        completed
            .await
            .unwrap_or_else(|_| Err(Refusal::unavailable("stopping", "the member is shutting down")))
    }

    async fn complete(mut self) -> Result<StoredFile, Refusal> {
        let held = self.collect().await;
        if held.len() < majority(self.storage.settings.copies) as usize {
            return Err(self.cancel().await);
        }
        let file = File {
            key: self.key,
            name: self.name.as_str().into(),
            size_bytes: self.size_bytes,
            sha256: std::mem::take(&mut self.sha256).finalize().into(),
            digest: self.digests.digest(),
            created_ms: now_ms(),
            copies: self.storage.settings.copies,
            held: NodeSet::default(),
            owners: NodeSet::default(),
        };
        let register =
            Register { file: Some(file.message()), held, missing: std::mem::take(&mut self.missing) };
        match self.storage.names.register(register).await {
            Ok(file) => Ok(stored(&file, self.storage.view.node)),
            // The file may have been registered. Its blocks stay: the sweep deletes them if it was not.
            Err(why) if why.is_unknown() => Err(why.into()),
            Err(why) => {
                self.remove_all().await;
                Err(why.into())
            }
        }
    }

    /// Returns the members that have a durable, correct copy, and adds all others to `missing`.
    async fn collect(&mut self) -> Vec<Copy> {
        let wanted = Written { size_bytes: self.size_bytes, digest: self.digests.digest() };
        let enough = majority(self.storage.settings.copies) as usize;
        let mut deadline = Instant::now() + self.storage.settings.replication_timeout;
        let mut running: FuturesUnordered<_> =
            self.copies.iter_mut().map(|copy| async { (copy.node.clone(), copy.written().await) }).collect();
        let (mut held, mut waited_for): (Vec<Copy>, Vec<u16>) = (Vec::new(), Vec::new());
        while let Ok(Some((node, written))) = timeout_at(deadline, running.next()).await {
            waited_for.push(node.ordinal);
            let error = match written {
                Ok(written) if written == wanted => {
                    held.push(copy_on(&node));
                    if held.len() == enough {
                        deadline = deadline.min(Instant::now() + LAST_COPIES_TIMEOUT);
                    }
                    continue;
                }
                Ok(_) => CopyError::Mismatch,
                Err(error) => error,
            };
            tracing::warn!(node = node.ordinal + 1, %error, "cannot write a copy");
            self.missing.push(failed(node.ordinal, self.key, &error.to_string()));
        }
        drop(running);
        let late = self.copies.iter().filter(|copy| !waited_for.contains(&copy.node.ordinal));
        self.missing
            .extend(late.map(|copy| failed(copy.node.ordinal, self.key, &CopyError::TimedOut.to_string())));
        held
    }

    /// Cancels the upload and deletes its blocks, because too few copies could be written.
    async fn cancel(&mut self) -> Refusal {
        self.storage.metrics.refused();
        let mut errors = Vec::new();
        for copy in &mut self.copies {
            // Only copies that ended by themselves report an error. The others end because their channel closes.
            let failed = copy.writing.is_finished() || copy.written.is_some();
            copy.pieces = None;
            match timeout(CHECK_INTERVAL, copy.written()).await {
                Ok(Err(error)) if failed => errors.push((copy.node.ordinal, error)),
                Ok(_) => {}
                Err(_) => copy.writing.abort(),
            }
        }
        self.remove_all().await;
        let full = errors.iter().filter(|(_, error)| error.is_full()).count();
        let failed: Vec<_> =
            errors.iter().map(|(node, error)| format!("{}: {error}", node_name(*node))).collect();
        let is_listed = |node: u32| errors.iter().any(|(listed, _)| u32::from(*listed) == node);
        let skipped = self.missing.iter().filter(|missing| !is_listed(missing.node)).map(|missing| {
            format!("{}: {}", node_name(u16::try_from(missing.node).unwrap_or(u16::MAX)), missing.error)
        });
        let why = failed.into_iter().chain(skipped).collect::<Vec<_>>().join("; ");
        let copies = self.storage.settings.copies;
        let message = format!(
            "the file was not stored: {} of {copies} copies are required, and too few could be written \
             ({why})",
            majority(copies)
        );
        if full > 0 { disk_full(&message) } else { Refusal::unavailable("too_few_copies", message) }
    }

    async fn remove_all(&self) {
        join_all(self.copies.iter().map(|copy| remove(&self.storage, &copy.node, self.key))).await;
    }
}

impl CopyWriter {
    fn begin(storage: &Arc<Storage>, node: KnownNode, key: Uuid) -> Self {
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

    /// Waits for the result of the copy.
    async fn written(&mut self) -> Result<Written, CopyError> {
        if self.written.is_none() {
            self.written = Some((&mut self.writing).await.unwrap_or(Err(CopyError::TimedOut)));
        }
        self.written.clone().unwrap_or(Err(CopyError::TimedOut))
    }

    /// Cancels the copy if its owner accepts no data: at once if it is down, else after a timeout.
    async fn send(&mut self, storage: &Storage, piece: Piece) {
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
async fn remove(storage: &Storage, node: &KnownNode, key: Uuid) {
    if node.ordinal == storage.view.node {
        let store = storage.store.clone();
        let _ = crate::blocks::blocking(move || store.remove(key)).await;
    } else {
        let _ = storage.peers.remove(node, key).await;
    }
}

/// This member's copy of the naming state may not include the newest members yet.
async fn known_nodes(storage: &Storage) -> Result<Arc<Vec<KnownNode>>, NamingError> {
    let known = storage.view.nodes();
    if known.len() >= storage.settings.copies as usize {
        return Ok(known);
    }
    let answer::Kind::Summary(summary) = storage.names.query(query::Kind::Summary(())).await? else {
        return Err(unexpected_answer());
    };
    let nodes = summary.nodes.into_iter().filter_map(|known| known.node.and_then(KnownNode::read));
    Ok(Arc::new(nodes.collect()))
}

pub(crate) fn stored(file: &File, taken_by: u16) -> StoredFile {
    let others = file.held.iter().filter(|node| *node != taken_by);
    let nodes: Vec<String> = others.map(node_name).collect();
    StoredFile {
        file_key: file.key,
        original_filename: file.name.to_string(),
        size_bytes: file.size_bytes,
        checksum_sha256: file.checksum(),
        replication: Replication {
            successful: u32::try_from(nodes.len()).unwrap_or(u32::MAX),
            failed: file.owners.count() - file.held.count(),
            nodes,
        },
    }
}
