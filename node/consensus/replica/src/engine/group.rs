//! One Raft group of this member: the Raft core, the state machine, and the code that connects them.
//!
//! [`propose`] puts commands into the log, and [`apply`] passes committed ones to the state machine.
//! [`Group::apply_effects`] does what Raft asks for after each step.

mod apply;
mod propose;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quartet_raft::{
    Effects, Entry, Index, Input, LogTime, MemberId, Proposal, Raft, ReadId, Refusal, Role, Term,
};

use super::EngineSettings;
use super::broken::BrokenRule;
use super::clock::LogClock;
use super::envelope::CommandId;
use super::once::Once;
use super::orphans::Orphans;
use super::outbox::Outbox;
use super::packs::{Packs, files_of};
use super::receiving::{Incoming, RefusedSnapshot};
use super::state::{OwnSnapshot, Saved, Skipped, State};
use super::transfer::Outgoing;
use crate::GroupId;
use crate::blobs::Reply;
use crate::state_machine::{CorruptSnapshot, StateMachine};
use crate::store::{OpenedGroup, Record};
use crate::wire::{Failure, PeerMessage};

/// Where a reply goes: to a pending request of this member, or to another member.
///
/// A peer's `id` is the ID of its forward, except with the outcome of an applied command. The log does not contain the
/// forward's ID, so that outcome carries the command's sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Requester {
    Here { sequence: u64 },
    Peer { member: MemberId, id: u64 },
}

/// A command that has not been proposed yet.
pub(super) struct PendingCommand {
    /// Used only for a refusal. The outcome of an applied command is addressed by its ID.
    pub(super) requester: Requester,
    pub(super) command_id: CommandId,
    /// The encoded envelope.
    pub(super) entry: Bytes,
}

pub(super) struct Group<S> {
    pub(super) id: GroupId,
    pub(super) settings: Arc<EngineSettings>,
    pub(super) raft: Raft,
    pub(super) machine: S,
    pub(super) once: Once,
    /// Set while this member leads.
    clock: Option<LogClock>,
    /// The latest replicated time that this member proposed as the leader.
    proposed_time: LogTime,
    /// The leader proposes nothing until then, for a backup.
    pub(super) paused_until: Duration,
    pub(super) applied: Index,
    pub(super) applied_time: LogTime,
    /// Size of the entries applied since the last snapshot was started.
    pub(super) log_bytes: u64,
    /// Size of the entries that are not applied yet. Includes replaced ones until the whole log is applied.
    pub(super) unapplied_bytes: u64,
    /// The term of the last entry.
    last_term: Term,
    /// The value of `last_term` before its last change.
    pub(super) previous_term: Term,
    /// The snapshot on disk.
    pub(super) saved: Saved,
    pub(super) packs: Packs,
    /// This member's own snapshot that is being written.
    pub(super) snapshot_pending: Option<OwnSnapshot>,
    /// Set if the volume had no room for the last snapshot.
    pub(super) skipped: Option<Skipped>,
    /// The last index of the newest snapshot that was sent to the disk, whether taken here or received. An older one
    /// must not follow: it would replace the newer one without the log that belongs to it.
    pub(super) snapshot_submitted: Index,
    /// Commands for the next proposal.
    pub(super) commands: Vec<PendingCommand>,
    /// Size of `commands`.
    pub(super) admitted_bytes: u64,
    pub(super) orphans: Orphans,
    /// Queries for the next read confirmation.
    pub(super) queries: Vec<(Requester, Bytes)>,
    next_read: u64,
    /// Queries that wait for a read confirmation.
    reads: BTreeMap<ReadId, Vec<(Requester, Bytes)>>,
    /// Since when the group has had no known leader.
    pub(super) leaderless_since: Option<Duration>,
    /// Snapshots that are being sent, by their receiver.
    pub(super) outgoing: BTreeMap<MemberId, Outgoing>,
    /// The snapshot that is being received.
    pub(super) incoming: Option<Incoming>,
    /// The state of received snapshots that are being written, by their last index.
    pub(super) received: BTreeMap<Index, State<S>>,
    pub(super) refused: Option<RefusedSnapshot>,
}

impl EngineSettings {
    pub(super) fn raft_of(&self, group: GroupId) -> quartet_raft::Settings {
        quartet_raft::Settings { seed: self.raft.seed ^ (u64::from(group.0) << 32), ..self.raft.clone() }
    }
}

