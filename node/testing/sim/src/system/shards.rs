//! A ShardedDatabase around its topology: instances report, follow their assignments and write, and a router asks for the primaries.
//!
//! A shard has one primary at a time and one per term, also in the router's view. Terms never go back. A primary has
//! data, and in `mode: sync` every confirmed write. In the end, every shard confirms writes and all its standbys stream.
//!
//! Routers of version 0.3 pass on the rows and notifications of any server that runs. So a primary counts as long as it
//! runs, with or without a lease, and one that was paused must never run again after another has led.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use quartet_topology::fence::FenceState;
use quartet_topology::message::{
    Answer, Assignment, Command, Duty, Id, Kind, Memory, Outcome, Overview, Report, Role,
};

use super::postgres::{Instance, Record, lease_end};
use super::{Call, Reply, Step, System};
use crate::Coverage;
use crate::invariant::{Invariant, Violation};
use crate::queue::Micros;
use crate::rng::Rng;

/// Each instance is a client. The last client is the router.
pub(super) struct Shards {
    all: Vec<Shard>,
    instances: u32,
    /// When each client's request was sent, and the highest term of each shard that any client knew then.
    asked: BTreeMap<u32, (Micros, Vec<u64>)>,
}

#[derive(Default)]
struct Shard {
    number: u32,
    sync: bool,
    instances: Vec<Instance>,
    records: u64,
    /// The WAL up to the newest confirmed write.
    confirmed: Vec<Record>,
    /// Whether, after the last fault, a write was confirmed while all standbys streamed.
    has_recovered: bool,
    term: u64,
    leaders: BTreeMap<u64, Id>,
    /// The last term whose primary stopped before its lease ended.
    released: u64,
    /// What the router believes: the primary's term and ordinal, and the end of its lease.
    routed: Option<(u64, u32, Micros)>,
}

type Verdict = Result<(), Violation>;

impl Shards {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let (count, instances) = *rng.pick(&[(1, 2), (1, 3), (1, 3), (2, 2)]).unwrap_or(&(1, 2));
        let sync = rng.chance(750);
        let shard = |number| {
            let instance = |ordinal| empty(number, Id { ordinal, incarnation: 1 }, instances, sync);
            Shard { number, sync, instances: (0..instances).map(instance).collect(), ..Shard::default() }
        };
        Self { all: (0..count).map(shard).collect(), instances, asked: BTreeMap::new() }
    }

    /// Each manager's fence has acted at its deadline.
    fn watch_leases(&mut self, now: Micros) {
        for instance in self.all.iter_mut().flat_map(|shard| &mut shard.instances) {
            instance.watch_lease(now);
        }
    }

    /// None for the router.
    fn instance_of(&mut self, client: u32) -> Option<(&mut Shard, usize)> {
        Some((self.all.get_mut((client / self.instances) as usize)?, (client % self.instances) as usize))
    }
}

fn empty(shard: u32, id: Id, instances: u32, sync: bool) -> Instance {
    Instance {
        report: Report { shard, id, instances, sync, boot: 1, ..Report::default() },
        ..Instance::default()
    }
}

impl Shard {
    fn require(&self, holds: bool, otherwise: impl FnOnce() -> String) -> Verdict {
        if holds {
            return Ok(());
        }
        Err(Violation::new(Invariant::Primaries, format!("shard {}: {}", self.number, otherwise())))
    }

    fn primary(&self) -> Option<usize> {
        self.instances.iter().position(Instance::is_primary)
    }

    /// A volume is lost only while another instance is the primary, so that the data exists somewhere.
    fn fault(&mut self, at: usize, step: &mut Step<'_>) {
        let primary = self.primary();
        let instance = &mut self.instances[at];
        if step.fault(if primary == Some(at) { 15 } else { 4 }) {
            instance.crash(step.later(6_000_000));
        } else if step.fault(20) {
            let lease_ms = step.rng.between(2000, 4400);
            let memory = Memory { longest_lease_ms: lease_ms, ..Memory::default() };
            (instance.report.lease_ms, instance.report.memory) = (lease_ms, Some(memory));
        } else if primary == Some(at) && step.fault(20) {
            // Its reports stop, and its server is left to the fence.
            instance.down_until = step.later(5_000_000);
        } else if step.fault(6) {
            instance.cut_until = step.later(5_000_000);
        } else if primary == Some(at) && step.fault(10) {
            instance.leaving_until = step.later(3_000_000);
        } else if primary.is_some_and(|primary| primary != at) && step.fault(2) {
            let Report { id, instances, .. } = instance.report;
            *instance =
                empty(self.number, Id { incarnation: id.incarnation + 1, ..id }, instances, self.sync);
        }
    }

