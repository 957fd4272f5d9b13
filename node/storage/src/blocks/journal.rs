//! Lets small blocks share one sync.
//!
//! 1. The blocks that are waiting are appended to a segment, `blocks/journal-ID`, which is synced.
//! 2. Their files are written without a sync. Then they are confirmed.
//! 3. About a second later the files are synced, and then the segment is deleted.
//!
//! At the start, the blocks of all segments are written again unless their files are good. That may bring back a block
//! that was deleted in the last second; the sweep deletes it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use uuid::Uuid;

use super::batch::{self, SmallBlock};
use super::{BlockError, BlockStore};

const PREFIX: &str = "journal-";
const SEGMENT_AGE: Duration = Duration::from_secs(1);
/// Writes wait if a segment reaches this size before the previous one is deleted.
const SEGMENT_BYTES_MAX: usize = 16 << 20;
/// Requests that share one sync.
const REQUESTS_MAX: usize = 256;

struct Request {
    blocks: Vec<SmallBlock>,
    answer: oneshot::Sender<Result<(), BlockError>>,
    _place: OwnedSemaphorePermit,
}

/// The thread ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Journal {
    requests: mpsc::Sender<Request>,
    /// Limits the waiting requests, because uploads go on without a slow disk.
    places: Arc<Semaphore>,
}

impl Journal {
    /// Restores the blocks of earlier segments. Blocks.
    pub(crate) fn open(store: BlockStore) -> io::Result<Self> {
        replay(&store)?;
        let (requests, received) = mpsc::channel();
        thread::Builder::new().name("journal".into()).spawn(move || serve(&store, &received))?;
        Ok(Self { requests, places: Arc::new(Semaphore::new(REQUESTS_MAX)) })
    }

    /// The blocks are durable when this returns. Their keys must be random, because existing blocks are kept.
    pub(crate) async fn write(&self, blocks: Vec<SmallBlock>) -> Result<(), BlockError> {
        let (answer, answered) = oneshot::channel();
        let place = Arc::clone(&self.places).acquire_owned().await;
        let place = place.map_err(|error| BlockError::io("write")(io::Error::other(error)))?;
        let _ = self.requests.send(Request { blocks, answer, _place: place });
        answered.await.map_err(|error| BlockError::io("write")(io::Error::other(error)))?
    }
}

fn serve(store: &BlockStore, requests: &mpsc::Receiver<Request>) {
    let (mut open, mut retiring): (Option<Segment>, Option<JoinHandle<()>>) = (None, None);
    loop {
        let mut has_failed = false;
        match requests.recv_timeout(SEGMENT_AGE) {
            Ok(first) => {
                let waiting = std::iter::once(first).chain(requests.try_iter()).take(REQUESTS_MAX);
                let (blocks, answers): (Vec<_>, Vec<_>) =
                    waiting.map(|request| (request.blocks, request.answer)).unzip();
                let written = Segment::write(&mut open, store, &blocks.concat());
                if let Err(error) = &written {
                    store.reporter().write_failed(error);
                    // Nothing may follow an incomplete record.
                    has_failed = true;
                }
                for answer in answers {
                    let _ = answer.send(written.as_ref().copied().map_err(BlockError::duplicate));
                }
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return open.map_or((), |it| it.retire_or_warn(store)),
        }
        let is_idle = retiring.as_ref().is_none_or(JoinHandle::is_finished);
        let is_due = |it: &mut Segment| {
            has_failed || it.bytes >= SEGMENT_BYTES_MAX || (is_idle && it.opened.elapsed() >= SEGMENT_AGE)
        };
        if let Some(segment) = open.take_if(is_due) {
            let _ = retiring.take().map(JoinHandle::join);
            let store = store.clone();
            // Without a thread, the segment stays until the next start.
            retiring = thread::Builder::new().spawn(move || segment.retire_or_warn(&store)).ok();
        }
    }
}

#[derive(Debug)]
pub(super) struct Segment {
    pub(super) path: PathBuf,
    file: File,
    opened: Instant,
    bytes: usize,
    keys: Vec<Uuid>,
}

impl Segment {
    /// Creates a segment if none is open.
    pub(super) fn write(
        open: &mut Option<Self>,
        store: &BlockStore,
        blocks: &[SmallBlock],
    ) -> Result<(), BlockError> {
        let records = batch::encode(blocks.iter());
        // A file takes whole pages.
        store.check_free_space((2 * records.len() + 4096 * blocks.len()) as u64)?;
        let segment = match open {
            Some(segment) => segment,
            None => open.insert(Self::create(store).map_err(BlockError::io("write"))?),
        };
        segment.bytes += records.len();
        segment.file.write_all(&records).map_err(BlockError::io("write"))?;
        segment.file.sync_data().map_err(BlockError::io("sync"))?;
        segment.keys.extend(blocks.iter().map(|block| block.key));
        blocks.iter().try_for_each(|block| store.write_unsynced(block).map_err(BlockError::io("write")))
    }

    fn create(store: &BlockStore) -> io::Result<Self> {
        let path = store.folder().join(format!("{PREFIX}{}", Uuid::new_v4()));
        let file = File::create_new(&path)?;
        File::open(store.folder())?.sync_all()?;
        Ok(Self { path, file, opened: Instant::now(), bytes: 0, keys: Vec::new() })
    }

    fn retire_or_warn(self, store: &BlockStore) {
        if let Err(error) = store.sync(&self.keys).and_then(|()| fs::remove_file(&self.path))
            && error.kind() != io::ErrorKind::NotFound
        {
            store.reporter().failed(&error);
            tracing::warn!(%error, "cannot sync small blocks; keeping their journal until the next start");
        }
    }
}

pub(super) fn replay(store: &BlockStore) -> io::Result<()> {
    for entry in fs::read_dir(store.folder())? {
        let entry = entry?;
        if !entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes()) {
            continue;
        }
        // An earlier run in this process may still be deleting it.
        let Some(records) = unless_missing(fs::read(entry.path()))? else { continue };
        let blocks = batch::decode(&mut records.into());
        for block in blocks.iter().filter(|block| !store.read(block.key).is_ok_and(|it| it.is_good())) {
            store.remove(block.key).map_err(io::Error::other)?;
            store.write_unsynced(block)?;
        }
        store.sync(&blocks.iter().map(|block| block.key).collect::<Vec<_>>())?;
        unless_missing(fs::remove_file(entry.path()))?;
    }
    Ok(())
}