impl<S: StateMachine> Group<S> {
    pub(super) fn open(
        id: GroupId,
        member: MemberId,
        settings: Arc<EngineSettings>,
        opened: OpenedGroup,
        machine: S,
        now: Duration,
    ) -> Result<Self, CorruptSnapshot> {
        let meta = opened.recovered.snapshot.clone();
        let snapshot_bytes = opened.snapshot.len() as u64;
        let mut state = if meta.last.index > Index(0) {
            State::decode(opened.snapshot.into(), machine)?
        } else {
            State { once: Once::default(), machine }
        };

        if let Some(blobs) = state.machine.blobs_mut() {
            blobs.find(&opened.packs, None)?;
        }
        let mut packs = Packs::new(id, &opened.packs);
        packs.saved(files_of(&state.machine));

        let raft_settings = settings.raft_of(id);
        let unapplied_bytes = entry_bytes(&opened.recovered.entries);
        let saved = Saved { snapshot_bytes, state_bytes: state.bytes() };
        let raft = Raft::new(member, raft_settings, opened.recovered);

        Ok(Self {
            id,
            settings,
            last_term: raft.last().term,
            previous_term: raft.last().term,
            raft,
            machine: state.machine,
            once: state.once,
            clock: None,
            proposed_time: LogTime::default(),
            paused_until: Duration::ZERO,
            applied: meta.last.index,
            applied_time: meta.time,
            log_bytes: 0,
            unapplied_bytes,
            saved,
            packs,
            snapshot_pending: None,
            skipped: None,
            snapshot_submitted: meta.last.index,
            commands: Vec::new(),
            admitted_bytes: 0,
            orphans: Orphans::default(),
            queries: Vec::new(),
            next_read: 0,
            reads: BTreeMap::new(),
            leaderless_since: Some(now),
            outgoing: BTreeMap::new(),
            incoming: None,
            received: BTreeMap::new(),
            refused: None,
        })
    }

    pub(super) fn leads(&self) -> bool {
        self.raft.standing().role == Role::Leader
    }

    pub(super) fn leader(&self) -> Option<MemberId> {
        self.raft.standing().leader
    }

    /// Runs a step of the Raft core and applies its effects.
    pub(super) fn step(&mut self, now: Duration, input: Input, out: &mut Outbox) -> Result<(), Refusal> {
        let effects = self.raft.step(input)?;
        self.apply_effects(now, effects, out);
        Ok(())
    }

    /// Puts the records and messages of a Raft step into the outbox, applies committed entries, and answers queries.
    pub(super) fn apply_effects(&mut self, now: Duration, effects: Effects, out: &mut Outbox) {
        if self.raft.last().term != self.last_term {
            self.previous_term = std::mem::replace(&mut self.last_term, self.raft.last().term);
        }

        if let Some(state) = effects.hard_state {
            out.records.push(Record::HardState { group: self.id, state });
        }
        if let Some(last) = effects.append.last() {
            self.unapplied_bytes += entry_bytes(&effects.append);
            out.positions.push((self.id, last.position()));
            out.records.push(Record::Entries { group: self.id, entries: effects.append });
        }

        let framed = |(to, message)| (to, PeerMessage::Raft { group: self.id, message });
        out.send.extend(effects.send.into_iter().map(framed));
        out.send_durable.extend(effects.send_durable.into_iter().map(framed));

        if let Some(standing) = effects.standing {
            self.update_role(now, standing.role == Role::Leader, standing.leader.is_some());
            out.changed_groups.push(self.id);
        }

        for entry in effects.apply {
            self.apply(entry, out);
        }
        if self.applied == self.raft.last().index {
            self.unapplied_bytes = 0;
        }

        // All entries up to the read index are applied by now.
        let time = self.read_clock(now);
        for (read, _) in effects.reads {
            self.answer_queries(now, time, read, out);
        }
        for read in effects.lost_reads {
            self.refuse_queries(read, out);
        }

        for to in effects.snapshots {
            self.begin_transfer(to, out);
        }
        self.take_snapshot_if_due(false, out);
    }

    fn update_role(&mut self, now: Duration, leads: bool, leader_known: bool) {
        if !leads {
            self.clock = None;
            self.paused_until = Duration::ZERO;
            self.outgoing.clear();
            self.orphans = Orphans::default();
        } else if self.clock.is_none() {
            self.start_leading(now);
        }

        self.leaderless_since = if leader_known { None } else { Some(self.leaderless_since.unwrap_or(now)) };
    }

