//! The thread of the disk. It answers all queued reads, writes all queued batches, and then syncs once.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, oneshot, watch};

use super::counters::Counters;
use super::persist;
use crate::disk::Disk;
use crate::engine::{Event, Read};
use crate::store::{Batch, Identity, Opened, PART_BYTES, Store, StoreError, Written};

/// How often to check for free space. Refused requests cause no writes, so writes alone would not detect it.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Limits how long snapshots delay the next batch.
const PARTS_MAX: usize = 16;
/// Batches are joined up to about this size.
const JOINED_BYTES: usize = 256 << 10;

/// The last batch on disk. All earlier ones are on disk too.
pub(super) type Synced = Option<(u64, Written)>;

/// Batches to write. The driver limits them: it reads no input while too many are pending.
#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    wake: Condvar,
}

#[derive(Default)]
struct State {
    batches: VecDeque<Batch>,
    /// Size of `batches`. The batches that are being written are not included and may be as large.
    size_bytes: usize,
    reads: Vec<(Read, mpsc::UnboundedSender<Event>)>,
    reset: Option<Reset>,
    stop: Stop,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stop {
    #[default]
    No,
    AfterAll,
    Now,
}

/// Opens the store again. With an `identity`, deletes all data first: it is the new member on this volume.
struct Reset {
    identity: Option<Identity>,
    done: oneshot::Sender<Opened>,
}

enum Work {
    Write(VecDeque<Batch>),
    Reset(Reset),
    /// The wait timed out, or there are only reads.
    Idle,
    Stop,
}

impl Queue {
    pub(super) fn push(&self, batch: Batch) {
        let mut state = self.state();
        state.size_bytes += batch.size_bytes();
        state.batches.push_back(batch);
        // Otherwise the writer would wake up only to wait for the lock.
        drop(state);
        self.wake.notify_one();
    }

    pub(super) fn read(&self, read: Read, done: mpsc::UnboundedSender<Event>) {
        self.state().reads.push((read, done));
        self.wake.notify_one();
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.state().size_bytes
    }

    /// Discards all batches that are not written yet.
    pub(super) fn reset(&self, identity: Option<Identity>) -> oneshot::Receiver<Opened> {
        let (done, wait) = oneshot::channel();
        let mut state = self.state();
        state.batches.clear();
        state.reads.clear();
        state.size_bytes = 0;
        state.reset = Some(Reset { identity, done });
        self.wake.notify_one();
        wait
    }

    pub(super) fn stop_after_all(&self) {
        self.stop(Stop::AfterAll);
    }

    pub(super) fn stop_now(&self) {
        self.stop(Stop::Now);
    }

    fn stop(&self, stop: Stop) {
        let mut state = self.state();
        if state.stop == Stop::No {
            state.stop = stop;
        }
        self.wake.notify_one();
    }

