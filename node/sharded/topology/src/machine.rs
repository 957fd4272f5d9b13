//! The replicated state machine.
//!
//! A log must give the same state in every version. So a new rule that changes the state starts at a logged level, or
//! applies only to reports with fields that older managers or routers do not send.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use quartet_client::moves::SHARD_IDS;
use quartet_raft::LogTime;
use quartet_replica::{At, CorruptSnapshot, Pieces, Settled, StateMachine};

use crate::lag::WalHistory;
use crate::level::{SLOTS_LEVEL, STOPS_LEVEL};
use crate::message::{
    AcceptLoss, Answer, Assignment, Command, Duty, Id, InstanceOverview, Kind, Leadership, Memory, Outcome,
    Overview, Report, Role, SLOTS_QUERY, ShardOverview, Upstream,
};
use crate::moves::Moves;
use crate::slots::Entries;
use crate::standbys::GRACE_MS;
use crate::state::{Instance, Shard, State};
use crate::{LEASE_MS, elect};

const VERSION: u32 = 1;
pub const SHARDS_MAX: u32 = SHARD_IDS;
const GENERATIONS_MAX: u32 = 100_000;
pub const INSTANCES_MAX: u32 = 16;
pub const ERROR_BYTES_MAX: usize = 600;
const ADDRESS_BYTES_MAX: usize = 300;
/// If a primary accepts no connections for this time and for two leases, a standby replaces it, if possible.
const START_TIMEOUT_MS: u64 = 10_000;
/// A removed instance is forgotten if it has not reported for this time.
const FORGET_AFTER_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub struct Topology {
    state: State,
    moves: Moves,
    written: BTreeMap<u32, WalHistory>,
}

impl StateMachine for Topology {
    fn advance(&mut self, at: At, _: &mut Settled) {
        for shard in self.state.shards.values_mut() {
            shard.update_lease(at.time.0);
        }
    }

    fn apply(&mut self, at: At, command: &[u8], settled: &mut Settled) {
        let outcome = match Command::decode(command).map(|command| command.kind) {
            Ok(Some(Kind::Report(report))) => self.report(at.time.0, report),
            Ok(Some(Kind::AcceptLoss(accept))) => self.accept_loss(at.time.0, accept),
            Ok(Some(Kind::Move(command))) => self.drive(at.time.0, &command),
            Ok(Some(Kind::Level(level))) => {
                self.state.level = self.state.level.max(level);
                Outcome::Done(true)
            }
            Ok(Some(Kind::Slot(entry))) if self.state.level >= SLOTS_LEVEL => {
                let written = self.state.slots.get_or_insert_default().write(entry);
                written.map_or_else(Outcome::Refused, |()| Outcome::Done(true))
            }
            Ok(Some(Kind::Slot(_)) | None) => {
                Outcome::Refused("this version does not support the command".into())
            }
            Err(error) => Outcome::Refused(format!("the command is invalid: {error}")),
        };
        settled.settle(at.index, Answer { outcome: Some(outcome) }.encode_to_vec());
    }

    fn may_grow(&self, _: &[u8]) -> bool {
        // A full disk must not end a lease.
        false
    }

    fn query(&self, now: LogTime, query: &[u8]) -> Bytes {
        if let Some(keys) = String::from_utf8_lossy(query).strip_prefix(SLOTS_QUERY) {
            return Overview { slots: self.slots(keys), ..Overview::default() }.encode_to_vec().into();
        }

        let shards = self.state.shards.iter();
        let shards = shards.map(|(number, shard)| (*number, self.overview(*number, shard, now.0)));
        Overview {
            shards: shards.collect(),
            moves: self.moves.text(),
            serving: self.moves.serving,
            level: self.state.level,
            slots: None,
        }
        .encode_to_vec()
        .into()
    }

    fn deadline(&self) -> Option<LogTime> {
        let leases = self.state.shards.values().filter(|shard| shard.holder.is_some());
        leases.map(|shard| LogTime(shard.lease_until)).min()
    }

    fn snapshot(&self) -> Pieces {
        Pieces::encoded(&State { version: VERSION, moves: self.moves.text(), ..self.state.clone() })
    }

