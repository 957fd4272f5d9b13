//! Writes and reads one backup.
//!
//! A part is stored in pieces, not as a multipart upload: a killed member leaves nothing hidden in the bucket, and each
//! piece is checked before it is used.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt;
use jiff::Timestamp;
use quartet_client::backup::{Summary, parse_name};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::task::{JoinError, JoinSet};

use crate::bookmark::{Bookmark, Bookmarks};
use crate::{Download, Error, Folder, Object, ReadAhead, RunningTask, VERIFIED_AT_ONCE};

pub(crate) const STARTED: &str = "started";
pub(crate) const MANIFEST: &str = "manifest.json";
pub(crate) const VERIFIED: &str = "verified";
/// Contains the cause.
const DAMAGED: &str = "damaged";
const CAUSE_CHARS_MAX: usize = 500;
const FORMAT: u32 = 1;
pub(crate) const PIECE_BYTES: u64 = if cfg!(test) { 100 } else { 8 << 20 };
/// Fewer if the [`crate::Budget`] has no room for them.
const PIECES_AT_ONCE: usize = 8;

/// Stored as two lines of JSON. The second has the checksum of the first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    format: u32,
    pub kind: String,
    #[serde(flatten)]
    pub summary: Summary,
    /// What the kind's [`crate::Source::back_up`] returned.
    pub details: Value,
    parts: Parts,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    base: Option<String>,
}

/// Shared by the clones of a manifest: retention holds those of all backups, with 130,000 pieces for each TiB.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "PiecesByPart", into = "PiecesByPart")]
struct Parts(Arc<PiecesByPart>);

type PiecesByPart = BTreeMap<String, Vec<Piece>>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Piece {
    bytes: u64,
    sha256: Checksum,
}

/// Stored in hexadecimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
struct Checksum([u8; 32]);

pub struct Writer {
    cluster: Folder,
    manifest: Manifest,
}

#[derive(Clone)]
pub struct Reader {
    cluster: Folder,
    manifest: Arc<Manifest>,
    stored_at: Timestamp,
    verified: Option<Timestamp>,
    damage: Option<String>,
    bookmarks: Bookmarks,
}

impl Writer {
    /// `name`: see [`quartet_client::backup::name`].
    pub async fn begin(cluster: Folder, kind: &str, name: &str) -> Result<Self, Error> {
        let (_, started_at) =
            parse_name(name).ok_or_else(|| Error::new(format!("\"{name}\" is no name of a backup")))?;
        let folder = cluster.child(name);
        if folder.list().try_next().await?.is_some() {
            return Err(Error::new(format!("{folder} already exists")));
        }
        folder.put(STARTED, format!("{started_at}\n")).await?;
        let summary = Summary { name: name.into(), started_at, completed_at: started_at, bytes: 0 };
        let (kind, details, parts) = (kind.into(), Value::Null, Parts::default());
        Ok(Self { cluster, manifest: Manifest { format: FORMAT, kind, summary, details, parts, base: None } })
    }

    /// Fails if the bucket accepts new objects but does not replace them.
    pub async fn ensure_bucket_replaces(&self) -> Result<(), Error> {
        let started_at = self.manifest.summary.started_at;
        let replaced = self.cluster.child(self.name()).put(STARTED, format!("{started_at}\n")).await;
        replaced.map_err(|error| {
            Error::new(format!(
                "the bucket did not replace an object, which backups of this kind need. If it has a bucket lock or \
                 a retention policy, protect it with versions of objects instead: {error}"
            ))
        })
    }

    pub fn name(&self) -> &str {
        &self.manifest.summary.name
    }

    /// The folder that contains this backup.
    pub fn cluster(&self) -> &Folder {
        &self.cluster
    }

    /// Counts what the kind has written beside the parts.
    pub fn add_bytes(&mut self, bytes: u64) {
        self.manifest.summary.bytes += bytes;
    }

