//! Repairs this member: fetches missing copies and deletes blocks of deleted files. It starts when this member's copy
//! of the naming state has new work. The interval is a fallback.
//!
//! Copies and deletions run side by side. A deleted block must never be confirmed as a copy, so both take the lock of
//! [`Unconfirmed`]: a deletion from its query until the block is gone, and a batch of copies for its query and for its
//! confirmation. A deletion cancels the copy of its block.

mod backlog;
mod copy;
mod removal;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::{AbortHandle, AbortRegistration, Abortable};
use futures::stream;
use quartet_client::storage::Recovered;
use tokio::sync::{Mutex, MutexGuard, Notify};
use uuid::Uuid;

use self::copy::Turns;
use crate::exchange::Transfer;
use crate::names::{self, NamingError, failed, now_ms, unexpected_answer};
use crate::naming::File;
use crate::naming::message::{Copy, Failed, Progress, Work, WorkList, answer, command, query};
use crate::storage::Storage;
use crate::{backup, scrub};

/// Copies fetched at the same time.
const PARALLEL_COPIES: usize = 8;
/// Copies that are fetched or wait for the journal. The small ones among them share a sync.
const OPEN_COPIES: usize = 64;
/// A member keeps up if it has tried all copies that were queued so long ago.
const KEEPS_UP_WITHIN: Duration = Duration::from_secs(10);
/// Size of a request for work, and of the confirmation.
const BATCH_SIZE: u32 = 128;
/// Waits so long for more work, to do it in one batch.
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// How often to ask whether another member has downloaded a block of a restore.
const DOWNLOADED_MS: u64 = 250;
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The copies of the running batch.
#[derive(Debug, Default)]
pub(crate) struct Unconfirmed(BTreeMap<Uuid, AbortHandle>);

impl Unconfirmed {
    /// Must be called before a block is deleted.
    pub(crate) fn cancel(&mut self, key: Uuid) {
        if let Some(copy) = self.0.remove(&key) {
            copy.abort();
        }
    }

    fn add(&mut self, key: Uuid) -> AbortRegistration {
        let (handle, registration) = AbortHandle::new_pair();
        self.0.insert(key, handle);
        registration
    }
}

/// The member that a copy came from, or why it has failed.
type Made = Result<Option<u16>, String>;

#[derive(Debug, Default)]
pub(crate) struct Repair {
    /// Only one pass makes copies at a time.
    pass: Mutex<()>,
    unconfirmed: Mutex<Unconfirmed>,
    copied: AtomicU64,
    /// The copies of the running batch that are durable.
    made: AtomicU64,
    /// When the last pass began that went through the whole queue of the registered incarnation.
    passed_at: std::sync::Mutex<Option<Instant>>,
    /// The copies of the running batch that have begun, with their sources.
    transfers: std::sync::Mutex<BTreeMap<Uuid, Option<u16>>>,
}

impl Repair {
    pub(crate) async fn keep_repairing(&self, storage: &Arc<Storage>) {
        tokio::join!(
            self.keep_copying(storage),
            removal::keep_removing(storage),
            backlog::keep_reporting(storage)
        );
    }

    async fn keep_copying(&self, storage: &Arc<Storage>) {
        loop {
            let again = storage.peers.health.take_returned();
            let next = match self.pass(storage, again).await {
                Ok((_, due_ms)) => {
                    due_ms.map(|due_ms| Duration::from_millis(due_ms.saturating_sub(now_ms())))
                }
                Err(_) => Some(RETRY_AFTER),
            };
            wait_for_work(storage, &storage.view.work, next).await;
        }
    }

    /// Checks that all copies exist, and fetches the missing ones, also those that wait for a retry. The result includes
    /// those of a running pass.
    pub(crate) async fn now(&self, storage: &Arc<Storage>) -> Result<Recovered, NamingError> {
        let before = self.copied.load(Ordering::SeqCst);
        scrub::check_existence(storage).await?;
        removal::pass(storage).await?;
        let (failed, _) = self.pass(storage, true).await?;
        Ok(Recovered { success: self.copied.load(Ordering::SeqCst) - before, failed })
    }

