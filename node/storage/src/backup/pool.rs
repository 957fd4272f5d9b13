//! The blocks in the bucket, which all backups of a cluster share: `blocks/KEY.DIGEST.PIECE`.
//!
//! The digest is part of the name because clients can use the key of a deleted file again. An object is a piece of the
//! user's content, unchanged.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use quartet_backup::{Error, Folder, Object, RunningTask, Transfer};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128;

use crate::blocks::{BlockError, CHUNK_BYTES, Digests, Incoming};
use crate::naming::File;
use crate::read::Reader;
use crate::storage::Storage;

/// Part of the format.
pub(super) const PIECE_BYTES: u64 = 4 << 20;
const PIECE_CHUNKS: u64 = PIECE_BYTES / CHUNK_BYTES as u64;
/// How many pieces of one block are transferred at once.
const PIECES_AT_ONCE: usize = 4;

/// Stands for the name and size of an object, in less memory.
pub(super) type Mark = [u8; 16];

#[derive(Clone)]
pub(super) struct Pool {
    pub(super) folder: Folder,
    transfer: Transfer,
}

pub(super) struct Piece {
    pub(super) number: u64,
    name: String,
    bytes: u64,
}

pub(super) enum Unsent {
    Unreadable(String),
    Bucket(Error),
}

pub(super) fn folder(cluster: &Folder) -> Folder {
    cluster.child("blocks")
}

pub(super) fn mark(name: &str, bytes: u64) -> Mark {
    xxh3_128(format!("{name} {bytes}").as_bytes()).to_be_bytes()
}

/// An empty file has none.
pub(super) fn pieces(file: &File) -> impl Iterator<Item = Piece> + use<> {
    let File { key, digest, size_bytes, .. } = *file;
    (0..size_bytes.div_ceil(PIECE_BYTES)).map(move |number| Piece {
        number,
        name: format!("{key}.{digest:032x}.{number}"),
        bytes: PIECE_BYTES.min(size_bytes - number * PIECE_BYTES),
    })
}

/// The key and digest of the block, and the number of the piece.
pub(super) fn parse(name: &str) -> Option<((Uuid, u128), u64)> {
    let (key, rest) = name.split_once('.')?;
    let (digest, number) = rest.split_once('.')?;
    Some(((key.parse().ok()?, u128::from_str_radix(digest, 16).ok()?), number.parse().ok()?))
}

impl Piece {
    pub(super) fn mark(&self) -> Mark {
        mark(&self.name, self.bytes)
    }
}

impl Pool {
    pub(super) fn new(cluster: &Folder) -> Self {
        Self { folder: folder(cluster), transfer: cluster.transfer() }
    }

    pub(super) fn counting(self, task: &RunningTask) -> Self {
        Self { folder: self.folder.counting(task), ..self }
    }

    /// The marks of all objects, sorted.
    pub(super) async fn marks(&self) -> Result<Vec<Mark>, Error> {
        let listed = self.folder.list().map_ok(|(name, bytes)| mark(&name, bytes));
        let mut marks: Vec<Mark> = listed.try_collect().boxed().await?;
        marks.sort_unstable();
        Ok(marks)
    }

    /// Sends the pieces from `first` on. Returns their size.
    pub(super) async fn send(&self, storage: &Arc<Storage>, file: &File, first: u64) -> Result<u64, Unsent> {
        let reader = Reader::new(storage, file, first * PIECE_CHUNKS);
        let rest = pieces(file).skip(usize::try_from(first).unwrap_or(usize::MAX));
        let read = stream::try_unfold((reader, rest), |(mut reader, mut rest)| async move {
            let Some(piece) = rest.next() else { return Ok(None) };
            let memory = self.transfer.reserve(piece.bytes).await;
            let content = read(&mut reader, piece.bytes).await.map_err(Unsent::Unreadable)?;
            Ok(Some(((piece, content, memory), (reader, rest))))
        });
        let put = read.map_ok(|(piece, content, memory)| async move {
            let _memory = memory;
            self.folder.put(&piece.name, content).await.map_err(Unsent::Bucket)
        });
        put.try_buffer_unordered(PIECES_AT_ONCE).try_collect::<()>().boxed().await?;
        Ok(file.size_bytes - first * PIECE_BYTES)
    }

    /// Writes the block to this member's disk, if it has the checksum of the file's record.
    pub(super) async fn fetch(&self, storage: &Storage, file: &File) -> Result<(), Error> {
        let unwritten = |error: BlockError| Error::new(error.to_string());
        let get = |piece: Piece| async move {
            let memory = self.transfer.reserve(piece.bytes).await;
            let content = self.folder.get(&piece.name).await?;
            if content.len() as u64 != piece.bytes {
                return Err(Error::Damaged(self.folder.child(&piece.name).to_string()));
            }
            Ok((content, memory))
        };
        let mut contents = stream::iter(pieces(file)).map(get).buffered(PIECES_AT_ONCE);
        let (mut incoming, mut digests) =
            (Incoming::new(storage.store.clone(), file.key, true), Digests::default());
        while let Some((mut content, _memory)) = contents.try_next().await? {
            while !content.is_empty() {
                let chunk = content.split_to(CHUNK_BYTES.min(content.len()));
                digests.push(&chunk);
                incoming.write(chunk).await.map_err(unwritten)?;
            }
        }
        if digests.digest() != file.digest {
            return Err(Error::Damaged(format!("{}/{}.*", self.folder, file.key)));
        }
        incoming.finish().await.map(drop).map_err(unwritten)
    }

    /// The digest of the block that consists of these objects.
    pub(super) async fn digest(&self, pieces: &BTreeMap<u64, Object>) -> Result<u128, Error> {
        let mut digests = Digests::default();
        for piece in pieces.values() {
            let _memory = self.transfer.reserve(piece.bytes).await;
            self.folder.get(&piece.name).await?.chunks(CHUNK_BYTES).for_each(|chunk| digests.push(chunk));
        }
        Ok(digests.digest())
    }
}

async fn read(reader: &mut Reader, bytes: u64) -> Result<Bytes, String> {
    let mut content = Vec::with_capacity(usize::try_from(bytes).unwrap_or(0));
    while (content.len() as u64) < bytes {
        content.extend_from_slice(&reader.next().await?.ok_or("the file is incomplete")?);
    }
    Ok(content.into())
}
