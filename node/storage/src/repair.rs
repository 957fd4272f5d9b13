//! Repairs this member: fetches missing copies and deletes blocks of deleted files. It starts when this member's copy
//! of the naming state has new work. The interval is a fallback.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use futures::stream;
use quartet_client::storage::Recovered;
use tokio::sync::{Mutex, MutexGuard};
use uuid::Uuid;

use crate::blocks::{Incoming, blocking};
use crate::exchange::{DiskSpace, Transfer};
use crate::names::{self, NamingError, failed, now_ms, unexpected_answer};
use crate::naming::File;
use crate::naming::message::{Copy, Failed, Progress, Work, WorkList, answer, command, query};
use crate::read::Reader;
use crate::storage::Storage;
use crate::{backup, scrub};

/// Copies fetched at the same time.
const PARALLEL_COPIES: usize = 8;
/// Size of a request for work, and of the confirmation.
const BATCH_SIZE: u32 = 128;
/// Waits so long for more work, to do it in one batch.
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// How often to ask whether deleted blocks are still needed for a backup or a download.
const STILL_NEEDED_MS: u64 = 1000;
/// How often to ask whether another member has downloaded a block of a restore.
const DOWNLOADED_MS: u64 = 250;
/// With this much room, a volume of any size is not almost full.
const ENOUGH_FREE_BYTES: u64 = 4 << 30;
const RETRY_WITHOUT_LEADER: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Repair {
    /// Only one pass runs at a time, so that no copy is made while its deletion is being confirmed.
    pass: Mutex<()>,
    copied: AtomicU64,
    /// The copies of the running batch that have begun, with their sources.
    transfers: std::sync::Mutex<BTreeMap<Uuid, Option<u16>>>,
}

impl Repair {
    pub(crate) async fn keep_repairing(&self, storage: &Arc<Storage>) {
        loop {
            let again = storage.peers.health.take_returned();
            let next = match self.pass(storage, again).await {
                Ok((_, Some(due_ms))) => Duration::from_millis(due_ms.saturating_sub(now_ms())),
                Ok((_, None)) => storage.settings.recovery_interval,
                Err(_) => RETRY_WITHOUT_LEADER,
            };
            tokio::select! {
                () = tokio::time::sleep(next.min(storage.settings.recovery_interval)) => {}
                () = storage.view.work.notified() => tokio::time::sleep(BATCH_DELAY).await,
            }
        }
    }

    /// Checks that all copies exist, and fetches the missing ones, also those that wait for a retry. The result includes
    /// those of a running pass.
    pub(crate) async fn now(&self, storage: &Arc<Storage>) -> Result<Recovered, NamingError> {
        let before = self.copied.load(Ordering::SeqCst);
        scrub::check_existence(storage).await?;
        let (failed, _) = self.pass(storage, true).await?;
        Ok(Recovered { success: self.copied.load(Ordering::SeqCst) - before, failed })
    }