    fn restore(&mut self, snapshot: Pieces) -> Result<(), CorruptSnapshot> {
        let state = State::decode(snapshot).map_err(|error| CorruptSnapshot(error.to_string()))?;
        if state.version != VERSION {
            let version = state.version;
            return Err(CorruptSnapshot(format!("unsupported version {version}, expected {VERSION}")));
        }
        let moves = Moves::parse(&state.moves).map_err(|error| CorruptSnapshot(error.to_string()))?;
        *self = Self { state, moves, written: BTreeMap::new() };
        Ok(())
    }
}

impl Topology {
    fn report(&mut self, now: u64, mut report: Report) -> Outcome {
        report.stopping &= self.state.level >= STOPS_LEVEL;
        if let Err(why) = check(&report) {
            return Outcome::Refused(why);
        }
        let (number, id) = (report.shard, report.id);
        let shard = self.state.shards.entry(number).or_insert_with(|| Shard { term: 1, ..Shard::default() });
        if let Err(why) = shard.record_report(now, report) {
            return Outcome::Refused(why);
        }
        if shard.rebuilding {
            self.moves.doubt(number);
        }
        shard.update_lease(now);
        if let Some(primary) = shard.serving_primary(now) {
            self.written.entry(number).or_default().record(now, primary.report.received);
        }
        let assignment = shard.assign(now, id);
        let streams = shard.streams.clone();
        Outcome::Assignment(Assignment { memory: Some(shard.memory()), streams, ..assignment })
    }

    fn slots(&self, keys: &str) -> Option<Entries> {
        if self.state.level < SLOTS_LEVEL {
            return None;
        }
        Some(self.state.slots.as_ref().map_or_default(|entries| entries.select(keys)))
    }

    fn drive(&mut self, now: u64, command: &str) -> Outcome {
        let command =
            serde_json::from_str(command).map_err(|error| format!("the command is invalid: {error}"));
        let applied = command.and_then(|command| self.moves.apply(now, command, &mut self.state.shards));
        self.written.retain(|id, _| self.state.shards.contains_key(id));
        applied.map_or_else(Outcome::Refused, |()| Outcome::Moves(self.moves.text()))
    }

    fn accept_loss(&mut self, now: u64, accept: AcceptLoss) -> Outcome {
        let first = if accept.shard < SHARD_IDS { self.moves.serving * SHARD_IDS } else { 0 };
        let shard = self.state.shards.get_mut(&(first + accept.shard));
        let Some(shard) = shard else {
            return Outcome::Refused(format!("shard {} not found", accept.shard));
        };
        if shard.holder.is_some() && (!shard.is_waking() || shard.serving_primary(now).is_some()) {
            return Outcome::Refused("the shard already has a primary".into());
        }
        let chosen = shard.instances.get(&accept.ordinal).map(|instance| &instance.report);
        let fits = |system| system == shard.system || shard.rebuilding && shard.system == 0;
        let Some(chosen) = chosen.filter(|report| report.system != 0 && fits(report.system)) else {
            return Outcome::Refused(format!("instance {} has no data of this shard", accept.ordinal));
        };
        shard.forced = Some(chosen.id);
        shard.update_lease(now);
        Outcome::Done(true)
    }

    fn overview(&self, number: u32, shard: &Shard, now: u64) -> ShardOverview {
        let primary = shard.serving_primary(now);
        let written = self.written.get(&number);
        let instances = shard.instances.values().map(|instance| {
            let lag = |position| written.and_then(|written| written.lag_ms(now, position));
            InstanceOverview {
                heard_ms_ago: now.saturating_sub(instance.reported_at),
                streaming: primary.is_some_and(|primary| shard.streams(&primary.report, instance.report.id)),
                received_lag_ms: lag(instance.report.received),
                replayed_lag_ms: lag(instance.report.replayed),
                report: instance.report.clone(),
            }
        });
        ShardOverview {
            term: shard.term,
            primary: primary.map(|instance| instance.report.id.ordinal),
            lease_ms: if primary.is_some() { shard.lease_until - now } else { 0 },
            reason: if primary.is_some() { String::new() } else { shard.reason(now) },
            synced: shard.sync && matches!(&shard.standbys[..], [set] if !set.members.is_empty()),
            full: primary.is_some_and(|primary| primary.report.full || shard.awaits_full_standby()),
            instances: instances.collect(),
            streams: shard.streams.clone(),
        }
    }
}

