//! Passes the output of `mariadb-backup` on to the upload.
//!
//! The bucket sets the pace. In two cases the output cannot wait for it, and goes into a reserve in memory and then onto
//! the volume:
//!
//! - **The bucket stalls.** The output includes the redo log, which the server soon overwrites. [`ReadAhead`] decides how
//!   much is read then.
//! - **`mariadb-backup` blocks commits** on this member at its end, which is then not Synced. It copies the definitions of
//!   all tables then, and the whole of each table that was created or rebuilt since its start. If memory and volume stay
//!   full, the backup is given up. While another member joins, only the size of the reserve is read: this member may be
//!   its donor, and the transfer would wait for the whole backup.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::time::Duration;

use quartet_client::galera::is_volume_full;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::MissedTickBehavior;

use super::spool::Spool;

pub(super) const CHUNK_BYTES: usize = 256 << 10;
const RESERVE_BYTES: usize = if cfg!(test) { 1 << 20 } else { 32 << 20 };
/// How long a member that is not Synced waits for the bucket, in total.
const WAIT_MAX: Duration = Duration::from_secs(5);
const TICK: Duration = Duration::from_millis(100);
/// A bucket that takes nothing for this time stalls.
const STALLED_AFTER: Duration = Duration::from_secs(2);
/// During a stall, the output is read at the first of these rates for which the room lasts [`STALL_TICKS`], or else at the
/// last one. Up to half of it is redo log. At the speed of the disk, tables would use up the room in seconds.
const BYTES_PER_TICK: [u64; 4] = [12_800_000, 6_400_000, 3_200_000, 1_600_000];
const STALL_TICKS: u64 = 600;

/// Who waits for `mariadb-backup`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    None,
    WritesWait,
    JoinerWaits,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum PumpError {
    #[error("cannot pass on the output of mariadb-backup")]
    Copy(#[from] io::Error),
    #[error("the backup was stopped, because it would hold up the state transfer to a joining member")]
    JoinerWaits,
    #[error(
        "the backup was stopped, because the volume has no room for what mariadb-backup copies while it blocks writes, \
         such as tables that were created or rebuilt during the backup. Increase storage.size, or take backups at \
         another time"
    )]
    NoRoom,
}

/// Copies `from` to `to`. `folder` is on the volume, and `room` returns the volume's free and total bytes. `urgency_now`
/// is called ten times a second until `from` has ended.
pub(super) async fn pump(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    folder: &Path,
    room: impl Fn() -> io::Result<(u64, u64)>,
    mut urgency_now: impl FnMut() -> Urgency,
) -> Result<(), PumpError> {
    // The spool stops growing, and is given up, before binary logs are removed for lack of room.
    let may_grow = || room().map(|room| has_spare(room, 0));
    let may_stay = || room().map(|(free, total)| !is_volume_full(free / 2, total));

    let mut backlog = Backlog::default();
    let mut ahead = ReadAhead::default();
    let mut bytes_before_urgency = 0;
    let mut chunk = vec![0; CHUNK_BYTES];
    let (mut urgency, mut waited, mut has_ended) = (Urgency::None, Duration::ZERO, false);
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    while !(has_ended && backlog.memory.is_empty()) {
        let may_read = match urgency {
            Urgency::None => backlog.fits_into(2 * CHUNK_BYTES) || ahead.allows_chunk(backlog.bytes()),
            Urgency::JoinerWaits => {
                let bytes_max = bytes_before_urgency + (RESERVE_BYTES - CHUNK_BYTES) as u64;
                backlog.fits_into(RESERVE_BYTES) || (backlog.bytes() <= bytes_max && may_grow()?)
            }
            Urgency::WritesWait => backlog.fits_into(RESERVE_BYTES) || may_grow()?,
        };

        tokio::select! {
            read = from.read(&mut chunk), if may_read && !has_ended => match read? {
                0 => (has_ended, urgency) = (true, Urgency::None),
                bytes => {
                    ahead.record_read(bytes);
                    backlog.push(&chunk[..bytes], folder).await?;
                }
            },
            written = to.write(backlog.memory.as_slices().0), if !backlog.memory.is_empty() => {
                let bytes = written?;
                ahead.record_sent(bytes);
                backlog.advance(bytes).await?;
            }
            _ = ticks.tick() => {
                if !may_read && urgency != Urgency::None {
                    waited += TICK;
                }
                if waited >= WAIT_MAX && urgency == Urgency::JoinerWaits {
                    return Err(PumpError::JoinerWaits);
                }
                if waited >= WAIT_MAX || (backlog.spool.is_some() && !may_stay()?) {
                    return Err(PumpError::NoRoom);
                }
                if !has_ended {
                    urgency = urgency_now();
                }
                if urgency == Urgency::None {
                    bytes_before_urgency = backlog.bytes();
                }
                let (free, total) = room()?;
                ahead.tick((free + backlog.spooled_bytes(), total), !backlog.memory.is_empty());
            }
        }
    }
    Ok(to.shutdown().await?)
}