    fn work(&mut self, at: usize, step: &mut Step<'_>) {
        if self.instances[at].fence.has_old_sessions() && !step.fault(300) {
            self.instances[at].end_old_sessions();
        }

        match self.primary() {
            Some(primary) if primary == at => self.write(at, step),
            Some(primary) if !step.fault(400) => {
                self.replicate(primary, at, step.now, step.rng.between(1, 30));
            }
            _ => {}
        }
    }

    fn replicate(&mut self, from: usize, to: usize, now: Micros, count: u64) {
        if let Ok([primary, standby]) = self.instances.get_disjoint_mut([from, to])
            && standby.reaches(primary, now)
        {
            standby.receive(
                primary.report.system,
                &primary.wal,
                usize::try_from(count).unwrap_or(usize::MAX),
            );
        }
    }

    /// Writes a record, and confirms what the standbys in use have received.
    fn write(&mut self, at: usize, step: &Step<'_>) {
        self.records += 1;
        self.instances[at].write(self.records);
        let primary = &self.instances[at];
        let streams = |standby: &Instance| Some((standby.report.id, standby.streamed(primary, step.now)?));
        let streaming: BTreeMap<Id, usize> = self.instances.iter().filter_map(streams).collect();
        let primary = &mut self.instances[at];
        let members = &primary.standbys.members;
        let received = members.iter().filter_map(|id| streaming.get(id).copied()).max();
        let durable = if members.is_empty() { Some(primary.wal.len()) } else { received };
        // Old sessions may still write, but no router confirms that.
        if let Some(length) = durable.filter(|_| !primary.fence.has_old_sessions()) {
            if length >= primary.standbys_since {
                primary.report.synced = primary.standbys.revision;
            }
            if !self.sync || length > self.confirmed.len() {
                self.confirmed = primary.wal[..length].to_vec();
                self.has_recovered |=
                    !step.has_faults() && streaming.len() + 1 == primary.report.instances as usize;
            }
        }
        primary.report.streaming = streaming.into_keys().collect();
    }

    fn handle_assignment(
        &mut self,
        at: usize,
        assignment: &Assignment,
        sent: Micros,
        step: &mut Step<'_>,
    ) -> Verdict {
        let (term, now, id) = (assignment.term, step.now, self.instances[at].report.id);
        self.records += 1;
        let instance = &mut self.instances[at];
        instance.report.released &= instance.report.term == term;
        instance.report.term = term;
        let has_lease = assignment.lease_ms > 0 && !instance.report.released;
        let lease_until = if has_lease { lease_end(sent, assignment.lease_ms) } else { 0 };
        instance.fence.record(assignment, lease_until / 1000);
        instance.watch_lease(now);

        match assignment.duty() {
            Duty::Found => {
                instance.report.system = step.rng.next() | 1;
                self.require(self.confirmed.is_empty(), || format!("{id} initializes it again"))
            }
            Duty::Lead if instance.fence.has_lease(now / 1000) => {
                let has_all =
                    instance.report.system != 0 && (!self.sync || instance.wal.starts_with(&self.confirmed));
                instance.lead(assignment, now, self.records);
                let first = *self.leaders.entry(term).or_insert(id);
                self.require(first == id, || format!("{first} and {id} both lead in term {term}"))?;
                self.require(has_all, || format!("{id} leads in term {term} without all confirmed writes"))
            }
            Duty::Yield if instance.is_primary() => {
                instance.fence = FenceState::default();
                instance.write(self.records);
                instance.report.set_role(Role::Stopped);
                (instance.report.released, self.released) = (true, term);
                (0..self.instances.len()).for_each(|standby| self.replicate(at, standby, now, u64::MAX));
                Ok(())
            }
            Duty::Lead | Duty::Yield => Ok(()),
            Duty::Follow | Duty::Wait => {
                instance.stand_by(assignment);
                Ok(())
            }
        }
    }