    /// Makes this a differential backup. It is offered only together with `base`, and retention keeps that for it.
    pub fn set_base(&mut self, base: &Reader) {
        self.manifest.base = Some(base.manifest.summary.name.clone());
    }

    /// Reads `content` to its end.
    pub async fn part(
        &mut self,
        name: &str,
        mut content: impl AsyncRead + Unpin + Send,
    ) -> Result<(), Error> {
        let folder = self.cluster.child(self.name());
        let transfer = folder.transfer();
        let (mut uploads, mut pieces) = (JoinSet::new(), BTreeMap::new());
        let mut has_ended = false;
        while !has_ended || !uploads.is_empty() {
            let must_wait = has_ended || uploads.len() == PIECES_AT_ONCE;
            let ended = if must_wait { uploads.join_next().await } else { uploads.try_join_next() };
            if let Some(uploaded) = ended {
                pieces.extend([uploaded.map_err(interrupted)??]);
                continue;
            }

            let memory = transfer.reserve(PIECE_BYTES).await;
            let mut piece = Vec::with_capacity(usize::try_from(PIECE_BYTES).unwrap_or(0));
            let read = (&mut content).take(PIECE_BYTES).read_to_end(&mut piece).await;
            let bytes = read.map_err(|error| Error::caused(format!("cannot read {name}"), &error))? as u64;
            has_ended = bytes < PIECE_BYTES;

            let number = pieces.len() + uploads.len();
            let (folder, key, piece) = (folder.clone(), key(name, number), Bytes::from(piece));
            uploads.spawn(async move {
                let _memory = memory;
                let sha256 = checksum(piece.clone()).await?;
                folder.put_hashed(&key, piece, sha256.0).await.map(|()| (number, Piece { bytes, sha256 }))
            });
            self.add_bytes(bytes);
        }
        Arc::make_mut(&mut self.manifest.parts.0).insert(name.into(), pieces.into_values().collect());
        Ok(())
    }

    /// The backup is still completed. It is not offered, replaces no other, and is restored only by its name.
    pub async fn mark_damaged(&self, why: impl AsRef<str>) -> Result<(), Error> {
        self.cluster.child(self.name()).put(DAMAGED, why.as_ref().to_owned()).await
    }

    /// Writes the manifest, and checks that the bucket has everything.
    pub async fn complete(mut self, details: Value) -> Result<Reader, Error> {
        let (manifest, now) = (&mut self.manifest, Timestamp::now());
        (manifest.details, manifest.summary.completed_at) = (details, now.max(manifest.summary.started_at));
        let text = sealed(&json!(manifest).to_string());
        self.cluster.child(self.name()).put(MANIFEST, text).await?;
        Reader::open(self.cluster.clone(), self.name()).await
    }
}

impl Reader {
    /// Fails with [`Error::Missing`] or [`Error::Damaged`] if the backup is not complete.
    pub async fn open(cluster: Folder, name: &str) -> Result<Self, Error> {
        let folder = cluster.child(name);
        let damaged = |name: &str| Error::Damaged(folder.child(name).to_string());
        let text = folder.get(MANIFEST).await?;
        let line = unsealed(&text).ok_or_else(|| damaged(MANIFEST))?;
        let manifest = serde_json::from_str::<Manifest>(line).ok().filter(|it| it.format == FORMAT);
        let manifest =
            manifest.ok_or_else(|| Error::new(format!("{folder} needs a newer version of Quartet")))?;
        if manifest.summary.name != name {
            return Err(Error::Unusable(format!("{folder} has the manifest of {}", manifest.summary.name)));
        }
        let objects: BTreeMap<String, Object> =
            folder.objects().map_ok(|it| (it.name.clone(), it)).try_collect().await?;
        // An empty listing must not pass as proof that the pieces are gone.
        let unlisted = || Error::new(format!("the listing of {folder} lacks {MANIFEST}, which exists"));
        let stored_at = objects.get(MANIFEST).ok_or_else(unlisted)?.modified;
        let pieces = manifest.parts.0.iter().flat_map(|(part, pieces)| {
            pieces.iter().enumerate().map(|(number, piece)| (key(part, number), Some(piece.bytes)))
        });
        for (key, wanted) in pieces.chain([(STARTED.to_owned(), None)]) {
            let found = objects.get(&key).ok_or_else(|| Error::Missing(folder.child(&key).to_string()))?;
            if wanted.is_some_and(|wanted| wanted != found.bytes) {
                return Err(damaged(&key));
            }
        }
        let verified = objects.get(VERIFIED).map(|it| it.modified.max(manifest.summary.completed_at));
        let cause = if objects.contains_key(DAMAGED) { Some(folder.get(DAMAGED).await?) } else { None };
        let damage = cause.map(|it| String::from_utf8_lossy(&it).chars().take(CAUSE_CHARS_MAX).collect());
        let bookmarks = Bookmarks::among(objects.into_keys());
        Ok(Self { cluster, manifest: Arc::new(manifest), stored_at, verified, damage, bookmarks })
    }