    /// No copy is made or confirmed until the guard is dropped.
    pub(crate) async fn pause(&self) -> MutexGuard<'_, ()> {
        self.pass.lock().await
    }

    pub(crate) fn transfers(&self) -> Vec<Transfer> {
        self.begun().iter().map(|(key, source)| Transfer { key: *key, source: *source }).collect()
    }

    fn begun(&self) -> std::sync::MutexGuard<'_, BTreeMap<Uuid, Option<u16>>> {
        self.transfers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of failed copies and the time in ms when the next retry is due.
    async fn pass(&self, storage: &Arc<Storage>, all: bool) -> Result<(u64, Option<u64>), NamingError> {
        let _only_one = self.pass.lock().await;
        let Some(own) = *storage.identity.borrow() else { return Ok((0, None)) };
        let node = storage.view.node;
        let by = Copy { node: node.into(), incarnation: own.incarnation.as_bytes().to_vec() };
        let (mut failures, mut next_due, mut after) = (0, None, Vec::new());
        let mut removed_after = Vec::new();
        loop {
            let work = Work {
                node: node.into(),
                now_ms: now_ms(),
                all,
                after: after.clone(),
                limit: BATCH_SIZE,
                removed_after: removed_after.clone(),
            };
            let answer::Kind::Work(mut list) = storage.names.query(query::Kind::Work(work)).await? else {
                return Err(unexpected_answer());
            };
            if list.next_due_ms > 0 {
                next_due = Some(next_due.unwrap_or(u64::MAX).min(list.next_due_ms));
            }
            // An earlier version begins at the first block again.
            let cursor = list.remove.last().filter(|last| **last > removed_after).cloned();
            let listed = list.remove.len();
            let waits_for_backup = keep_needed(storage, &mut list.remove).await;
            if list.remove.len() < listed {
                next_due = Some(next_due.unwrap_or(u64::MAX).min(now_ms() + STILL_NEEDED_MS));
            }
            let has_advanced = cursor.is_some() && !waits_for_backup;
            removed_after = cursor.unwrap_or(removed_after);
            after = list.copy.last().map_or(after, |file| file.key.clone());
            let queued = list.copy.len();
            list.copy.retain(|file| {
                !File::read(file.clone()).is_some_and(|file| backup::is_left_to_another(storage, &file))
            });
            if list.copy.len() < queued {
                next_due = Some(next_due.unwrap_or(u64::MAX).min(now_ms() + DOWNLOADED_MS));
            }
            let more = list.more;
            if list.copy.is_empty() && list.remove.is_empty() {
                if more && (has_advanced || queued > 0) {
                    continue;
                }
                return Ok((failures, next_due));
            }
            let progress = self.execute(storage, list, by.clone()).await;
            failures += progress.failed.len() as u64;
            let copied = progress.copied.len() as u64;
            let nothing = copied + progress.failed.len() as u64 + progress.removed.len() as u64 == 0;
            let confirmed = storage.names.execute(command::Kind::Progress(progress)).await;
            self.begun().clear();
            confirmed?;
            self.copied.fetch_add(copied, Ordering::SeqCst);
            storage.metrics.repaired(copied);
            if !more || nothing {
                // Retry what failed.
                return Ok((failures, if failures > 0 { Some(now_ms() + 1000) } else { next_due }));
            }
        }
    }

    async fn execute(&self, storage: &Arc<Storage>, list: WorkList, by: Copy) -> Progress {
        let removals = list.remove.into_iter().map(|key| async move {
            let id = Uuid::from_slice(&key).unwrap_or_default();
            let store = storage.store.clone();
            match blocking(move || store.remove(id)).await {
                Ok(()) => Some(key),
                Err(error) => {
                    tracing::warn!(file = %id, %error, "cannot delete the block of a deleted file yet");
                    None
                }
            }
        });
        let removed = stream::iter(removals).buffer_unordered(PARALLEL_COPIES).filter_map(std::future::ready);
        let removed = removed.collect().await;
        let copies = list.copy.into_iter().map(|file| async move {
            let key = file.key.clone();
            let made = match names::file(file) {
                Ok(file) => self.make_copy(storage, &file).await,
                Err(error) => Err(error.to_string()),
            };
            if made.is_err() {
                self.begun().remove(&Uuid::from_slice(&key).unwrap_or_default());
            }
            (key, made)
        });
        let made: Vec<_> = stream::iter(copies).buffer_unordered(PARALLEL_COPIES).collect().await;
        let mut progress = Progress { by: Some(by), removed, layout: list.layout, ..Progress::default() };
        for (key, made) in made {
            match made {
                Ok(source) => {
                    let place = u32::try_from(progress.copied.len()).unwrap_or(u32::MAX);
                    progress.sources.extend(source.map(|source| (place, source.into())));
                    progress.copied.push(key);
                }
                Err(error) => progress.failed.push(failure(storage, &key, &error)),
            }
        }
        progress.at_ms = now_ms();
        progress
    }

    /// Fetches the copy from other members, and returns its source. A good block that exists here already is used: it is
    /// from an upload that finished after its timeout, or the queue only asks for a check.
    async fn make_copy(&self, storage: &Arc<Storage>, file: &File) -> Result<Option<u16>, String> {
        self.begun().insert(file.key, None);
        if scrub::read_whole(storage, file).await.is_ok() {
            return Ok(None);
        }
        if !storage.view.layout().restoring {
            return self.copy_from_members(storage, file).await;
        }
        if file.held.count() > 0
            && let Ok(source) = self.copy_from_members(storage, file).await
        {
            return Ok(source);
        }
        storage.backup.restore.fetch(storage, file).await.map(|()| None)
    }

    async fn copy_from_members(&self, storage: &Arc<Storage>, file: &File) -> Result<Option<u16>, String> {
        let mut reader = Reader::new(storage, file, 0);
        let mut incoming = Incoming::new(storage.store.clone(), file.key, true);
        while let Some(chunk) = reader.next().await? {
            self.begun().insert(file.key, reader.source());
            incoming.write(chunk).await.map_err(|error| error.to_string())?;
        }
        incoming.finish().await.map_err(|error| error.to_string())?;
        Ok(reader.source())
    }
}

/// Takes the blocks off the list that a backup or a download still needs, unless the volume is almost full. Returns true
/// if that is a backup, which needs all. A backup that starts later does not need them.
async fn keep_needed(storage: &Storage, remove: &mut Vec<Vec<u8>>) -> bool {
    let is_short = |space: DiskSpace| space.free_bytes <= (space.total_bytes / 20).min(ENOUGH_FREE_BYTES);
    if remove.is_empty() || storage.disk_space().await.is_ok_and(is_short) {
        return false;
    }
    if storage.backup.is_running() || storage.peers.may_back_up().await {
        remove.clear();
        return true;
    }
    let keys: Vec<Uuid> = remove.iter().filter_map(|key| Uuid::from_slice(key).ok()).collect();
    let pinned = [storage.pins.among(&keys), storage.peers.pinned(&keys).await].concat();
    remove.retain(|key| pinned.iter().all(|pinned| pinned.as_bytes() != key.as_slice()));
    false
}

fn failure(storage: &Storage, key: &[u8], error: &str) -> Failed {
    let key = Uuid::from_slice(key).unwrap_or_default();
    tracing::warn!(file = %key, error, "cannot copy a missing block");
    failed(storage.view.node, key, error)
}