    /// `known`: the highest term that any client knew before the request was sent.
    fn learn_term(&mut self, term: u64, known: u64) -> Verdict {
        self.term = self.term.max(term);
        self.require(term >= known, || format!("the term went back from {known} to {term}"))
    }

    fn check_one_primary(&self, now: Micros) -> Verdict {
        if let Some(running) = self.primary().map(|at| self.instances[at].report.id) {
            let last = self.leaders.values().next_back();
            self.require(last == Some(&running), || format!("{running} runs, but {last:?} has led since"))?;
        }

        let primaries = self.instances.iter().filter(|instance| instance.is_primary());
        let mut primaries: Vec<u32> = primaries.map(|instance| instance.report.id.ordinal).collect();
        self.require(primaries.len() <= 1, || format!("the instances {primaries:?} are primaries at once"))?;
        let routed = self.routed.filter(|(term, _, until)| *term > self.released && now < *until);
        primaries.extend(routed.map(|(_, ordinal, _)| ordinal));
        primaries.dedup();
        self.require(primaries.len() <= 1, || {
            format!("the primary and that of the router differ: {primaries:?}")
        })
    }
}

impl System for Shards {
    fn clients(&self) -> u32 {
        self.all.iter().map(|_| self.instances).sum::<u32>() + 1
    }

    fn next(&mut self, client: u32, step: &mut Step<'_>) -> Option<Call> {
        self.watch_leases(step.now);
        self.asked.insert(client, (step.now, self.all.iter().map(|shard| shard.term).collect()));
        let Some((shard, at)) = self.instance_of(client) else { return Some(Call::Query(Bytes::new())) };
        shard.fault(at, step);
        if step.now < shard.instances[at].down_until {
            return None;
        }
        shard.work(at, step);
        let kind = Some(Kind::Report(shard.instances[at].next_report(step.now)));
        Some(Call::Command(Command { kind }.encode_to_vec().into()))
    }

    fn handle_reply(&mut self, client: u32, reply: Reply<'_>, step: &mut Step<'_>) -> Verdict {
        self.watch_leases(step.now);
        let Some((sent, terms)) = self.asked.remove(&client) else { return Ok(()) };
        if let Some((shard, at)) = self.instance_of(client) {
            if let Some(Answer { outcome: Some(Outcome::Assignment(assignment)) }) = reply.decode() {
                shard.learn_term(assignment.term, terms[shard.number as usize])?;
                shard.handle_assignment(at, &assignment, sent, step)?;
            }
        } else if let Some(Overview { shards, .. }) = reply.decode() {
            for (shard, known) in self.all.iter_mut().zip(terms) {
                let seen = shards.get(&shard.number).cloned().unwrap_or_default();
                shard.learn_term(seen.term, known)?;
                shard.routed =
                    seen.primary.map(|ordinal| (seen.term, ordinal, lease_end(sent, seen.lease_ms)));
            }
        }
        self.all.iter().try_for_each(|shard| shard.check_one_primary(step.now))
    }

    fn check_recovered(&self, ask: &dyn Fn(&[u8]) -> Bytes) -> Verdict {
        let overview = Overview::decode(ask(&[])).unwrap_or_default();
        self.all.iter().try_for_each(|shard| {
            let seen = overview.shards.get(&shard.number);
            let serves = seen.is_some_and(|seen| seen.primary.is_some() && seen.synced == shard.sync);
            shard.require(serves && shard.has_recovered, || format!("it has not recovered: {seen:?}"))
        })
    }

    fn count(&self, coverage: &mut Coverage) {
        let changes = |shard: &Shard| {
            shard.leaders.values().zip(shard.leaders.values().skip(1)).filter(|(a, b)| a != b).count()
        };
        coverage.failovers = self.all.iter().map(changes).sum::<usize>() as u64;
    }
}