    /// Waits for work, at most for `at_most`.
    fn wait(&self, at_most: Duration) -> Work {
        let start = Instant::now();
        let mut state = self.state();
        loop {
            if state.stop == Stop::Now {
                return Work::Stop;
            }
            if let Some(reset) = state.reset.take() {
                return Work::Reset(reset);
            }
            if !state.batches.is_empty() {
                state.size_bytes = 0;
                return Work::Write(std::mem::take(&mut state.batches));
            }
            if state.stop == Stop::AfterAll {
                return Work::Stop;
            }
            state = match at_most.saturating_sub(start.elapsed()) {
                left if left.is_zero() || !state.reads.is_empty() => return Work::Idle,
                left => self.wake.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0,
            };
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn spawn<D: Disk>(
    mut store: Store<D>,
    lock: File,
    queue: Arc<Queue>,
    synced: watch::Sender<Synced>,
    counters: Arc<Counters>,
) -> io::Result<JoinHandle<()>> {
    std::thread::Builder::new().name("disk".to_owned()).spawn(move || {
        // The directory stays locked until this thread ends.
        let _lock = lock;
        let mut snapshot_pending = false;
        loop {
            // Continue an unfinished snapshot immediately if there is no other work.
            let work = queue.wait(if snapshot_pending { Duration::ZERO } else { SPACE_CHECK_INTERVAL });
            let reads = std::mem::take(&mut queue.state().reads);
            for (read, done) in reads {
                // The next start finds the damage, and reports it.
                let bytes = or_end(store.read(&read.extents));
                // The driver may have stopped.
                let _ = done.send(Event::Read { read, bytes });
            }
            let mut written_bytes = 0;
            match work {
                Work::Stop => return,
                Work::Write(batches) => {
                    written_bytes = batches.iter().map(Batch::size_bytes).sum();
                    synced.send_replace(or_end(write(&mut store, batches, &counters)));
                }
                Work::Idle => or_end(publish(&mut store, &synced)),
                Work::Reset(reset) => {
                    let opened;
                    (store, opened) = or_end(reopen(store, reset.identity.as_ref()));
                    // The new engine numbers its batches from 1.
                    synced.send_replace(None);
                    // The driver may have stopped.
                    let _ = reset.done.send(opened);
                }
            }
            snapshot_pending = or_end(write_snapshots(&mut store, written_bytes, &synced));
        }
    })
}

/// Writes twice as much of the snapshots as was just written to the log, which grows on disk and in memory until they
/// are complete. Returns true if there is more to write.
fn write_snapshots<D: Disk>(
    store: &mut Store<D>,
    log_bytes: usize,
    synced: &watch::Sender<Synced>,
) -> Result<bool, StoreError> {
    let mut more = store.has_pending_snapshots();
    for _ in 0..(1 + 2 * log_bytes / PART_BYTES).min(PARTS_MAX) {
        if !more {
            break;
        }
        more = store.write_on()?;
        publish(store, synced)?;
    }
    Ok(more)
}

/// Tells the driver what has changed without a batch. Does not touch a store without batches, which may be damaged.
fn publish<D: Disk>(store: &mut Store<D>, synced: &watch::Sender<Synced>) -> Result<(), StoreError> {
    if synced.borrow().is_some() {
        let now = store.written()?;
        synced.send_if_modified(|done| {
            done.as_mut().is_some_and(|(_, written)| std::mem::replace(written, now) != *written)
        });
    }
    Ok(())
}

fn or_end<T>(result: Result<T, StoreError>) -> T {
    result.unwrap_or_else(|error| end_process(&error))
}

fn write<D: Disk>(
    store: &mut Store<D>,
    mut batches: VecDeque<Batch>,
    counters: &Counters,
) -> Result<Synced, StoreError> {
    let (mut done, count) = (None, batches.len());
    while let Some(batch) = join_first(&mut batches) {
        done = Some((batch.number, store.write(&batch)?));
    }
    let start = Instant::now();
    store.sync()?;
    counters.synced(count, start.elapsed());
    Ok(done)
}

/// Takes the first batches as one, because each write costs several system calls. An identity stays in its place.
fn join_first(batches: &mut VecDeque<Batch>) -> Option<Batch> {
    let mut joined = batches.pop_front()?;
    let mut bytes = joined.size_bytes();
    while let Some(next) = batches.pop_front_if(|next| next.identity.is_none() && bytes < JOINED_BYTES) {
        bytes += next.size_bytes();
        let Batch { number, identity: _, records } = next;
        joined.number = number;
        joined.records.extend(records);
    }
    Some(joined)
}

fn reopen<D: Disk>(store: Store<D>, identity: Option<&Identity>) -> Result<(Store<D>, Opened), StoreError> {
    let settings = store.settings().clone();
    let disk = store.into_disk();
    let Some(identity) = identity else { return Store::open(disk, settings) };
    Store::wipe(&disk)?;
    let (mut store, opened) = Store::open(disk, settings)?;
    persist(&mut store, identity)?;
    Ok((store, opened))
}

/// After a failed write or sync, the content of the disk is unknown. The state in memory must not be used, and a retry
/// may succeed although the data was never written.
fn end_process(error: &StoreError) -> ! {
    let cause = std::error::Error::source(error).map_or_default(|source| format!(": {source}"));
    tracing::error!("the disk failed, aborting the process: {error}{cause}");
    eprintln!("the disk failed, aborting the process: {error}{cause}");
    std::process::abort()
}

#[cfg(test)]
mod tests {
    use quartet_raft::{HardState, MemberId, Term};

    use super::*;
    use crate::GroupId;
    use crate::disk::MemoryDisk;
    use crate::store::{Record, StoreSettings};

    const SEGMENT: u64 = StoreSettings::SEGMENT_BYTES_MIN;

    fn batch(number: u64) -> Batch {
        let state = HardState { term: Term(number), vote: None };
        let id = MemberId { ordinal: 0, incarnation: 1 };
        Batch {
            number,
            identity: Some(Identity { id, cluster: None, groups: 1, boots: 1, recovery: None }),
            records: vec![Record::HardState { group: GroupId(0), state }],
        }
    }

    /// A writer on a disk of 100 segments.
    fn writer(reserve_bytes: u64) -> (MemoryDisk, Arc<Queue>, watch::Receiver<Synced>, JoinHandle<()>) {
        let disk = MemoryDisk::new(100 * SEGMENT);
        let settings = StoreSettings { segment_bytes: SEGMENT, segments_kept: 2, reserve_bytes };
        let (store, _) = Store::open(disk.clone(), settings).unwrap();
        let (queue, lock) = (Arc::new(Queue::default()), tempfile::tempfile().unwrap());
        let (synced, from_writer) = watch::channel(None);
        let thread = spawn(store, lock, Arc::clone(&queue), synced, Arc::default()).unwrap();
        (disk, queue, from_writer, thread)
    }

    #[tokio::test]
    async fn freed_space_is_detected_without_writes() {
        let (disk, queue, mut from_writer, thread) = writer(50 * SEGMENT);
        let short = |done: &Synced| done.as_ref().map(|(number, written)| (*number, written.short_of_space));
        queue.push(batch(1));
        from_writer.wait_for(|done| short(done) == Some((1, false))).await.unwrap();
        disk.set_capacity(10 * SEGMENT);
        queue.push(batch(2));
        from_writer.wait_for(|done| short(done) == Some((2, true))).await.unwrap();
        disk.set_capacity(100 * SEGMENT);
        let detected = from_writer.wait_for(|done| short(done) == Some((2, false)));
        tokio::time::timeout(Duration::from_secs(30), detected).await.unwrap().unwrap();
        queue.stop_after_all();
        thread.join().unwrap();
    }

    /// The new engine numbers its batches from 1 again and must not see results of the old one.
    #[tokio::test]
    async fn a_reset_clears_the_last_synced_batch() {
        let (_, queue, mut from_writer, thread) = writer(0);
        queue.push(batch(7));
        from_writer.wait_for(|done| done.as_ref().is_some_and(|(number, _)| *number == 7)).await.unwrap();
        queue.reset(batch(1).identity).await.unwrap();
        queue.stop_after_all();
        thread.join().unwrap();
        assert!(from_writer.borrow().is_none());
    }
}