pub(super) fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a power failure can leave of a file that was not synced.
    fn damage(path: &std::path::Path, random: &mut fastrand::Rng) {
        let Ok(whole) = fs::read(path) else { return };
        match random.u8(..4) {
            0 => fs::remove_file(path).unwrap(),
            1 => fs::write(path, &whole[..random.usize(..=whole.len())]).unwrap(),
            2 => fs::write(path, [&vec![0; whole.len() / 2], &whole[whole.len() / 2..]].concat()).unwrap(),
            _ => {}
        }
    }

    /// The power fails after each byte of a segment, and again during the replay.
    #[test]
    fn confirmed_blocks_survive_a_crash_at_every_step() {
        let data = tempfile::tempdir().unwrap();
        let store = BlockStore::open(data.path(), Some(0)).unwrap();
        let (mut random, mut open) = (fastrand::Rng::with_seed(1), None);
        let block = |length: u8| SmallBlock {
            key: Uuid::from_u128(length.into()),
            content: vec![length; length.into()].into(),
        };
        let batches = [vec![block(0)], vec![block(9), block(1)], vec![block(30)]];
        let mut confirmed_at = Vec::new();
        for batch in &batches {
            Segment::write(&mut open, &store, batch).unwrap();
            confirmed_at.push(open.as_ref().unwrap().bytes);
        }
        let path = open.unwrap().path;
        let whole = fs::read(&path).unwrap();
        for length in 0..=whole.len() {
            let confirmed = &batches[..confirmed_at.partition_point(|end| *end <= length)];
            let unconfirmed = batches[confirmed.len()..].concat();
            for block in &unconfirmed {
                store.remove(block.key).unwrap();
            }
            let garbage: Vec<u8> = std::iter::repeat_with(|| random.u8(..2)).take(length % 3 * 20).collect();
            for _ in 0..2 {
                fs::write(&path, [&whole[..length], &garbage].concat()).unwrap();
                confirmed.concat().iter().for_each(|block| damage(&store.path(block.key), &mut random));
                replay(&store).unwrap();
            }
            let read = |block: &SmallBlock| store.read(block.key).ok().map(|it| it.read_chunk(0).unwrap());
            assert!(
                confirmed.concat().iter().all(|it| read(it).is_some_and(|read| read == it.content)),
                "{length}"
            );
            assert!(unconfirmed.iter().all(|it| read(it).is_none_or(|read| read == it.content)), "{length}");
            assert!(!path.exists());
        }
    }
}