    /// Continues replicated time from the last entry of the log.
    fn start_leading(&mut self, now: Duration) {
        self.orphans.takeover = self.machine.cancels_waits().then(|| self.raft.last().index);

        let uses_own_clock = self.settings.breaks(BrokenRule::StampByOwnClock);
        let last_time = if uses_own_clock { LogTime(now.as_secs() * 1000) } else { self.raft.last_time() };
        let may_leap = self.settings.breaks(BrokenRule::LeapInTime);
        let step_max = if may_leap { Duration::MAX } else { self.settings.time_step_max };
        self.proposed_time = last_time;
        self.clock = Some(LogClock::starting_at(last_time, now, step_max));
    }

    /// Passes all new commands and queries to the Raft core, in one step each.
    pub(super) fn flush(&mut self, now: Duration, out: &mut Outbox) {
        self.propose(now, out);
        self.start_read(now, out);
    }

    /// Asks Raft to confirm the leadership, once for all new queries.
    fn start_read(&mut self, now: Duration, out: &mut Outbox) {
        if self.queries.is_empty() {
            return;
        }

        let queries = std::mem::take(&mut self.queries);
        let read = ReadId(self.next_read);
        self.next_read += 1;

        // Inserted before the step, because a single voter is confirmed within it.
        self.reads.insert(read, queries);
        if self.step(now, Input::Read(read), out).is_err() {
            self.refuse_queries(read, out);
        }
    }

    /// Answers the queries that waited for the confirmation `read`.
    fn answer_queries(&mut self, now: Duration, time: LogTime, read: ReadId, out: &mut Outbox) {
        for (requester, query) in self.reads.remove(&read).unwrap_or_default() {
            let reply = match self.answer_applied(now, &query) {
                Some(applied) => Reply::Ready(applied),
                None => self.machine.attach(self.machine.query(time, &query)),
            };
            out.reply(requester, reply);
        }
    }

    fn refuse_queries(&mut self, read: ReadId, out: &mut Outbox) {
        for (requester, _) in self.reads.remove(&read).unwrap_or_default() {
            out.replies.push((requester, Err(Failure::Unavailable)));
        }
    }

    /// Gives up the leadership. The group gets no ticks until it may lead again.
    pub(super) fn step_down(&mut self, now: Duration, out: &mut Outbox) {
        // Never refused.
        let _ = self.step(now, Input::StepDown, out);
    }

    /// Runs a Raft tick. `is_full`: commands were refused for lack of room since the last tick.
    pub(super) fn tick(&mut self, now: Duration, is_full: bool, out: &mut Outbox) {
        // Never refused.
        let _ = self.step(now, Input::Tick, out);
        self.retry_skipped_snapshot(out);
        self.tidy_packs(out);
        self.advance_time(now, is_full, out);
    }

    /// The leader proposes an empty command if something waits for replicated time.
    fn advance_time(&mut self, now: Duration, is_full: bool, out: &mut Outbox) {
        // Expired keys and IDs give their room back only when time advances.
        let may_free = is_full && self.size().bytes() > 0;
        let Some(deadline) = self.machine.deadline().or(may_free.then_some(LogTime(u64::MAX))) else {
            self.read_clock(now);
            return;
        };
        if !self.leads() {
            return;
        }

        let time = self.read_clock(now);
        let has_reached_deadline = deadline <= time && self.proposed_time < deadline;
        let is_due = has_reached_deadline || time.0 >= self.proposed_time.0 + TIME_COMMIT_MS;
        if is_due && now >= self.paused_until {
            let proposal = Proposal { time, data: Bytes::new() };
            if self.step(now, Input::Propose(vec![proposal]), out).is_ok() {
                self.proposed_time = time;
            }
        }
    }

    /// The current replicated time. It advances only while this member leads.
    fn read_clock(&mut self, now: Duration) -> LogTime {
        self.clock.as_mut().map_or(self.proposed_time, |clock| clock.read(now))
    }
}

/// Interval at which replicated time is committed while something waits for it. A change of leader delays expiries by
/// at most this.
const TIME_COMMIT_MS: u64 = 1000;

fn entry_bytes(entries: &[Entry]) -> u64 {
    entries.iter().map(|entry| entry.size_bytes() as u64).sum()
}

fn after(time: LogTime, duration: Duration) -> LogTime {
    LogTime(time.0.saturating_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)))
}
