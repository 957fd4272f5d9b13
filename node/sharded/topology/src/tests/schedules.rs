//! Simulates random writes, crashes, network failures and lost volumes.

mod losses;
mod stops;

use fastrand::Rng;

use super::{Fixture, SYSTEM};
use crate::fence::{Action, FenceState};
use crate::level::STOPS_LEVEL;
use crate::message::{Assignment, Duty, Id, Kind, Memory, Outcome, Report, Role, StandbySet};

#[derive(Clone, Default)]
struct Instance {
    report: Report,
    /// Numbers of writes. Each number is used once.
    wal: Vec<u64>,
    alive: bool,
    /// Disconnected from the other instances.
    cut: bool,
    /// Until then it does not reach the topology.
    isolated_until: u64,
    lease_until: u64,
    fence: FenceState,
    standbys: StandbySet,
    /// A standby must have this much WAL before the new set counts as synced.
    synced_from: usize,
    upstream: Option<u32>,
    /// A delayed report to the topology, and when it was sent.
    sent: Option<(u64, Report)>,
}

struct Simulation {
    fixture: Fixture,
    random: Rng,
    instances: Vec<Instance>,
    sync: bool,
    varies_leases: bool,
    next_write: u64,
    acknowledged: Vec<u64>,
    promotions: u64,
    /// How often a paused primary has continued in a later term.
    resumptions: u64,
    /// Real time. The clock of the topology stops now and then.
    now: u64,
    incarnations: u64,
    /// The topology before the last loss.
    former: Option<Fixture>,
    /// A bit for each instance whose reports go there.
    astray: u8,
    /// The term of the last promotion, and the instance.
    promoted: (u64, usize),
    /// The last primary, and the latest end of its lease that any answer has stated.
    trusted: (usize, u64),
}

impl Simulation {
    fn new(seed: u64, count: u32, sync: bool) -> Self {
        let mut simulation = Self {
            fixture: Fixture::default(),
            random: Rng::with_seed(seed),
            instances: Vec::new(),
            sync,
            varies_leases: !seed.is_multiple_of(3),
            next_write: 0,
            acknowledged: Vec::new(),
            promotions: 0,
            resumptions: 0,
            now: 1000,
            incarnations: 0,
            former: None,
            astray: 0,
            promoted: (0, 0),
            trusted: (0, 0),
        };
        simulation.fixture.command(Kind::Level(STOPS_LEVEL));
        for ordinal in 0..count {
            let instance = simulation.empty(ordinal, count);
            simulation.instances.push(instance);
        }
        simulation
    }

    fn empty(&mut self, ordinal: u32, instances: u32) -> Instance {
        self.incarnations += 1;
        let id = Id { ordinal, incarnation: self.incarnations };
        let report = Report {
            id,
            instances,
            sync: self.sync,
            boot: 1,
            memory: Some(Memory::default()),
            ..Report::default()
        };
        Instance { report, alive: true, ..Instance::default() }
    }

    fn step(&mut self, faults: bool) {
        self.now += 50;
        if !faults || self.random.u8(..20) != 0 {
            self.fixture.now += 50;
        }
        if faults {
            self.fault();
        }
        for n in 0..self.instances.len() {
            if self.instances[n].alive {
                self.watch_lease(n);
                if !faults || self.random.u8(..4) == 0 && self.now >= self.instances[n].isolated_until {
                    self.send_report(n, faults);
                }
                self.replicate(n, faults);
                self.write(n);
            }
        }
        let primary = self.instances.iter().position(|it| it.alive && it.report.role() == Role::Primary);
        if let Some(n) = primary {
            // Routers of version 0.3 pass on the rows of any server that runs.
            assert_eq!(self.promoted.1, n, "a replaced primary runs at {}", self.now);
            let (holder, until) = self.trusted;
            assert!(holder == n || until <= self.now, "a router may still write to {holder} at {}", self.now);
            self.trusted = (n, until.max(self.instances[n].lease_until));
        }
        let leads = |instance: &&Instance| instance.alive && instance.report.role() == Role::Primary;
        assert!(self.instances.iter().filter(leads).count() <= 1, "two primaries at {}", self.now);
    }

