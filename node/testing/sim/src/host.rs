//! A host: its volume, its clock, and the member that runs on it. After a reset, a new member takes its place.

use std::collections::VecDeque;
use std::time::Duration;

use quartet_raft::MemberId;
use quartet_replica::engine::{Engine, Event};
use quartet_replica::store::{Batch, Written};

use crate::apply_log::{ApplyLog, RecordedMachine};
use crate::queue::Micros;
use crate::volume::Volume;

pub(crate) struct Host {
    pub(crate) id: MemberId,
    pub(crate) volume: Volume,
    pub(crate) running: Option<Running>,
    /// Number of starts. Events for an earlier run of the process are dropped.
    pub(crate) boot: u64,
    /// Drift of the host's clock against real time.
    pub(crate) rate_ppm: i64,
    /// Whether the member has written that it belongs to a cluster.
    pub(crate) has_cluster: bool,
    /// Whether the member was removed from the cluster.
    pub(crate) retired: bool,
    /// The current or upcoming fault of the disk.
    pub(crate) disk_fault: Option<DiskFault>,
    pub(crate) health: Health,
}

/// The state of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    Sound,
    /// A bit was flipped while the member was down.
    Corrupt,
    /// The member does not start until it is reset.
    Blocked,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskFault {
    /// The next sync fails.
    Sync,
    /// The power fails during a write.
    PowerLoss,
    /// The disk has almost no free space.
    Full,
}

pub(crate) struct Running {
    pub(crate) member: Engine<RecordedMachine>,
    pub(crate) apply_log: ApplyLog,
    started_at: Micros,
    /// The member's clock at the start.
    base: Duration,
    rate_ppm: i64,
    /// How long the member's clock was stopped.
    pub(crate) stalled_us: u64,
    /// Whether the output is scheduled to be taken.
    pub(crate) pumping: bool,
    /// Events that arrived while the member was paused; None if it is running.
    pub(crate) paused: Option<Vec<Event>>,
    pub(crate) paused_at: Micros,
    /// Pauses during which the clock continued.
    pub(crate) paused_time: PausedTime,
    /// Batches that wait until the running sync ends.
    pub(crate) queued: VecDeque<Batch>,
    pub(crate) syncing: bool,
    /// Duration of the next sync, if it is to hang.
    pub(crate) hang_us: Option<u64>,
    /// Ticks since the disk completed a sync, while one was running.
    pub(crate) hung_ticks: u32,
    pub(crate) last_written: u64,
    pub(crate) last_synced: u64,
    pub(crate) written: Written,
}

/// Duration and number of the pauses during which the member's clock continued.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PausedTime {
    pub(crate) us: u64,
    pub(crate) times: u64,
}

impl Running {
    pub(crate) fn new(
        member: Engine<RecordedMachine>,
        apply_log: ApplyLog,
        now: Micros,
        base: Duration,
        rate_ppm: i64,
    ) -> Self {
        Self {
            member,
            apply_log,
            started_at: now,
            base,
            rate_ppm,
            stalled_us: 0,
            pumping: false,
            paused: None,
            paused_at: now,
            paused_time: PausedTime::default(),
            queued: VecDeque::new(),
            syncing: false,
            hang_us: None,
            hung_ticks: 0,
            last_written: 0,
            last_synced: 0,
            written: Written::default(),
        }
    }

    pub(crate) fn clock(&self, now: Micros) -> Duration {
        let gone = i64::try_from(now - self.started_at - self.stalled_us).unwrap_or(0);
        let gone = gone + gone * self.rate_ppm / 1_000_000;
        self.base + Duration::from_micros(u64::try_from(gone).unwrap_or(0))
    }
}

impl Host {
    pub(crate) fn is_serving(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.paused.is_none())
    }
}
