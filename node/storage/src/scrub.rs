//! Finds missing and damaged copies on this member, without a client reading them.
//!
//! The scrub goes through the keys at a steady speed. Keys are random, so the reads are spread evenly, and each copy has
//! the same place in every round. The file `blocks/scrub` keeps the position over a restart.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::blocks::{Block, BlockError, blocking};
use crate::names::{self, NamingError, now_ms, unexpected_answer};
use crate::naming::File;
use crate::naming::message::{Held, query};
use crate::storage::Storage;

/// A round is shorter than the interval, so that a late step still keeps it.
const ROUND_PERCENT: u64 = 90;
const STEPS_PER_ROUND: u32 = 100;
const STEP_MAX: Duration = Duration::from_secs(10);
/// A step begins no further copies after this time.
const STEP_BUSY_MAX: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Blocks that are opened or reported at the same time.
const PARALLEL: usize = 8;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Position {
    round_began_ms: u64,
    /// All copies up to this key are read.
    after: Option<Uuid>,
}

pub(crate) async fn keep_scrubbing(storage: &Arc<Storage>) {
    storage.view.upgraded().await;
    while !storage.is_registered() || check_existence(storage).await.is_err() {
        tokio::time::sleep(RETRY_AFTER).await;
    }
    let (interval, path) = (storage.settings.scrub_interval, storage.store.folder().join("scrub"));
    let round_ms = (u64::try_from(interval.as_millis()).unwrap_or(u64::MAX) / 100 * ROUND_PERCENT).max(1);
    let saved = tokio::fs::read(&path).await.ok().and_then(|saved| serde_json::from_slice(&saved).ok());
    let mut position = saved.unwrap_or(Position { round_began_ms: now_ms(), after: None });
    loop {
        let began = Instant::now();
        let is_behind = step(storage, &mut position, round_ms).await.unwrap_or(false);
        // If this is lost, a new round begins.
        let _ = tokio::fs::write(&path, serde_json::to_vec(&position).unwrap_or_default()).await;
        // A scrub that is behind takes half of the time, and leaves the rest to clients.
        let pause = if is_behind { began.elapsed() } else { (interval / STEPS_PER_ROUND).min(STEP_MAX) };
        tokio::time::sleep(pause).await;
    }
}

/// Reads copies that are due. Returns true if more are due.
async fn step(storage: &Storage, position: &mut Position, round_ms: u64) -> Result<bool, NamingError> {
    let now = now_ms();
    position.round_began_ms = position.round_began_ms.min(now);
    let elapsed_ms = now - position.round_began_ms;
    let key_at = |ms: u64| Uuid::from_u128((u128::MAX / u128::from(round_ms)).saturating_mul(ms.into()));
    let until = if elapsed_ms < round_ms { key_at(elapsed_ms) } else { Uuid::max() };
    let done_ms = position.after.map_or(0, |after| after.as_u128() / key_at(1).as_u128());
    let lag_ms = elapsed_ms.saturating_sub(done_ms.try_into().unwrap_or(u64::MAX));
    storage.metrics.scrub_lags(Duration::from_millis(lag_ms));
    let (files, last) = held(storage, position.after, until).await?;
    let (count, mut read, began) = (files.len(), 0, Instant::now());
    let in_time = files.into_iter().take_while(|_| began.elapsed() < STEP_BUSY_MAX);
    let mut checks = stream::iter(in_time).map(|file| scrub(storage, file)).buffered(PARALLEL);
    while let Some(key) = checks.try_next().await? {
        (position.after, read) = (Some(key), read + 1);
    }
    if read < count {
        return Ok(true);
    }
    position.after = position.after.max(Some(last.unwrap_or(until)));
    if position.after == Some(Uuid::max()) {
        // Time that was lost is made up, but not more than a round.
        let round_began_ms = (position.round_began_ms + round_ms).max(now.saturating_sub(round_ms));
        *position = Position { round_began_ms, after: None };
    }
    Ok(last.is_some())
}

/// Reads a copy from the disk, not from the kernel's cache, and leaves nothing in that. Returns its key.
async fn scrub(storage: &Storage, file: File) -> Result<Uuid, NamingError> {
    let evict = || {
        let (store, key) = (storage.store.clone(), file.key);
        tokio::task::spawn_blocking(move || store.evict(key))
    };
    let _ = evict().await;
    check(storage, &file, read_whole(storage, &file).await).await?;
    let _ = evict().await;
    storage.metrics.scrubbed(file.size_bytes);
    Ok(file.key)
}

/// Reports each copy of this member whose file is missing, has the wrong length, or belongs to other content.
pub(crate) async fn check_existence(storage: &Storage) -> Result<(), NamingError> {
    // An older leader does not know the query.
    if !storage.view.layout().is_upgraded() {
        return Ok(());
    }
    let mut after = None;
    loop {
        let (files, last) = held(storage, after, Uuid::max()).await?;
        let checks = stream::iter(files)
            .map(|file| async move { check(storage, &file, open(storage, &file).await.map(drop)).await });
        checks.buffer_unordered(PARALLEL).try_collect::<()>().await?;
        after = last;
        if after.is_none() {
            return Ok(());
        }
    }
}

/// Checks every chunk of this member's copy.
pub(crate) async fn read_whole(storage: &Storage, file: &File) -> Result<(), BlockError> {
    let block = Arc::new(open(storage, file).await?);
    for number in block.chunks() {
        if !block.digests().matches(number, &block.chunk(number).await?) {
            return Err(BlockError::Damaged("checksum mismatch"));
        }
    }
    Ok(())
}

pub(crate) async fn report_damage(
    storage: &Storage,
    node: u16,
    key: Uuid,
    why: &str,
) -> Result<(), NamingError> {
    // The listed copies are those of the previous volume. The registration queues them, as part of the refill.
    if node == storage.view.node && !storage.is_registered() {
        return Ok(());
    }

    if storage.names.damaged(node, key, why).await? {
        tracing::warn!(file = %key, node = node + 1, error = why, "a copy is missing or damaged");
        storage.metrics.damaged();
    }
    Ok(())
}

async fn open(storage: &Storage, file: &File) -> Result<Block, BlockError> {
    let (store, key) = (storage.store.clone(), file.key);
    let block = blocking(move || store.read(key)).await?;
    if block.size_bytes() == file.size_bytes && block.digests().digest() == file.digest {
        Ok(block)
    } else {
        Err(BlockError::Damaged("checksum mismatch with the file's record"))
    }
}

async fn check(storage: &Storage, file: &File, read: Result<(), BlockError>) -> Result<(), NamingError> {
    match read {
        Err(error) if error.is_damage() => {
            report_damage(storage, storage.view.node, file.key, &error.to_string()).await?;
        }
        Err(error) => tracing::warn!(file = %file.key, %error, "cannot check a copy"),
        Ok(()) => {}
    }
    Ok(())
}

/// The next copies of this member up to `until`, and the key to continue after if there are more.
async fn held(
    storage: &Storage,
    after: Option<Uuid>,
    until: Uuid,
) -> Result<(Vec<File>, Option<Uuid>), NamingError> {
    let after = after.map_or_default(Vec::from);
    let query = query::Kind::Held(Held { node: storage.view.node.into(), after, until: until.into() });
    let found = storage.names.records(query).await?.ok_or_else(unexpected_answer)?;
    let last = Uuid::from_slice(&found.last).ok().filter(|_| found.more);
    Ok((found.files.into_iter().map(names::file).collect::<Result<_, _>>()?, last))
}