fn check(report: &Report) -> Result<(), String> {
    if report.shard >= SHARDS_MAX * GENERATIONS_MAX {
        return Err(format!("shard {}: a database has at most {SHARDS_MAX} shards", report.shard));
    }
    if report.id.ordinal >= INSTANCES_MAX || report.instances > INSTANCES_MAX {
        return Err(format!("a shard has at most {INSTANCES_MAX} instances"));
    }
    let standbys = report.streaming.len().max(report.catching_up.len()).max(report.silent.len());
    let feeds = report.streams.as_ref().map_or(0, |streams| streams.feeds.len());
    let is_long = report.address.len() > ADDRESS_BYTES_MAX || report.restore_error.len() > ERROR_BYTES_MAX;
    if is_long || standbys.max(feeds) > INSTANCES_MAX as usize {
        return Err("the report is too long".into());
    }
    Ok(())
}

impl Shard {
    /// The instance, if its incarnation is still the same.
    pub(crate) fn instance(&self, id: Id) -> Option<&Instance> {
        self.instances.get(&id.ordinal).filter(|instance| instance.report.id == id)
    }

    /// The primary, if it accepts writes under its lease.
    fn serving_primary(&self, now: u64) -> Option<&Instance> {
        let holder = self.holder.filter(|_| now < self.lease_until)?;
        self.instance(holder).filter(|instance| {
            instance.report.role() == Role::Primary
                && instance.report.term == self.term
                && !instance.report.released
        })
    }

    fn record_report(&mut self, now: u64, report: Report) -> Result<(), String> {
        let id = report.id;
        let known = self.instances.get(&id.ordinal);
        if let Some(other) = known.filter(|known| known.report.id != id && elect::is_reporting(known, now)) {
            let address = &other.report.address;
            return Err(format!("instance {} is already running at {address}", id.ordinal));
        }
        let same = known.filter(|known| known.report.id == id);
        if same
            .is_some_and(|known| (known.report.boot, known.report.sequence) >= (report.boot, report.sequence))
        {
            return Ok(());
        }
        self.compare_with(now, &report);
        let streamed = self.instance(id).map_or(0, |known| known.streamed);
        let left_at = self.record_stop(now, &report);
        self.expected = report.instances;
        if self.system == 0 && report.led >= self.term {
            // The topology has lost its state, in a log of version 0.1.
            self.term = report.led + 1;
        }
        if self.holder == Some(id) {
            self.renew(now, &report);
        }
        self.instances.insert(id.ordinal, Instance { report, reported_at: now, streamed, left_at });
        Ok(())
    }

    fn renew(&mut self, now: u64, report: &Report) {
        let current = report.term == self.term;
        if current && report.released {
            (self.stopped_at, self.stopped_on) = (report.received, report.timeline);
            self.lease_until = now;
            return;
        }
        (self.lease_until, self.renewed) = (self.lease_until.max(now + report.granted_ms()), now);
        if self.system == 0 {
            self.system = report.system;
        }
        if !current || report.role() != Role::Primary {
            return;
        }
        (self.served, self.failed, self.sync) = (now, None, report.sync);
        if report.checkpointed {
            self.timeline = report.timeline;
        }
        for id in report.streaming.iter().filter(|id| !report.silent.contains(id)) {
            let instance = self.instances.get_mut(&id.ordinal).filter(|instance| instance.report.id == *id);
            if let Some(instance) = instance {
                instance.record_streaming(now);
            }
        }
        self.update_standbys(now, report.synced);
        self.update_streams(now, report);
    }

    /// Ends an expired lease, and gives it to the next primary if one can be chosen.
    fn update_lease(&mut self, now: u64) {
        if self.holder.is_some() && now >= self.lease_until {
            self.holder = None;
            self.term += 1;
            (self.opened, self.assigned_at, self.timeline) = (now, 0, 0);
        }
        if self.rebuilding {
            self.finish_rebuild(now);
        }
        if self.holder.is_none()
            && let Ok(next) = elect::next_primary(self, now)
        {
            self.holder = Some(next);
            self.lease_until = now + self.instance(next).map_or(LEASE_MS, |it| it.report.granted_ms());
        }
        let (expected, holder, last) = (self.expected, self.holder, self.last);
        self.instances.retain(|ordinal, instance| {
            let id = Some(instance.report.id);
            *ordinal < expected || instance.reported_at + FORGET_AFTER_MS >= now || id == holder || id == last
        });
    }