    /// When the manifest was written, by the bucket's clock.
    pub fn stored_at(&self) -> Timestamp {
        self.stored_at
    }

    /// When its data was read back.
    pub fn verified(&self) -> Option<Timestamp> {
        self.verified
    }

    /// Why it is marked as damaged.
    pub fn damage(&self) -> Option<&str> {
        self.damage.as_deref()
    }

    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The folder that contains this backup.
    pub fn cluster(&self) -> &Folder {
        &self.cluster
    }

    /// See [`Folder::counting`].
    #[must_use]
    pub fn counting(&self, task: &RunningTask) -> Self {
        self.through(self.cluster.counting(task))
    }

    /// Writes only pieces whose checksum is right, and flushes `into`.
    pub async fn part(&self, name: &str, mut into: impl AsyncWrite + Unpin + Send) -> Result<(), Error> {
        let folder = self.folder();
        let pieces =
            self.manifest.parts.0.get(name).ok_or_else(|| Error::Missing(folder.child(name).to_string()))?;
        let unwritten = |error: std::io::Error| Error::caused(format!("cannot write {name}"), &error);
        let mut contents = self.read_ahead(name, pieces, 0, PIECES_AT_ONCE);
        for _ in pieces {
            let content = contents.next_piece().await?;
            into.write_all(&content).await.map_err(unwritten)?;
        }
        into.flush().await.map_err(unwritten)
    }

    /// Where the verification of a sequence of objects continues. `name`: a word for this sequence.
    pub async fn bookmark(&self, name: &str) -> Result<Bookmark, Error> {
        self.bookmarks.open(self.folder(), name).await
    }

    /// Has the backup read back once more. Until then, it does not count as verified.
    pub async fn verify_again(&self) -> Result<(), Error> {
        self.folder().delete(vec![VERIFIED.into()]).await
    }