/// Whether a spool may take these bytes of the volume.
fn has_spare((free, total): (u64, u64), bytes: u64) -> bool {
    !is_volume_full(free.saturating_sub(bytes) / 5 * 2, total)
}

/// Keeps the output flowing during a stall, and while the backlog of a stall is sent.
#[derive(Default)]
struct ReadAhead {
    allowed_bytes: u64,
    /// How long the bucket has taken nothing of the backlog.
    waited: Duration,
    /// The free bytes that the volume would have without the spool, and its total bytes.
    room: (u64, u64),
}

impl ReadAhead {
    fn allows_chunk(&self, backlog_bytes: u64) -> bool {
        self.allowed_bytes >= CHUNK_BYTES as u64 && self.has_room_for(backlog_bytes + CHUNK_BYTES as u64)
    }

    fn record_read(&mut self, bytes: usize) {
        self.allowed_bytes = self.allowed_bytes.saturating_sub(bytes as u64);
    }

    /// The backlog shrinks slowly, because the bucket may be only just fast enough for the redo log.
    fn record_sent(&mut self, bytes: usize) {
        self.waited = Duration::ZERO;
        self.allow(bytes as u64 * 7 / 8);
    }

    fn tick(&mut self, room: (u64, u64), has_backlog: bool) {
        self.room = room;
        if has_backlog {
            self.waited += TICK;
        } else {
            self.allowed_bytes = 0;
        }

        if self.waited >= STALLED_AFTER {
            let [.., slowest] = BYTES_PER_TICK;
            let lasting = BYTES_PER_TICK.into_iter().find(|bytes| self.has_room_for(bytes * STALL_TICKS));
            self.allow(lasting.unwrap_or(slowest));
        }
    }

    /// What the program was too slow to use is not saved up for long.
    fn allow(&mut self, bytes: u64) {
        self.allowed_bytes = (self.allowed_bytes + bytes).min(2 * BYTES_PER_TICK[0]);
    }

    /// As much again stays free for what is copied while commits are blocked.
    fn has_room_for(&self, backlog_bytes: u64) -> bool {
        backlog_bytes <= BYTES_PER_TICK[0] * STALL_TICKS && has_spare(self.room, 2 * backlog_bytes)
    }
}

/// The output that is not uploaded yet.
#[derive(Default)]
struct Backlog {
    /// The oldest bytes. It is empty only if there is no spool.
    memory: VecDeque<u8>,
    spool: Option<Spool>,
}

impl Backlog {
    fn bytes(&self) -> u64 {
        self.memory.len() as u64 + self.spooled_bytes()
    }

    fn spooled_bytes(&self) -> u64 {
        self.spool.as_ref().map_or(0, Spool::bytes)
    }

    /// Whether one more chunk can stay in this much memory.
    fn fits_into(&self, bytes_max: usize) -> bool {
        self.spool.is_none() && self.memory.len() + CHUNK_BYTES <= bytes_max
    }

    async fn push(&mut self, bytes: &[u8], folder: &Path) -> io::Result<()> {
        if self.fits_into(RESERVE_BYTES) {
            self.memory.extend(bytes);
            return Ok(());
        }

        let spool = self.spool.take().map_or_else(|| Spool::create(folder), Ok)?;
        self.spool.insert(spool).push(bytes.to_vec()).await
    }

