//! A PostgreSQL instance with its manager, as far as the topology sees them.

use quartet_topology::fence::{Action, FenceState};
use quartet_topology::message::{Assignment, Duty, Id, Report, Role, StandbySet};

use crate::queue::Micros;

/// A standby that is further behind is catching up.
const STREAMING_LAG_MAX: usize = 10;

/// A record of the WAL. Its number is unique in the shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) timeline: u32,
    pub(super) number: u64,
}

#[derive(Default)]
pub(super) struct Instance {
    /// A server that is paused has the role of one that is stopped.
    pub(super) report: Report,
    pub(super) wal: Vec<Record>,
    pub(super) down_until: Micros,
    /// Until then it reaches the topology, but no other instance.
    pub(super) cut_until: Micros,
    pub(super) leaving_until: Micros,
    pub(super) fence: FenceState,
    pub(super) upstream: Option<Id>,
    /// A primary's standbys, of which one must have each write.
    pub(super) standbys: StandbySet,
    /// Length of the WAL when it began to use them.
    pub(super) standbys_since: usize,
}

/// When a lease ends in real time. The margin covers the drift of clocks.
pub(super) fn lease_end(sent: Micros, lease_ms: u64) -> Micros {
    sent + lease_ms * 900
}

impl Instance {
    /// Whether its server runs as a primary.
    pub(super) fn is_primary(&self) -> bool {
        self.report.role() == Role::Primary
    }

    /// Carries out the actions of the fence.
    pub(super) fn watch_lease(&mut self, now: Micros) {
        match self.fence.next_action(now / 1000) {
            Some(Action::Pause | Action::Kill) => self.report.set_role(Role::Stopped),
            Some(Action::Continue) => self.report.set_role(Role::Primary),
            None => {}
        }
    }

    /// Lets a primary that was paused serve in the current term.
    pub(super) fn end_old_sessions(&mut self) {
        self.report.synced = 0;
        self.fence.record_ended_sessions(self.report.term);
    }

    /// Kills the manager and the server. The volume stays.
    pub(super) fn crash(&mut self, down_until: Micros) {
        let Report { shard, id, boot, instances, sync, system, timeline, led, .. } = self.report;
        let report =
            Report { shard, id, boot: boot + 1, instances, sync, system, timeline, led, ..Report::default() };
        *self = Self { report, wal: std::mem::take(&mut self.wal), down_until, ..Self::default() };
    }

    pub(super) fn write(&mut self, number: u64) {
        self.wal.push(Record { timeline: self.report.timeline, number });
    }

    pub(super) fn next_report(&mut self, now: Micros) -> Report {
        let report = &mut self.report;
        report.sequence += 1;
        // After a clean shutdown, the position is the start of the last checkpoint.
        report.received = self.wal.len() as u64 - u64::from(report.released);
        report.replayed = report.received;
        report.promotable = report.role() == Role::Standby;
        report.leaving = now < self.leaving_until;

        let mut sent = report.clone();
        if self.fence.hides_server() {
            sent.set_role(Role::Stopped);
        }
        sent
    }

    /// Starts as the primary, or continues. `number`: for the record that begins a new timeline.
    pub(super) fn lead(&mut self, assignment: &Assignment, now: Micros, number: u64) {
        if !self.is_primary() && self.fence.begin_start(now / 1000, assignment.term) {
            if self.report.led == 0 {
                self.report.timeline += 1;
                self.write(number);
            }
            self.report.set_role(Role::Primary);
            (self.standbys, self.report.synced, self.upstream) = (StandbySet::default(), 0, None);
        }
        (self.report.led, self.report.checkpointed) = (assignment.term, true);
        if let Some(standbys) =
            assignment.standbys.as_ref().filter(|it| it.revision != self.standbys.revision)
        {
            (self.standbys, self.standbys_since) = (standbys.clone(), self.wal.len());
        }
    }

    /// A former primary stays stopped until it is rewound.
    pub(super) fn stand_by(&mut self, assignment: &Assignment) {
        let starts = self.report.system != 0 && self.report.led == 0;
        self.report.set_role(if starts { Role::Standby } else { Role::Stopped });
        let upstream =
            assignment.primary.as_ref().filter(|it| assignment.duty() == Duty::Follow && it.timeline > 0);
        self.upstream = upstream.map(|upstream| upstream.id);
    }

    /// Receives up to `count` records, after a rewind or a copy if necessary.
    pub(super) fn receive(&mut self, system: u64, wal: &[Record], count: usize) {
        let common = self.wal.iter().zip(wal).take_while(|(own, other)| own == other).count();
        self.wal.truncate(common);
        self.wal.extend(wal.iter().skip(common).take(count));
        (self.report.system, self.report.led) = (system, 0);
        self.report.timeline = self.wal.last().map_or(1, |record| record.timeline);
        self.report.set_role(Role::Standby);
    }

    pub(super) fn reaches(&self, primary: &Self, now: Micros) -> bool {
        self.upstream == Some(primary.report.id) && self.cut_until.max(primary.cut_until) <= now
    }

    /// How much of the primary's WAL it has, if it streams from it.
    pub(super) fn streamed(&self, primary: &Self, now: Micros) -> Option<usize> {
        let length = self.wal.len();
        let is_current = self.report.timeline == primary.report.timeline
            && primary.wal.get(length.checked_sub(1)?) == self.wal.last()
            && primary.wal.len() < length + STREAMING_LAG_MAX;
        (self.report.role() == Role::Standby && self.reaches(primary, now) && is_current).then_some(length)
    }
}