    /// Checks the pieces that no earlier attempt has checked.
    pub(crate) async fn read_back(&self) -> Result<(), Error> {
        for (part, pieces) in &*self.manifest.parts.0 {
            let mut bookmark = self.bookmark(&format!("parts/{part}")).await?;
            let first = (0..pieces.len())
                .take_while(|number| key(part, *number).as_str() <= bookmark.start())
                .count();
            let mut contents = self.read_ahead(part, pieces, first, VERIFIED_AT_ONCE);
            for number in first..pieces.len() {
                contents.next_piece().await?;
                bookmark.advance(&key(part, number)).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn mark_verified(&self) -> Result<(), Error> {
        self.folder().put(VERIFIED, format!("{}\n", Timestamp::now())).await?;
        self.bookmarks.remove(&self.folder()).await;
        Ok(())
    }

    pub(crate) async fn mark_damaged(&self, why: &str) -> Result<(), Error> {
        self.folder().put(DAMAGED, why.to_owned()).await?;
        self.bookmarks.remove(&self.folder()).await;
        Ok(())
    }

    /// `cluster`: the same folder, opened in another way.
    pub(crate) fn through(&self, cluster: Folder) -> Self {
        Self { cluster, ..self.clone() }
    }

    /// The checked contents of the pieces from number `first` on.
    fn read_ahead<'a>(
        &self,
        part: &'a str,
        pieces: &'a [Piece],
        first: usize,
        at_once: usize,
    ) -> ReadAhead<'a> {
        let folder = self.folder();
        let downloads = pieces.iter().enumerate().skip(first).map(move |(number, piece)| {
            Download::new(piece.bytes, piece.clone().read(folder.clone(), key(part, number)))
        });
        ReadAhead::new(&self.cluster, at_once, downloads)
    }

    fn folder(&self) -> Folder {
        self.cluster.child(&self.manifest.summary.name)
    }
}

impl Piece {
    /// One wrong answer does not prove that the object is damaged.
    async fn read(self, folder: Folder, key: String) -> Result<Bytes, Error> {
        for _ in 0..2 {
            let content = folder.get_sized(&key, self.bytes).await?;
            if checksum(content.clone()).await? == self.sha256 {
                return Ok(content);
            }
        }
        Err(Error::Damaged(folder.child(&key).to_string()))
    }
}

impl Manifest {
    pub fn details<T: DeserializeOwned>(&self) -> Result<T, Error> {
        T::deserialize(&self.details).map_err(|error| {
            Error::caused(format!("cannot read the manifest of {}", self.summary.name), &error)
        })
    }

    /// The name of the full backup that this differential backup needs.
    pub fn base(&self) -> Option<&str> {
        self.base.as_deref()
    }

    /// A copy that is small enough to keep.
    pub(crate) fn without_parts(&self) -> Self {
        Self { parts: Parts::default(), ..self.clone() }
    }

    pub fn part_bytes(&self, name: &str) -> u64 {
        self.parts.0.get(name).into_iter().flatten().map(|piece| piece.bytes).sum()
    }
}

impl From<PiecesByPart> for Parts {
    fn from(mut parts: PiecesByPart) -> Self {
        parts.values_mut().for_each(Vec::shrink_to_fit);
        Self(Arc::new(parts))
    }
}

impl From<Parts> for PiecesByPart {
    fn from(parts: Parts) -> Self {
        Arc::unwrap_or_clone(parts.0)
    }
}

impl TryFrom<String> for Checksum {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let byte = |at: usize| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
        let bytes: Option<Vec<u8>> = (0..text.len()).step_by(2).map(byte).collect();
        bytes.and_then(|bytes| bytes.try_into().ok()).map(Self).ok_or("not a SHA-256")
    }
}

impl From<Checksum> for String {
    fn from(checksum: Checksum) -> Self {
        hex::encode(sha2::digest::Output::<Sha256>::from(checksum.0))
    }
}

fn key(part: &str, number: usize) -> String {
    format!("{part}/{number:08}")
}

/// The line, and a second one with its checksum.
pub(crate) fn sealed(line: &str) -> String {
    format!("{line}\n{}\n", seal(line))
}

/// The first line, if it has the checksum in the second.
pub(crate) fn unsealed(text: &[u8]) -> Option<&str> {
    let (line, checksum) = std::str::from_utf8(text).ok()?.trim_end().split_once('\n')?;
    (seal(line) == checksum).then_some(line)
}

fn seal(line: &str) -> String {
    json!({"sha256": hex::encode(Sha256::digest(line))}).to_string()
}

async fn checksum(content: Bytes) -> Result<Checksum, Error> {
    tokio::task::spawn_blocking(move || Checksum(Sha256::digest(content).into())).await.map_err(interrupted)
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
pub(crate) fn interrupted(error: JoinError) -> Error {
    Error::caused("a transfer was interrupted", &error)
}
