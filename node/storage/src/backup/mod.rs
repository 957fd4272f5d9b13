//! Backups: a snapshot of the names, and the blocks that the bucket lacks.
//!
//! While a member takes a backup, all members keep the blocks of deleted files. Each asks the others before it deletes
//! some, so nothing is kept for a member that has crashed.

mod pool;
mod restore;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use async_trait::async_trait;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use quartet_backup::{Budget, Error, Folder, Manifest, Reader, Restore, Source, Writer, catalog};
use quartet_member::Snapshots;
use quartet_replica::Pieces;
use serde_json::Value;

use pool::Pool;
pub(crate) use restore::{
    has_all_members, is_left_to_another, refusal, refuse_while_restoring, report_restore,
};

use crate::names::NamingError;
use crate::naming::message::{ObjectRead, Reason};
use crate::naming::{File, files_in};
use crate::storage::Storage;

/// The part with the [`pool::mark`] of each object that the backup needs.
const MARKS: &str = "marks";
const FILES_AT_ONCE: usize = 16;
/// One pass sends the blocks, and the next finds that the bucket has them all. More are needed only if blocks were
/// deleted in spite of the backup, and each has less to send than the one before.
const PASSES_MAX: usize = 8;
const DELETED_AT_ONCE: usize = 1000;

/// With a transfer's own piece, the pieces under way take 1/32 of the member's memory.
pub(crate) fn budget(memory_bytes: u64) -> Budget {
    Budget::new((memory_bytes / 32).clamp(2 * pool::PIECE_BYTES, 16 * pool::PIECE_BYTES) - pool::PIECE_BYTES)
}

/// A member's part in backups and restores.
#[derive(Default)]
pub(crate) struct State {
    /// Set while this member takes a backup.
    running: AtomicBool,
    pub(crate) restore: restore::Fetcher,
}

impl State {
    pub(crate) fn is_running(&self) -> bool {
        self.running.load(Ordering::SeqCst)
    }
}

/// Also ends a backup whose future is dropped.
struct Running<'a>(&'a State);

impl<'a> Running<'a> {
    fn begin(state: &'a State) -> Self {
        state.running.store(true, Ordering::SeqCst);
        Self(state)
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.running.store(false, Ordering::SeqCst);
    }
}

pub(crate) struct Backup {
    pub(crate) storage: Arc<Storage>,
    pub(crate) snapshots: Snapshots,
}

/// The result of sending the blocks of a snapshot.
#[derive(Default)]
struct Pass {
    sent_bytes: AtomicU64,
    /// A file of the snapshot was deleted, and its block is gone.
    is_outdated: AtomicBool,
}

#[async_trait]
impl Source for Backup {
    async fn back_up(&self, backup: &mut Writer) -> Result<Value, Error> {
        self.check_target(backup).await?;
        let pool = Pool::new(backup.cluster());
        let _running = Running::begin(&self.storage.backup);
        let mut saved = self.snapshots.save().await?;
        if self.storage.view.layout().restoring {
            return Err(Error::new("the cluster is being restored"));
        }
        for _ in 0..PASSES_MAX {
            let names = saved.first().ok_or_else(|| Error::new("the snapshot has no names"))?.state.clone();
            let Pass { sent_bytes, is_outdated } = self.send(&pool, names.clone()).await?;
            let sent_bytes = sent_bytes.into_inner();
            backup.add_bytes(sent_bytes);
            if is_outdated.into_inner() {
                saved = self.snapshots.save().await?;
            } else if sent_bytes == 0 {
                backup.part(MARKS, Cursor::new(marks(names)?)).await?;
                return Snapshots::write(backup, saved).await;
            }
        }
        Err(Error::new("blocks are deleted faster than they are sent; check the free space of the volumes"))
    }

    async fn choose(&self, backup: &Reader, wanted: &Restore) -> Result<Option<String>, Error> {
        let (bytes, room) =
            (self.snapshots.bytes(backup.manifest()), self.storage.memory.records_bytes_max());
        if bytes > room {
            return Err(Error::new(format!(
                "the names in the backup need {bytes} bytes, but a member has room for {room}; increase the memory in \
                 spec.resources"
            )));
        }
        self.snapshots.choose(backup, wanted).await
    }