    /// Ends all faults.
    fn heal(&mut self, steps: usize) {
        for instance in &mut self.instances {
            (instance.alive, instance.cut) = (true, false);
        }
        (0..steps).for_each(|_| self.step(false));
    }

    fn accepts_writes(&mut self, seed: u64) {
        let before = self.acknowledged.len();
        self.heal(20);
        assert!(self.acknowledged.len() > before, "seed {seed}: {:?}", self.fixture.overview());
    }

    fn fault(&mut self) {
        let n = self.random.usize(..self.instances.len());
        if self.varies_leases && self.random.u8(..100) == 0 {
            let report = &mut self.instances[n].report;
            // 0 is what an older manager sends.
            report.lease_ms = [0, 2000, 4400, 6000][self.random.usize(..4)];
            // Otherwise the volume has not saved the length yet.
            if let Some(memory) = report.memory.as_mut().filter(|_| self.random.bool()) {
                memory.longest_lease_ms = memory.longest_lease_ms.max(report.lease_ms);
            }
        }
        if self.random.u8(..200) == 0 {
            // One instance, or all, as if the routers were down.
            let isolated = if self.random.bool() { n..n + 1 } else { 0..self.instances.len() };
            let until = self.now + self.random.u64(..6000);
            for instance in &mut self.instances[isolated] {
                instance.isolated_until = until;
            }
        }
        if self.random.u8(..60) == 0 {
            self.instances[n].cut = !self.instances[n].cut;
        }
        if self.random.u8(..if self.instances[n].alive { 80 } else { 120 }) != 0 {
            return;
        }
        if !self.sync && self.instances[n].alive && self.random.bool() {
            self.announce_stop(n);
        }
        // Often two at once, as if they shared a host.
        if self.random.u8(..3) == 0 {
            self.toggle((n + 1) % self.instances.len());
        }
        self.toggle(n);
    }

    /// Kills or restarts an instance, which keeps its volume.
    fn switch(&mut self, n: usize) {
        let instance = &mut self.instances[n];
        instance.alive = !instance.alive;
        instance.report.set_role(Role::Stopped);
        (instance.report.boot, instance.report.sequence, instance.report.term) =
            (instance.report.boot + 1, 0, 0);
        (instance.lease_until, instance.sent, instance.upstream) = (0, None, None);
        (instance.report.released, instance.report.synced) = (false, 0);
        (instance.report.leaving, instance.report.stopping) = (false, false);
        instance.fence = FenceState::default();
    }

    /// Like [`Self::switch`], but the volume may be lost.
    fn toggle(&mut self, n: usize) {
        self.switch(n);

        let others = self.instances.iter().enumerate().any(|(other, instance)| other != n && instance.alive);
        // One volume at a time, and never that of the last primary: data without any copy is always lost.
        let led = self.instances.iter().map(|instance| instance.report.led).max();
        if others && self.random.u8(..10) == 0 && Some(self.instances[n].report.led) != led {
            let count = self.instances[n].report.instances;
            let alive = self.instances[n].alive;
            self.instances[n] = Instance { alive, ..self.empty(u32::try_from(n).unwrap(), count) };
        }
    }

    /// Carries out the actions of the fence, by the instance's own clock.
    fn watch_lease(&mut self, n: usize) {
        let instance = &mut self.instances[n];
        match instance.fence.next_action(self.now) {
            Some(Action::Pause | Action::Kill) => instance.report.set_role(Role::Stopped),
            Some(Action::Continue) => instance.report.set_role(Role::Primary),
            None => {}
        }
    }

    fn send_report(&mut self, n: usize, faults: bool) {
        let late = faults && self.random.u8(..4) == 0;
        let instance = &mut self.instances[n];
        let now = self.now;
        let (sent, report) = instance.sent.take().unwrap_or_else(|| {
            let report = &mut instance.report;
            report.sequence += 1;
            // After a clean shutdown, the position is the start of the last checkpoint.
            report.received = instance.wal.len() as u64 - u64::from(report.released && report.leaving);
            report.promotable = report.role() == Role::Standby && report.promotable;
            (now, report.clone())
        });
        if late {
            instance.sent = Some((sent, report));
            return;
        }
        // Rejected while a previous incarnation counts as running.
        let Outcome::Assignment(assignment) = self.deliver(report, faults) else { return };
        if !faults || self.random.u8(..10) != 0 {
            self.apply_assignment(n, sent, &assignment);
        }
    }

