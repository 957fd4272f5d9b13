//! Stores a new block: writes it to all its owners at once, and registers it when a majority of copies is on disk.

mod copy;
mod pace;

use std::sync::Arc;

use bytes::Bytes;
use copy::{CHECK_INTERVAL, CopyError, CopyWriter, Majority, remove};
use futures::future::join_all;
pub(crate) use pace::Paces;
use quartet_client::storage::node_name;
use quartet_serve::Refusal;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use uuid::Uuid;

use crate::blocks::batch::{SMALL_BYTES, SmallBlock};
use crate::blocks::{Chunks, Digests, Written};
use crate::clock;
use crate::exchange::Piece;
use crate::names::{NamingError, copy_on, failed};
use crate::naming::message::{Copy, Failed, Register, answer, command};
use crate::naming::{File, KnownNode, majority};
use crate::placement::owners;
use crate::refusals::disk_full;
use crate::storage::Storage;

/// Less is hashed on the async thread, because handing it over would cost more.
const HASHED_IN_PLACE_BYTES: usize = 16 << 10;
/// The name of these requests in a finding.
const SCOPE: &str = "uploads";

/// The checksums that a protocol needs.
pub(crate) trait Hasher: Send + 'static {
    fn add(&mut self, bytes: &[u8]);
}

/// If it is dropped, nothing is stored.
pub(crate) struct Upload<H> {
    copies: Copies,
    chunks: Chunks,
    /// None after an error.
    hashes: Option<Hashes<H>>,
}

enum Hashes<H> {
    Ready(H, Digests),
    /// A chunk is hashed while it is sent and the next one is received.
    Running(JoinHandle<(H, Digests)>),
}

/// An upload whose content is complete. If it is dropped, nothing is stored.
pub(crate) struct Received {
    copies: Copies,
    /// The last chunk, which is not sent yet.
    rest: Option<Bytes>,
    written: Written,
}

struct Copies {
    storage: Arc<Storage>,
    key: Uuid,
    wanted: u32,
    sent_bytes: u64,
    /// Owners whose copies have not begun.
    owners: Vec<KnownNode>,
    writers: Vec<CopyWriter>,
    /// Owners without a copy, and why.
    missing: Vec<Failed>,
}

impl<H: Hasher> Upload<H> {
    /// `key` must be random. `size_bytes`: the expected size, 0 if unknown.
    pub(crate) async fn begin(
        storage: &Arc<Storage>,
        key: Uuid,
        size_bytes: u64,
        hasher: H,
    ) -> Result<Self, Refusal> {
        storage.memory.admit_file(&storage.view.counts)?;
        let wanted = storage.copies();
        let owners = owners(storage, key, wanted, size_bytes).await?;
        // If too few members are up, try all of them, because the last health check may be outdated.
        let all = owners.iter().filter(|owner| owner.up).count() < majority(wanted) as usize;
        let (up, down): (Vec<_>, Vec<_>) = owners.into_iter().partition(|owner| owner.up || all);
        let why = "the member was down when the file was stored";
        let copies = Copies {
            storage: Arc::clone(storage),
            key,
            wanted,
            sent_bytes: 0,
            owners: up.into_iter().map(|owner| owner.node).collect(),
            writers: Vec::new(),
            missing: down.iter().map(|owner| failed(owner.node.ordinal, key, why)).collect(),
        };
        Ok(Self {
            copies,
            chunks: Chunks::default(),
            hashes: Some(Hashes::Ready(hasher, Digests::default())),
        })
    }