    fn assign(&mut self, now: u64, id: Id) -> Assignment {
        let mut assignment =
            Assignment { term: self.term, positions: self.positions(now), ..Assignment::default() };
        let Some(report) = self.instance(id).map(|instance| instance.report.clone()) else {
            return assignment;
        };
        if self.holder == Some(id) {
            let duty = self.duty(now, &report);
            if duty == Duty::Lead && self.assigned_at == 0 {
                self.start_leading(now, id);
            }
            self.founding |= duty == Duty::Found;
            assignment.set_duty(duty);
            assignment.lease_ms = self.lease_until.saturating_sub(now);
            assignment.standbys = self.standbys.last().cloned();
        } else if self.is_foreign(&report) {
            assignment.reason =
                "The volume contains data of another database. Attach the right volume, or an empty one"
                    .into();
        } else if let Some(primary) =
            self.holder.filter(|_| self.assigned_at > 0).and_then(|id| self.instance(id))
        {
            assignment.set_duty(Duty::Follow);
            assignment.primary = Some(self.upstream(&primary.report, id));
        } else {
            assignment.reason = self.reason(now);
        }
        assignment
    }

    fn memory(&self) -> Memory {
        let Self { epoch, term, system, .. } = *self;
        let last = self.holder.filter(|_| self.assigned_at > 0).map(|id| Leadership { epoch, term, id });
        Memory { epoch, system, last, longest_lease_ms: self.longest_lease_ms() }
    }

    /// The primary, as the standby `id` needs to know it.
    fn upstream(&self, primary: &Report, id: Id) -> Upstream {
        let streaming = self.streams(primary, id);
        Upstream {
            id: primary.id,
            address: primary.address.clone(),
            timeline: if primary.role() == Role::Primary { self.timeline } else { 0 },
            streaming,
            connected: streaming || primary.term == self.term && primary.catching_up.contains(&id),
            awaits: self.sync && self.standbys.iter().any(|set| set.members.contains(&id)),
            full: primary.full,
            has_feed: primary.streams.as_ref().is_some_and(|streams| streams.feeds.contains(&id.ordinal)),
        }
    }

    fn positions(&self, now: u64) -> BTreeMap<u32, u64> {
        let Some(Instance { report: primary, .. }) = self.serving_primary(now) else {
            return BTreeMap::new();
        };
        let follows = |report: &&Report| {
            self.streams(primary, report.id)
                && report.role() == Role::Standby
                && report.timeline == primary.timeline
        };
        let reports = self.instances.values().map(|instance| &instance.report);
        reports.filter(follows).map(|report| (report.id.ordinal, report.received)).collect()
    }

    fn streams(&self, primary: &Report, id: Id) -> bool {
        primary.term == self.term && primary.streaming.contains(&id)
    }

    /// The duty of the lease holder.
    fn duty(&mut self, now: u64, report: &Report) -> Duty {
        if report.system == 0 {
            // It has lost its data since it was chosen, unless the shard never had any.
            return if self.system == 0 { Duty::Found } else { Duty::Yield };
        }
        let timeout = START_TIMEOUT_MS.max(2 * report.granted_ms());
        let slow = self.assigned_at > 0 && now >= self.assigned_at.max(self.served) + timeout;
        if (report.leaving || slow) && self.assigned_at > 0 && elect::successor(self, now).is_some() {
            if !report.leaving {
                self.failed = Some(report.id);
            }
            return Duty::Yield;
        }
        Duty::Lead
    }

    /// Records the start of a primary, which may acknowledge writes from now on.
    fn start_leading(&mut self, now: u64, id: Id) {
        self.hand_over_streams(id);
        if self.last != Some(id) {
            self.primary_left_at = 0;
        }

        let before = self.renewed;
        (self.assigned_at, self.renewed, self.last) = (now, now, Some(id));
        (self.stopped_at, self.stopped_on, self.forced) = (0, 0, None);
        for instance in self.instances.values_mut() {
            if instance.report.id == id {
                (instance.streamed, instance.left_at) = (0, 0);
            } else if instance.streamed > 0 && instance.streamed + GRACE_MS >= before {
                // It has had no time to connect to the new primary.
                instance.streamed = now;
            }
        }
        self.forget_standbys();
        self.update_standbys(now, 0);
        self.await_electable(now);
    }

    fn reason(&self, now: u64) -> String {
        match (self.holder, elect::next_primary(self, now)) {
            (Some(holder), _) => format!("Instance {} is becoming the primary", holder.ordinal),
            (None, Err(waiting)) => waiting,
            (None, Ok(_)) => String::new(),
        }
    }
}