    fn apply_assignment(&mut self, n: usize, sent: u64, assignment: &Assignment) {
        let instance = &mut self.instances[n];
        let Some(memory) = instance.report.memory.unwrap().after(assignment, instance.report.system) else {
            return;
        };
        (instance.report.memory, instance.report.term) = (Some(memory), assignment.term);
        instance.report.released = false;
        let lease_until = if assignment.lease_ms > 0 { sent + assignment.lease_ms } else { 0 };
        instance.fence.record(assignment, lease_until);
        self.watch_lease(n);

        let instance = &mut self.instances[n];
        match assignment.duty() {
            Duty::Found => {
                assert!(self.acknowledged.is_empty(), "initialized again");
                instance.report.system = SYSTEM;
            }
            Duty::Lead => {
                instance.lease_until = lease_until;
                if instance.fence.has_old_sessions() {
                    instance.fence.record_ended_sessions(assignment.term);
                    self.resumptions += 1;
                    self.begin_term(n);
                } else if instance.report.role() != Role::Primary
                    && instance.fence.begin_start(self.now, assignment.term)
                {
                    instance.report.timeline += 1;
                    self.begin_term(n);
                }
                self.adopt(n, assignment.standbys.clone().unwrap_or_default());
            }
            Duty::Yield if instance.report.leaving => self.shut_down(n),
            Duty::Yield => {
                instance.report.set_role(Role::Stopped);
                (instance.report.released, instance.lease_until) = (true, 0);
                instance.fence = FenceState::default();
                self.trusted.1 = 0;
            }
            Duty::Follow | Duty::Wait => {
                instance.upstream = assignment.primary.as_ref().map(|primary| primary.id.ordinal);
                if instance.report.system != 0 && instance.report.led == 0 {
                    instance.report.set_role(Role::Standby);
                }
            }
        }
    }

    fn begin_term(&mut self, n: usize) {
        let instance = &mut self.instances[n];
        assert_eq!(instance.report.system, SYSTEM, "an empty instance is the primary");
        instance.report.set_role(Role::Primary);
        (instance.report.led, instance.report.checkpointed) = (instance.report.term, true);
        (instance.standbys, instance.report.synced) = (StandbySet::default(), 0);
        self.promotions += 1;
        let before = std::mem::replace(&mut self.promoted, (instance.report.term, n));
        assert!(
            before.0 < self.promoted.0 || before == self.promoted,
            "{before:?}, then {:?}",
            self.promoted
        );
        if self.sync {
            for write in &self.acknowledged {
                assert!(instance.wal.binary_search(write).is_ok(), "{write} is lost at {}", self.now);
            }
        }
    }

    fn adopt(&mut self, n: usize, standbys: StandbySet) {
        if standbys.revision != self.instances[n].standbys.revision {
            self.instances[n].synced_from = self.instances[n].wal.len();
            self.instances[n].standbys = standbys;
        }
        let (members, from) = (&self.instances[n].standbys.members, self.instances[n].synced_from);
        if members.is_empty() || members.iter().any(|id| self.has(n, *id, from)) {
            self.instances[n].report.synced = self.instances[n].standbys.revision;
        }
    }

    /// Whether a streaming standby is known to have at least this much of the WAL of instance `n`.
    fn has(&self, n: usize, id: Id, length: usize) -> bool {
        let standby = &self.instances[id.ordinal as usize];
        self.streams(n, id.ordinal as usize) && standby.report.id == id && standby.wal.len() >= length
    }

    fn streams(&self, from: usize, to: usize) -> bool {
        let (from_instance, standby) = (&self.instances[from], &self.instances[to]);
        standby.alive
            && standby.report.role() == Role::Standby
            && standby.upstream.map(|upstream| upstream as usize) == Some(from)
            && from_instance.report.role() == Role::Primary
            && !from_instance.cut
            && !standby.cut
            && from_instance.wal.len() < standby.wal.len() + STREAMING_LAG_MAX
            && common(&from_instance.wal, &standby.wal) == standby.wal.len()
    }