    /// Removes the oldest bytes.
    async fn advance(&mut self, bytes: usize) -> io::Result<()> {
        self.memory.drain(..bytes);

        if let Some(spool) = &mut self.spool
            && self.memory.len() + CHUNK_BYTES <= RESERVE_BYTES
        {
            self.memory.extend(spool.pop(CHUNK_BYTES).await?);
        }
        self.spool.take_if(|spool| spool.bytes() == 0);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::io::{duplex, repeat};
    use tokio::time::{sleep, timeout};

    use super::*;

    const LONG: Duration = Duration::from_mins(1);
    const VOLUME_BYTES: u64 = 1 << 30;

    #[tokio::test(start_paused = true)]
    async fn a_stalled_bucket_stops_the_backup_only_if_somebody_waits_and_the_error_says_why() {
        let folder = tempfile::tempdir().unwrap();
        for (urgency, free, bytes_max, expected) in [
            (Urgency::None, VOLUME_BYTES / 10, 2 * CHUNK_BYTES, "None"),
            (Urgency::JoinerWaits, VOLUME_BYTES, RESERVE_BYTES, "Some(Err(JoinerWaits))"),
            (Urgency::WritesWait, VOLUME_BYTES / 10, RESERVE_BYTES, "Some(Err(NoRoom))"),
        ] {
            let (mut from, (to, _stalled)) = (repeat(7).take(u64::MAX), duplex(1));
            let pumping = pump(&mut from, to, folder.path(), || Ok((free, VOLUME_BYTES)), || urgency);
            assert_eq!(format!("{:?}", timeout(LONG, pumping).await.ok()), expected);
            assert!(u64::MAX - from.limit() <= bytes_max as u64 + 1);
        }
    }

    #[test]
    fn output_flows_through_a_stall_of_a_minute_and_after_it_within_half_of_the_room() {
        const SENT_PER_TICK: usize = 8 << 20;

        for free in [5, 7, 11, 30, 900].map(|gib: u64| gib << 30) {
            let room = (free, 1 << 40);
            let mut ahead = ReadAhead::default();
            let mut backlog = 0;
            // Returns the bytes that were read, and the backlog.
            let mut tick = |sent: usize| {
                ahead.tick(room, true);
                if sent > 0 {
                    ahead.record_sent(sent);
                }
                backlog = u64::saturating_sub(backlog, sent as u64);
                let before = backlog;
                while ahead.allows_chunk(backlog) {
                    ahead.record_read(CHUNK_BYTES);
                    backlog += CHUNK_BYTES as u64;
                }
                assert!(has_spare(room, 2 * backlog) && backlog < 8 << 30);
                (backlog - before, backlog)
            };

            let stall: Vec<u64> = (0..10 * STALL_TICKS).map(|_| tick(0).0).collect();
            assert!(stall[..10].iter().all(|read| *read == 0), "a short wait is no stall");
            assert!(stall[20..600].iter().all(|read| *read > 1_500_000), "{free}");

            let after: Vec<_> = (0..10_000).map(|_| tick(SENT_PER_TICK)).collect();
            assert!(after.iter().all(|(read, _)| *read >= 7 << 20));
            assert!(after.last().unwrap().1 < SENT_PER_TICK as u64, "the backlog stays");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_backlog_of_a_stall_does_not_count_against_a_joiner() {
        let (folder, urgency) = (tempfile::tempdir().unwrap(), Cell::new(Urgency::None));
        let ((mut program, from), (to, _stalled)) = (duplex(65_537), duplex(1));
        let sending = async {
            program.write_all(&vec![7; 4 * RESERVE_BYTES]).await.unwrap();
            sleep(WAIT_MAX).await;
            urgency.set(Urgency::JoinerWaits);
            sleep(2 * WAIT_MAX).await;
            program.write_all(&vec![7; RESERVE_BYTES / 2]).await.expect("the backup was stopped");
            program.write_all(&vec![7; RESERVE_BYTES]).await.unwrap_err();
        };

        let pumping = pump(from, to, folder.path(), || Ok((VOLUME_BYTES, VOLUME_BYTES)), || urgency.get());
        assert!(matches!(tokio::join!(pumping, sending), (Err(PumpError::JoinerWaits), ())));
    }

    #[tokio::test(start_paused = true)]
    async fn output_that_blocks_writes_stays_on_the_volume_until_rows_need_the_room() {
        let (folder, free) = (tempfile::tempdir().unwrap(), Cell::new(VOLUME_BYTES));
        let ((mut program, from), (to, _stalled)) = (duplex(65_537), duplex(1));
        let sending = async {
            program.write_all(&vec![7; 4 * RESERVE_BYTES]).await.unwrap();
            sleep(LONG).await;
            program.write_all(&[7]).await.expect("the backup was stopped");
            free.set(VOLUME_BYTES / 10);
        };

        let pumping =
            pump(from, to, folder.path(), || Ok((free.get(), VOLUME_BYTES)), || Urgency::WritesWait);
        assert!(matches!(tokio::join!(pumping, sending), (Err(PumpError::NoRoom), ())));
        assert_eq!(folder.path().read_dir().unwrap().count(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn all_output_arrives_in_order_at_random_speeds() {
        let folder = tempfile::tempdir().unwrap();
        for seed in 0..10 {
            let mut random = fastrand::Rng::with_seed(seed);
            let [mut writes, mut reads] = [random.fork(), random.fork()];
            let output = (0..=250).collect::<Vec<u8>>().repeat(random.usize(..RESERVE_BYTES / 20));
            let ((mut program, from), (to, mut bucket)) = (duplex(40_099), duplex(65_537));

            let sending = async {
                for burst in output.chunks(3 * RESERVE_BYTES) {
                    program.write_all(burst).await.unwrap();
                    sleep(TICK * writes.u32(..100)).await;
                }
                drop(program);
            };
            let receiving = async {
                let mut received = Vec::new();
                while (&mut bucket).take(reads.u64(1..500_000)).read_to_end(&mut received).await.unwrap() > 0
                {
                    sleep(TICK * reads.u32(..30)).await;
                }
                received
            };
            let urgency = || if random.bool() { Urgency::None } else { Urgency::WritesWait };
            let pumping = pump(from, to, folder.path(), || Ok((VOLUME_BYTES, VOLUME_BYTES)), urgency);

            let (pumped, (), received) = tokio::join!(pumping, sending, receiving);
            assert!(pumped.is_ok() && received == output, "seed {seed}: {pumped:?}");
        }
    }
}