    pub(crate) async fn add(&mut self, mut piece: Bytes) -> Result<(), Refusal> {
        while !piece.is_empty() {
            if let Some(chunk) = self.chunks.add(&mut piece) {
                self.hash(chunk.clone()).await?;
                self.copies.send(chunk).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn end(mut self) -> Result<(Received, H), Refusal> {
        let rest = std::mem::take(&mut self.chunks).rest();
        if let Some(rest) = &rest {
            self.hash(rest.clone()).await?;
        }
        let (hasher, digests) = self.hashed().await?;
        let size_bytes = self.copies.sent_bytes + rest.as_ref().map_or(0, |rest| rest.len() as u64);
        let written = Written { size_bytes, digest: digests.digest() };
        Ok((Received { copies: self.copies, rest, written }, hasher))
    }

    async fn hash(&mut self, chunk: Bytes) -> Result<(), Refusal> {
        let (mut hasher, mut digests) = self.hashed().await?;
        let in_place = chunk.len() <= HASHED_IN_PLACE_BYTES;
        let hash = move || {
            hasher.add(&chunk);
            digests.push(&chunk);
            (hasher, digests)
        };
        self.hashes = Some(if in_place {
            let (hasher, digests) = hash();
            Hashes::Ready(hasher, digests)
        } else {
            Hashes::Running(tokio::task::spawn_blocking(hash))
        });
        Ok(())
    }

    async fn hashed(&mut self) -> Result<(H, Digests), Refusal> {
        match self.hashes.take().ok_or_else(stopping)? {
            Hashes::Ready(hasher, digests) => Ok((hasher, digests)),
            Hashes::Running(running) => running.await.map_err(|_| stopping()),
        }
    }
}

impl Received {
    pub(crate) fn key(&self) -> Uuid {
        self.copies.key
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.written.size_bytes
    }

    /// Completes the copies and executes the command that registers them, even if the client disconnects in the
    /// meantime. `about`: what the upload does not know of the file. The inner error is that of the command.
    pub(crate) async fn commit(
        self,
        about: File,
        command: impl FnOnce(Register) -> command::Kind + Send + 'static,
    ) -> Result<Result<answer::Kind, NamingError>, Refusal> {
        let Self { mut copies, rest, written } = self;
        let committing = tokio::spawn(async move {
            let held = copies.complete(rest, written).await?;
            copies.storage.shell.findings().request_succeeded(|| SCOPE);

            let Written { size_bytes, digest } = written;
            let file = File {
                key: copies.key,
                size_bytes,
                digest,
                created_ms: clock::known_ms(&copies.storage),
                copies: copies.wanted,
                ..about
            };
            let register =
                Register { file: Some(file.message()), held, missing: std::mem::take(&mut copies.missing) };
            let outcome = copies.storage.names.commit(command(register)).await;
            match &outcome {
                Ok(_) => copies.storage.metrics.stored(size_bytes),
                // The file may have been registered. Its blocks stay: the sweep deletes them if it was not.
                Err(why) if why.is_unknown() => {}
                Err(_) => copies.remove_all().await,
            }
            Ok(outcome)
        });
        committing.await.unwrap_or_else(|_| Err(stopping()))
    }
}

impl Copies {
    async fn send(&mut self, chunk: Bytes) -> Result<(), Refusal> {
        self.sent_bytes += chunk.len() as u64;
        self.broadcast(&Piece::Chunk(chunk)).await;
        let live = self.writers.iter().filter(|copy| copy.pieces.is_some()).count();
        if live < majority(self.wanted) as usize {
            return Err(self.cancel().await);
        }
        Ok(())
    }

    async fn broadcast(&mut self, piece: &Piece) {
        let storage = &self.storage;
        self.writers.extend(self.owners.drain(..).map(|node| CopyWriter::begin(storage, node, self.key)));
        let majority = Majority::of(self.wanted);
        join_all(self.writers.iter_mut().map(|copy| copy.send(storage, piece.clone(), &majority))).await;
    }

    /// Returns a majority of durable copies.
    async fn complete(&mut self, rest: Option<Bytes>, written: Written) -> Result<Vec<Copy>, Refusal> {
        if written.size_bytes <= SMALL_BYTES as u64 && self.storage.view.layout().is_upgraded() {
            let block = SmallBlock { key: self.key, content: rest.unwrap_or_default() };
            let small = |node| CopyWriter::small(&self.storage, node, block.clone(), written);
            self.writers.extend(self.owners.drain(..).map(small));
        } else {
            if let Some(rest) = rest {
                self.send(rest).await?;
            }
            self.broadcast(&Piece::End).await;
        }
        let held = self.collect(written).await;
        if held.len() < majority(self.wanted) as usize { Err(self.cancel().await) } else { Ok(held) }
    }

    /// Returns the members that have a durable, correct copy, and adds all others to `missing`.
    async fn collect(&mut self, wanted: Written) -> Vec<Copy> {
        let majority = Majority::of(self.wanted);
        let finishing = self.writers.iter_mut().map(|copy| copy.finish(&self.storage, wanted, &majority));
        let results = join_all(finishing).await;

        let mut held = Vec::new();
        for (CopyWriter { node, .. }, result) in self.writers.iter().zip(results) {
            let Err(error) = result else {
                held.push(copy_on(node));
                continue;
            };
            // A slow member would fill the log. Its queue is reported if it grows.
            if !matches!(error, CopyError::LeftBehind) {
                tracing::warn!(node = node.ordinal + 1, %error, "cannot write a copy");
            }
            self.missing.push(failed(node.ordinal, self.key, &error.to_string()));
        }
        held
    }

    /// Cancels the upload and deletes its blocks, because too few copies could be written.
    async fn cancel(&mut self) -> Refusal {
        self.storage.metrics.refused();
        let mut errors = Vec::new();
        for copy in &mut self.writers {
            // Only copies that ended by themselves report an error. The others end because their channel closes.
            let failed = copy.has_ended();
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
        let copies = self.wanted;
        let message = format!(
            "the file was not stored: {} of {copies} copies are required, and too few could be written \
             ({why})",
            majority(copies)
        );
        if full > 0 {
            return disk_full(&message);
        }

        let refusal = Refusal::unavailable("too_few_copies", message);
        self.storage.shell.findings().request_failed(SCOPE, &refusal.detail().code);
        refusal
    }

    async fn remove_all(&self) {
        join_all(self.writers.iter().map(|copy| remove(&self.storage, &copy.node, self.key))).await;
    }
}

fn stopping() -> Refusal {
    Refusal::unavailable("stopping", "the member is shutting down")
}