    /// Receives WAL from the primary, after a rewind or a new copy if necessary.
    fn replicate(&mut self, n: usize, faults: bool) {
        let Some(upstream) = self.instances[n].upstream.map(|upstream| upstream as usize) else { return };
        let primary = &self.instances[upstream];
        let reached = primary.alive && primary.report.role() == Role::Primary && !primary.cut;
        if upstream == n
            || !reached
            || self.instances[n].cut
            || self.instances[n].report.role() == Role::Primary
        {
            return;
        }
        // With faults, WAL arrives in bursts, on average a little faster than the primary writes.
        let burst = if self.random.u8(..3) == 0 { self.random.u64(..9) } else { 0 };
        let count = if faults { usize::try_from(burst).unwrap() } else { STREAMING_LAG_MAX };
        let (primary, instance) = (&self.instances[upstream], &self.instances[n]);
        let common = common(&instance.wal, &primary.wal);
        let until = primary.wal.len().min(common + count);
        let (received, timeline) = (primary.wal[common..until].to_vec(), primary.report.timeline);
        let instance = &mut self.instances[n];
        instance.wal.truncate(common);
        (instance.report.system, instance.report.led) = (SYSTEM, 0);
        instance.report.set_role(Role::Standby);
        instance.report.timeline = timeline;
        instance.wal.extend(received);
        instance.report.promotable = true;
    }

    fn write(&mut self, n: usize) {
        if self.instances[n].report.role() != Role::Primary {
            return;
        }
        self.next_write += 1;
        self.instances[n].wal.push(self.next_write);
        let streaming = (0..self.instances.len()).filter(|to| *to != n && self.streams(n, *to));
        let streaming: Vec<Id> = streaming.map(|to| self.instances[to].report.id).collect();
        self.instances[n].report.streaming = streaming;
        let wal = &self.instances[n].wal;
        let members = self.instances[n].standbys.members.clone();
        let confirmed =
            |length: usize| members.is_empty() || members.iter().any(|id| self.has(n, *id, length));
        let newest = (1..=wal.len()).rev().take(8).find(|length| confirmed(*length)).unwrap_or(0);
        let known = self.acknowledged.last().copied().unwrap_or(0);
        let new: Vec<u64> = wal[..newest].iter().rev().take_while(|write| **write > known).copied().collect();
        self.acknowledged.extend(new.iter().rev());
    }
}

/// A standby that is further behind is catching up and does not count as streaming.
const STREAMING_LAG_MAX: usize = 20;

/// Length of the common history. Write numbers are unique, so nothing matches after the first difference.
fn common(one: &[u64], other: &[u64]) -> usize {
    let (mut same, mut rest) = (0, one.len().min(other.len()));
    while same < rest {
        let middle = usize::midpoint(same, rest + 1);
        if one[middle - 1] == other[middle - 1] { same = middle } else { rest = middle - 1 }
    }
    same
}

/// The number of simulated schedules.
fn seeds() -> u64 {
    quartet_test_support::sized(40, 1000)
}

#[test]
fn random_failures_never_cause_two_primaries_or_the_loss_of_synced_writes() {
    let (mut promotions, mut resumptions, mut writes) = (0_u64, 0, 0);
    for seed in 0..seeds() {
        let sync = seed % 4 != 0;
        let mut simulation = Simulation::new(seed, 2 + u32::try_from(seed % 2).unwrap(), sync);
        (0..3000).for_each(|_| simulation.step(true));
        simulation.heal(400);
        simulation.accepts_writes(seed);
        promotions += simulation.promotions;
        resumptions += simulation.resumptions;
        writes += simulation.acknowledged.len();
    }
    assert!(
        promotions > 4 * seeds() && resumptions > seeds() / 4 && writes > 1000,
        "{promotions} promotions, {resumptions} resumptions, {writes} writes: too few for a useful test"
    );
}
