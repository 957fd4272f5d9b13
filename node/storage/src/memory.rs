//! Divides the memory of a member: half for the records of files, the rest for transfers and the process.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quartet_member::Limits;
use quartet_serve::Refusal;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::blocks::CHUNK_BYTES;
use crate::naming::Counts;

/// The memory of the records at its peak, in percent of their tables: with the log and the waste of the allocator.
const TABLES_PERCENT: u64 = 150;
/// A snapshot must stay below 4 GiB.
const RECORDS_BYTES_MAX: u64 = 4 << 30;
/// A block of a deleted file that a member has not removed yet.
const DELETED_BYTES: u64 = 64;
/// What the process needs with even a few transfers. A small member leaves the records less than half.
const PROCESS_BYTES: u64 = 96 << 20;
/// More memory than this allows no more transfers, and less no fewer.
const SCALED_BYTES: (u64, u64) = (32 << 20, 2 << 30);
const CHUNK: u64 = CHUNK_BYTES as u64;
/// Measured peak of a large upload at full speed, with the copies that the member receives for the uploads of others.
const UPLOAD_BYTES: u64 = 7 << 20;
/// The buffers of a connection to another member.
const RELAY_BYTES: u64 = 3 * CHUNK;
/// The record, range and pin of each block of a download.
const BLOCK_BYTES: u64 = 256;
const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Memory {
    records_bytes: u64,
    /// A slow client keeps its memory for long. Each kind of transfer has its own share, so that it delays no other kind.
    small_downloads: Share,
    large_downloads: Share,
    small_uploads: Share,
    large_uploads: Share,
    /// The memory for the connections over which downloads read the copies of other members.
    relays: Share,
}

impl Memory {
    pub(crate) fn new(total_bytes: u64, limits: &Limits) -> Self {
        let scaled = total_bytes.clamp(SCALED_BYTES.0, SCALED_BYTES.1);
        let share = |name, bytes| Share::new(name, bytes, limits.clone());
        Self {
            records_bytes: total_bytes
                .saturating_sub(PROCESS_BYTES)
                .clamp(total_bytes / 8, total_bytes / 2)
                .min(RECORDS_BYTES_MAX),
            small_downloads: share("small downloads", scaled / 32),
            large_downloads: share("large downloads", scaled / 8),
            small_uploads: share("small uploads", scaled / 16),
            large_uploads: share("large uploads", scaled / 16 * 3),
            relays: share("reads from other members", (scaled / 32).max(4 * RELAY_BYTES)),
        }
    }

    /// Fails if the records leave no room for another file. The replicated state cannot decide this, because members may
    /// have different settings. So uploads that are in progress can exceed the limit.
    pub(crate) fn admit_file(&self, counts: &Counts) -> Result<(), Refusal> {
        if records_bytes(counts) < self.records_bytes {
            return Ok(());
        }
        let message = format!(
            "the cluster has {} files and objects, and its members have no memory for more; delete files, or increase the memory \
             (spec.resources, or --memory-limit)",
            counts.files.load(Ordering::Relaxed) + counts.objects.load(Ordering::Relaxed)
        );
        Err(Refusal::full("too_many_files", message))
    }

    pub(crate) fn records_bytes_max(&self) -> u64 {
        self.records_bytes
    }

    /// Reserves memory until the permit is dropped.
    pub(crate) async fn download(
        &self,
        size_bytes: u64,
        blocks: usize,
    ) -> Result<OwnedSemaphorePermit, Refusal> {
        let share = if size_bytes <= CHUNK { &self.small_downloads } else { &self.large_downloads };
        share.take(CHUNK * (1 + blocks as u64 * BLOCK_BYTES / CHUNK)).await
    }

    /// Reserves a connection to another member. Also returns whether it may be kept while the client reads: half of them
    /// serve one chunk at a time, so that slow clients cannot use up all.
    pub(crate) async fn relay(&self) -> Result<(OwnedSemaphorePermit, bool), Refusal> {
        let permit = self.relays.take(RELAY_BYTES).await?;
        Ok((permit, self.relays.free_bytes.available_permits() as u64 >= self.relays.bytes / 2))
    }