    /// No batch of copies is begun or confirmed until the guard is dropped.
    pub(crate) async fn pause(&self) -> MutexGuard<'_, Unconfirmed> {
        self.unconfirmed.lock().await
    }

    pub(crate) fn transfers(&self) -> Vec<Transfer> {
        self.begun().iter().map(|(key, source)| Transfer { key: *key, source: *source }).collect()
    }

    pub(crate) fn unconfirmed_copies(&self) -> u64 {
        self.made.load(Ordering::SeqCst)
    }

    pub(crate) fn passed_at(&self) -> Option<Instant> {
        *self.passed_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn keeps_up(&self) -> bool {
        self.passed_at().is_some_and(|at| at.elapsed() < KEEPS_UP_WITHIN)
    }

    fn begun(&self) -> std::sync::MutexGuard<'_, BTreeMap<Uuid, Option<u16>>> {
        self.transfers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of failed copies and the time in ms when the next retry is due.
    async fn pass(&self, storage: &Arc<Storage>, all: bool) -> Result<(u64, Option<u64>), NamingError> {
        let _only_one = self.pass.lock().await;
        let Some(by) = own_copy(storage) else { return Ok((0, None)) };
        let began = storage.is_registered().then(Instant::now);
        let (mut failures, mut next_due, mut after) = (0, None, Vec::new());
        loop {
            let mut unconfirmed = self.pause().await;
            let work =
                Work { all, after: after.clone(), removed_after: Uuid::max().into(), ..Work::default() };
            let list = list_work(storage, work).await?;
            if list.next_due_ms > 0 {
                next_due = Some(next_due.unwrap_or(u64::MAX).min(list.next_due_ms));
            }
            after = list.copy.last().map_or(after, |file| file.key.clone());
            let is_last = list.copy.len() < BATCH_SIZE as usize;

            let mut batch = Vec::new();
            for file in list.copy {
                let file = names::file(file)?;
                if backup::is_left_to_another(storage, &file) {
                    next_due = Some(next_due.unwrap_or(u64::MAX).min(now_ms() + DOWNLOADED_MS));
                } else {
                    batch.push((unconfirmed.add(file.key), file));
                }
            }
            drop(unconfirmed);

            if !batch.is_empty() {
                // An earlier pass may have been canceled.
                self.made.store(0, Ordering::SeqCst);
                let made = self.make_copies(storage, batch).await;
                let progress = Progress { by: Some(by.clone()), layout: list.layout, ..Progress::default() };
                failures += self.confirm(storage, made, progress).await?;
            }
            if is_last {
                *self.passed_at.lock().unwrap_or_else(PoisonError::into_inner) = began;
                // Retry what failed.
                return Ok((failures, if failures > 0 { Some(now_ms() + 1000) } else { next_due }));
            }
        }
    }

    async fn make_copies(
        &self,
        storage: &Arc<Storage>,
        batch: Vec<(AbortRegistration, File)>,
    ) -> Vec<(Uuid, Made)> {
        let turns = &Turns::default();
        let copies = batch.into_iter().map(|(registration, file)| async move {
            let made = Abortable::new(self.make_copy(storage, &file, turns), registration).await;
            if matches!(made, Ok(Ok(_))) {
                self.made.fetch_add(1, Ordering::SeqCst);
            } else {
                self.begun().remove(&file.key);
            }
            made.ok().map(|made| (file.key, made))
        });
        stream::iter(copies).buffer_unordered(OPEN_COPIES).filter_map(std::future::ready).collect().await
    }

    /// Reports the copies that were not canceled. Returns how many of them have failed.
    async fn confirm(
        &self,
        storage: &Storage,
        mut made: Vec<(Uuid, Made)>,
        mut progress: Progress,
    ) -> Result<u64, NamingError> {
        let mut unconfirmed = self.pause().await;
        made.retain(|(key, _)| unconfirmed.0.contains_key(key));
        unconfirmed.0.clear();

        for (key, made) in made {
            match made {
                Ok(source) => {
                    let place = u32::try_from(progress.copied.len()).unwrap_or(u32::MAX);
                    progress.sources.extend(source.map(|source| (place, source.into())));
                    progress.copied.push(key.into());
                }
                Err(error) => progress.failed.push(failure(storage, key, &error)),
            }
        }
        progress.at_ms = now_ms();
        let copied = progress.copied.len() as u64;
        let failures = progress.failed.len() as u64;

        self.made.store(0, Ordering::SeqCst);
        let confirmed = storage.names.execute(command::Kind::Progress(progress)).await;
        self.begun().clear();
        confirmed?;

        self.copied.fetch_add(copied, Ordering::SeqCst);
        storage.metrics.repaired(copied);
        Ok(failures)
    }
}

/// None until this member has joined a cluster.
fn own_copy(storage: &Storage) -> Option<Copy> {
    let own = (*storage.identity.borrow())?;
    Some(Copy { node: storage.view.node.into(), incarnation: own.incarnation.into() })
}

/// The next batch of this member, after the keys in `work`.
async fn list_work(storage: &Storage, work: Work) -> Result<WorkList, NamingError> {
    let work = Work { node: storage.view.node.into(), now_ms: now_ms(), limit: BATCH_SIZE, ..work };
    match storage.names.query(query::Kind::Work(work)).await? {
        answer::Kind::Work(list) => Ok(list),
        _ => Err(unexpected_answer()),
    }
}

async fn wait_for_work(storage: &Storage, work: &Notify, at_most: Option<Duration>) {
    let interval = storage.settings.recovery_interval;
    tokio::select! {
        () = tokio::time::sleep(at_most.unwrap_or(interval).min(interval)) => {}
        () = work.notified() => tokio::time::sleep(BATCH_DELAY).await,
    }
}

fn failure(storage: &Storage, key: Uuid, error: &str) -> Failed {
    tracing::warn!(file = %key, error, "cannot copy a missing block");
    failed(storage.view.node, key, error)
}