    async fn check(&self, cluster: &Folder, backups: &[Reader]) -> Result<BTreeMap<String, String>, Error> {
        verify::lacking(&Pool::new(cluster), backups).await
    }

    async fn verify(&self, backup: &Reader, verified: Option<&Reader>) -> Result<(), Error> {
        verify::read_back(&self.storage, &Pool::new(backup.cluster()), backup, verified).await
    }

    async fn prune(&self, cluster: &Folder, kept: &[Manifest]) -> Result<(), Error> {
        let mut needed = BTreeSet::new();
        for manifest in kept {
            match verify::needed(&Reader::open(cluster.clone(), &manifest.summary.name).await?).await {
                Ok(marks) => needed.extend(marks),
                Err(error @ Error::Failed(_)) => return Err(error),
                // This backup is reported as damaged. Until it expires, it may need any block.
                Err(_) => return Ok(()),
            }
        }
        let folder = pool::folder(cluster);
        let unneeded = folder.list().try_filter_map(|(name, bytes)| {
            std::future::ready(Ok((!needed.contains(&pool::mark(&name, bytes))).then_some(name)))
        });
        let mut batches = unneeded.chunks(DELETED_AT_ONCE);
        while let Some(batch) = batches.next().await {
            // The blocks may be those of another member's backup. The next backup removes what is left.
            if !catalog::are_all(cluster, kept).await? {
                break;
            }
            folder.delete(batch.into_iter().collect::<Result<_, _>>()?).await?;
        }
        Ok(())
    }
}

impl Backup {
    /// Refuses this cluster's own S3, where each backup would contain all earlier ones.
    async fn check_target(&self, backup: &Writer) -> Result<(), Error> {
        let started = backup.cluster().child(backup.name()).child("started").to_string();
        let name = started.trim_start_matches("s3://").to_owned();
        match self.storage.names.objects(ObjectRead::Object(name)).await {
            Ok(found) if !found.objects.is_empty() => {
                Err(Error::new("spec.backup.s3 is a bucket of this cluster; use a bucket of another cluster"))
            }
            Err(error) if error.reason() != Some(Reason::NoSuchBucket) => Err(unanswered(&error)),
            _ => Ok(()),
        }
    }

    async fn send(&self, pool: &Pool, snapshot: Pieces) -> Result<Pass, Error> {
        let (stored, pass) = (pool.marks().await?, Pass::default());
        let (stored, counted) = (&stored, &pass);
        let send = |file: File| async move {
            // Decoding many records must not delay other tasks.
            tokio::task::consume_budget().await;
            let lacks = |piece: &pool::Piece| stored.binary_search(&piece.mark()).is_err();
            let Some(first) = pool::pieces(&file).find(lacks) else { return Ok(()) };
            match pool.send(&self.storage, &file, first.number).await {
                Ok(bytes) => _ = counted.sent_bytes.fetch_add(bytes, Ordering::Relaxed),
                Err(pool::Unsent::Bucket(error)) => return Err(error),
                Err(pool::Unsent::Unreadable(why)) => {
                    let now = self.storage.names.file(file.key).await.map_err(|error| unanswered(&error))?;
                    if now.is_some() {
                        return Err(Error::new(format!(
                            "cannot back up {:?} ({}): {why}",
                            file.title(),
                            file.key
                        )));
                    }
                    counted.is_outdated.store(true, Ordering::Relaxed);
                }
            }
            Ok(())
        };
        stream::iter(files(snapshot)).try_for_each_concurrent(FILES_AT_ONCE, send).boxed().await?;
        Ok(pass)
    }
}

fn files(snapshot: Pieces) -> impl Iterator<Item = Result<File, Error>> {
    files_in(snapshot).map(|file| file.map_err(|corrupt| Error::new(corrupt.to_string())))
}

fn marks(snapshot: Pieces) -> Result<Vec<u8>, Error> {
    let mut marks = Vec::new();
    for file in files(snapshot) {
        marks.extend(pool::pieces(&file?).flat_map(|piece| piece.mark()));
    }
    Ok(marks)
}

fn unanswered(error: &NamingError) -> Error {
    Error::caused("cannot ask the naming service", error)
}