    /// Reserves memory until the permit is dropped. `size_bytes`: None if unknown.
    pub(crate) async fn upload(
        &self,
        size_bytes: Option<u64>,
        counts: &Counts,
    ) -> Result<OwnedSemaphorePermit, Refusal> {
        if let Some(size) = size_bytes.filter(|size| *size <= CHUNK) {
            return self.small_uploads.take(size.max(CHUNK / 4)).await;
        }
        // Large uploads also use what the records do not need yet, so each takes less of their own share.
        let lent = self.records_bytes.saturating_sub(records_bytes(counts)).min(SCALED_BYTES.1 / 2);
        let own = self.large_uploads.bytes;
        self.large_uploads.take((UPLOAD_BYTES * own / (own + lent)).min(own)).await
    }
}

/// The memory that the records of all files need at their peak.
pub(crate) fn records_bytes(counts: &Counts) -> u64 {
    let [tables, names, deleted] =
        [&counts.table_bytes, &counts.name_bytes, &counts.deleted].map(|it| it.load(Ordering::Relaxed));
    (tables + names) * TABLES_PERCENT / 100 + deleted * DELETED_BYTES
}

struct Share {
    name: &'static str,
    bytes: u64,
    free_bytes: Arc<Semaphore>,
    /// How many transfers have got memory.
    admitted: AtomicU64,
    limits: Limits,
}

impl Share {
    fn new(name: &'static str, bytes: u64, limits: Limits) -> Self {
        let free_bytes = Arc::new(Semaphore::new(usize::try_from(bytes).unwrap_or(0)));
        Self { name, bytes, free_bytes, admitted: AtomicU64::new(0), limits }
    }

    async fn take(&self, bytes: u64) -> Result<OwnedSemaphorePermit, Refusal> {
        let admitted_before = self.admitted.load(Ordering::Relaxed);
        let permit =
            Arc::clone(&self.free_bytes).acquire_many_owned(u32::try_from(bytes).unwrap_or(u32::MAX));
        if let Ok(Ok(permit)) = tokio::time::timeout(TIMEOUT, permit).await {
            self.admitted.fetch_add(1, Ordering::Relaxed);
            return Ok(permit);
        }

        // While transfers take turns, the member is only busy.
        if self.admitted.load(Ordering::Relaxed) == admitted_before {
            self.limits.reached(
                self.name,
                &format!("its memory for {} is used up, and it refuses further ones", self.name),
                "End the transfers of slow clients, or increase the memory in spec.resources.",
            );
        }
        Err(Refusal::full("busy", format!("too many {} at the same time; try again later", self.name)))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// The figures of the sizing table.
    #[tokio::test]
    async fn each_kind_of_transfer_gets_its_share_while_the_others_are_used_up() {
        let (memory, counts) = (Memory::new(512 << 20, &Limits::default()), Counts::default());
        let all = |take: &dyn Fn() -> Option<Result<OwnedSemaphorePermit, Refusal>>| {
            std::iter::from_fn(take).map(Result::unwrap).collect::<Vec<_>>()
        };
        let held = [
            all(&|| tokio::task::unconstrained(memory.download(1 << 30, 1)).now_or_never()),
            all(&|| tokio::task::unconstrained(memory.upload(None, &counts)).now_or_never()),
            all(&|| tokio::task::unconstrained(memory.upload(Some(CHUNK), &counts)).now_or_never()),
            all(&|| tokio::task::unconstrained(memory.download(1, 1)).now_or_never()),
        ];
        assert_eq!(held.each_ref().map(Vec::len), [256, 50, 128, 64]);
        drop(held);
        counts.table_bytes.store(1 << 30, Ordering::Relaxed);
        assert_eq!(
            all(&|| tokio::task::unconstrained(memory.upload(None, &counts)).now_or_never()).len(),
            13
        );
    }
}
