//! Checks everything that members write, send and apply against Raft's safety properties (Raft dissertation, figure
//! 3.2).

mod disk_model;
mod disks;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use quartet_raft::{AppendOutcome, Body, Entry, Index, LogTime, MemberId, Message, Payload, Position, Term};
use quartet_replica::GroupId;
use quartet_replica::engine::Output;
use quartet_replica::store::{Batch, Record};
use quartet_replica::wire::PeerMessage;
use xxhash_rust::xxh3::xxh3_64;

use disk_model::DiskModel;
pub(crate) use disks::Undetected;

use crate::apply_log::Applied;
use crate::host::PausedTime;
use crate::invariant::{Invariant, Violation};
use crate::model::GroupModel;
use crate::queue::Micros;

type Verdict = Result<(), Violation>;

#[derive(Default)]
pub(crate) struct Observer {
    disks: BTreeMap<MemberId, DiskModel>,
    leaders: BTreeMap<(GroupId, Term), MemberId>,
    entries: BTreeMap<(GroupId, Index, Term), (Content, SoleWriter)>,
    committed: BTreeMap<GroupId, Vec<Committed>>,
    applied: BTreeMap<(GroupId, Index), (LogTime, u64)>,
    states: BTreeMap<(GroupId, Index), u64>,
    /// Digests of snapshots. All snapshots at the same index must be equal, whether taken or received.
    snapshot_digests: BTreeMap<(GroupId, Index), u64>,
    /// Maximum drift of clocks against real time.
    drift_ppm: u64,
    /// Maximum step of replicated time.
    step_max_us: u64,
    term_starts: BTreeMap<(GroupId, Term), TermStart>,
    pub(crate) elections: u64,
    pub(crate) snapshots: u64,
    pub(crate) received_packs: u64,
    pub(crate) configurations: u64,
}

/// The first entry of a leader: its timestamp, and when it was written.
#[derive(Clone, Copy)]
struct TermStart {
    of: MemberId,
    time: LogTime,
    since: ClockState,
}

/// Real time, and how long the member has been paused since its start.
#[derive(Clone, Copy)]
pub(crate) struct ClockState {
    pub(crate) now: Micros,
    pub(crate) paused_time: PausedTime,
}

/// The content of an entry when it was first written.
#[derive(Clone, Copy, PartialEq)]
struct Content {
    digest: u64,
    time: LogTime,
    term_before: Term,
}

/// The member that wrote an entry, as long as no other has.
type SoleWriter = Option<MemberId>;

#[derive(Clone, Copy)]
struct Committed {
    term: Term,
    /// The entry was committed in this term or an earlier one.
    by: Term,
}

fn violation(invariant: Invariant, detail: String) -> Verdict {
    Err(Violation::new(invariant, detail))
}

fn digest(entry: &Entry) -> u64 {
    match &entry.payload {
        Payload::Empty => 1,
        Payload::Configuration(configuration) => xxh3_64(format!("{configuration:?}").as_bytes()),
        Payload::Command(data) => xxh3_64(data),
    }
}

impl Observer {
    pub(crate) fn new(drift_ppm: u64, step_max_us: u64) -> Self {
        Self { drift_ppm, step_max_us, ..Self::default() }
    }

    pub(crate) fn output(&mut self, id: MemberId, output: &Output, clock: ClockState) -> Verdict {
        if let Some(batch) = &output.batch {
            self.check_batch(id, batch, clock)?;
        }
        for (to, message) in &output.send {
            match message {
                PeerMessage::Raft { group, message } => self.sent(id, *to, *group, message)?,
                // The snapshot contains applied entries. This may be the first message that reveals that they are
                // committed.
                PeerMessage::SnapshotChunk { group, term, meta, .. } => {
                    self.record_commit(id, *group, meta.last.index, *term)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn check_batch(&mut self, id: MemberId, batch: &Batch, clock: ClockState) -> Verdict {
        for record in &batch.records {
            match record {
                Record::HardState { group, state } => {
                    let before = self.written(id, *group).map_or_default(|stored| stored.hard_state);
                    if state.term < before.term {
                        let detail =
                            format!("{id} group {}: the term went back to {:?}", group.0, state.term);
                        return violation(Invariant::ElectionSafety, detail);
                    }
                    if state.term == before.term && before.vote.is_some() && state.vote != before.vote {
                        let detail = format!("{id} group {} voted twice in {:?}", group.0, state.term);
                        return violation(Invariant::ElectionSafety, detail);
                    }
                }
                Record::Entries { group, entries } => {
                    self.check_entries(id, *group, entries, clock)?;
                    self.record_truncation(id, *group, entries);
                }
                Record::Pack { .. } => self.received_packs += 1,
                Record::RemovePack { .. } => {}
                Record::Snapshot { group, meta, data } | Record::OwnSnapshot { group, meta, data, .. } => {
                    self.snapshots += 1;
                    let digest = xxh3_64(&data.clone().joined());
                    if *self.snapshot_digests.entry((*group, meta.last.index)).or_insert(digest) != digest {
                        let index = meta.last.index;
                        let detail = format!(
                            "{id} group {}: the snapshot at {index:?} differs from that of other members",
                            group.0
                        );
                        return violation(Invariant::StateMachineSafety, detail);
                    }
                    self.check_snapshot(id, *group, meta.last)?;
                    self.record_truncation_by_snapshot(id, *group, meta.last);
                }
            }
            self.disks.entry(id).or_default().written.apply(record);
        }
        let disk = self.disks.entry(id).or_default();
        // A member without a pack that it needs does not start, so the model need not know them.
        let records =
            batch.records.iter().filter(|it| !matches!(it, Record::Pack { .. } | Record::RemovePack { .. }));
        disk.unsynced.push_back((batch.number, records.cloned().collect()));
        Ok(())
    }

    /// Checks that a snapshot contains only committed entries, from the member's own log or another's.
    fn check_snapshot(&mut self, id: MemberId, group: GroupId, last: Position) -> Verdict {
        let holds = self.written(id, group).filter(|stored| stored.term_at(last.index) == Some(last.term));
        if let Some(by) = holds.map(|stored| stored.hard_state.term) {
            self.record_commit(id, group, last.index, by)?;
        }
        match self.committed_at(group, last.index) {
            Some(committed) if committed.term == last.term => Ok(()),
            _ => {
                let detail =
                    format!("{id} group {}: the snapshot at {last:?} contains uncommitted entries", group.0);
                violation(Invariant::StateMachineSafety, detail)
            }
        }
    }

    fn written(&self, id: MemberId, group: GroupId) -> Option<&GroupModel> {
        self.disks.get(&id)?.written.groups.get(&group)
    }

    /// Checks that entries match all others with the same index and term, and replace no committed entry.
    fn check_entries(
        &mut self,
        id: MemberId,
        group: GroupId,
        entries: &[Entry],
        clock: ClockState,
    ) -> Verdict {
        let stored = self.written(id, group);
        let Some(first) = entries.first() else { return Ok(()) };
        let before = stored.and_then(|stored| stored.term_at(Index(first.index.0 - 1)));
        let Some(mut term_before) = before.or((first.index == Index(1)).then_some(Term(0))) else {
            let detail = format!("{id} group {}: gap in the log before {:?}", group.0, first.index);
            return violation(Invariant::LogMatching, detail);
        };
        let mut new_entries = Vec::new();
        let mut time_before = stored
            .and_then(|stored| stored.entry(Index(first.index.0 - 1)).map(|entry| entry.time))
            .unwrap_or_default();
        for entry in entries {
            let content = Content { digest: digest(entry), time: entry.time, term_before };
            let at = (group, entry.index, entry.term);
            let (known, sole_writer) = self.entries.get(&at).copied().unwrap_or((content, Some(id)));
            let sole_writer = sole_writer.filter(|sole_writer| *sole_writer == id);
            if self.entries.insert(at, (known, sole_writer)).is_none() {
                if matches!(entry.payload, Payload::Configuration(_)) {
                    self.configurations += 1;
                }
                new_entries.push(entry);
            }
            if known != content {
                let detail = format!(
                    "{id} group {}: entry {:?} differs from that of other members",
                    group.0,
                    entry.position()
                );
                return violation(Invariant::LogMatching, detail);
            }
            if entry.time < time_before {
                let detail = format!("{id} group {}: log time goes back at {:?}", group.0, entry.index);
                return violation(Invariant::LogTime, detail);
            }
            (term_before, time_before) = (entry.term, entry.time);
        }
        self.check_committed(id, group, entries)?;
        new_entries.into_iter().try_for_each(|entry| self.check_time(id, group, entry, clock))
    }

    /// Checks the log time of an entry that no member had before, so that its leader wrote it. Time follows the
    /// leader's clock. It may advance by one step for each pause, and by one more for a pause before the first entry.
    fn check_time(&mut self, of: MemberId, group: GroupId, entry: &Entry, clock: ClockState) -> Verdict {
        let start = TermStart { of, time: entry.time, since: clock };
        let start = *self.term_starts.entry((group, entry.term)).or_insert(start);
        let paused_time = clock.paused_time.us.saturating_sub(start.since.paused_time.us);
        let active_us = (clock.now - start.since.now).saturating_sub(paused_time);
        let steps = clock.paused_time.times.saturating_sub(start.since.paused_time.times) + 1;
        let may = active_us + active_us * self.drift_ppm / 1_000_000 + steps * self.step_max_us + 10_000;
        if entry.time.0.saturating_sub(start.time.0) * 1000 > may {
            let detail = format!(
                "the leader of group {} in {:?} wrote log time {} ms after {} ms, but ran for only {active_us} us",
                group.0, entry.term, entry.time.0, start.time.0,
            );
            return violation(Invariant::LogTime, detail);
        }
        Ok(())
    }

    fn record_truncation(&mut self, id: MemberId, group: GroupId, entries: &[Entry]) {
        let Some(disk) = self.disks.get_mut(&id) else { return };
        let Some(stored) = disk.written.groups.get(&group) else { return };
        if let Some(first) = entries.first()
            && first.index <= stored.last().index
        {
            disk.truncations.entry(group).or_default().push((stored.hard_state.term, first.index));
        }
    }

    /// Entries that conflict with a snapshot were acknowledged to leaders before the one that committed the snapshot.
    fn record_truncation_by_snapshot(&mut self, id: MemberId, group: GroupId, last: Position) {
        let by = self.committed_at(group, last.index).map(|committed| committed.by);
        let (Some(by), Some(disk)) = (by, self.disks.get_mut(&id)) else { return };
        let held = disk.written.groups.get(&group).and_then(|stored| stored.term_at(last.index));
        if held.is_some_and(|term| term != last.term) {
            disk.truncations.entry(group).or_default().push((by, last.index));
        }
    }

    /// Whether `id` may acknowledge in `term` that its disk has the leader's log up to `index`. While an acknowledgment
    /// waited for the disk, a later leader may have replaced these entries.
    fn may_acknowledge(&self, id: MemberId, group: GroupId, term: Term, index: Index) -> bool {
        let disk = self.disks.get(&id);
        let Some(stored) = disk.and_then(|disk| disk.durable.groups.get(&group)) else {
            return index == Index(0) && term == Term(0);
        };
        if stored.hard_state.term < term {
            return false;
        }
        let leader = self.leaders.get(&(group, term)).and_then(|leader| self.written(*leader, group));
        let expected =
            leader.filter(|leader| leader.hard_state.term == term).and_then(|it| it.term_at(index));
        let holds = match stored.term_at(index) {
            _ if index <= stored.snapshot.last.index => true,
            Some(held) => expected.is_none_or(|expected| expected == held),
            None => false,
        };
        let truncations = disk.and_then(|disk| disk.truncations.get(&group));
        holds
            || truncations
                .is_some_and(|truncations| truncations.iter().any(|(by, from)| *by > term && *from <= index))
    }

    /// Checks that no committed entry is replaced. Every leader since the commit has the entry, so members that accept
    /// entries from them keep it. Only late messages of earlier leaders may remove it, from members that did not count
    /// for the commit.
    fn check_committed(&self, id: MemberId, group: GroupId, entries: &[Entry]) -> Verdict {
        let Some(stored) = self.written(id, group) else { return Ok(()) };
        let committed = |index| {
            self.committed_at(group, index).filter(|committed| committed.by <= stored.hard_state.term)
        };
        for entry in entries {
            if committed(entry.index).is_some_and(|committed| committed.term != entry.term) {
                let (term, at) = (stored.hard_state.term, entry.position());
                let detail =
                    format!("{id} group {} replaced a committed entry by {at:?} in {term:?}", group.0);
                return violation(Invariant::LeaderCompleteness, detail);
            }
        }
        let Some(cut) = entries.last().map(|last| last.index.next()) else { return Ok(()) };
        if committed(cut).is_some_and(|committed| stored.term_at(cut) == Some(committed.term)) {
            let detail = format!("{id} group {} truncated the committed {cut:?}", group.0);
            return violation(Invariant::LeaderCompleteness, detail);
        }
        Ok(())
    }

    fn committed_at(&self, group: GroupId, index: Index) -> Option<Committed> {
        let at = usize::try_from(index.0.checked_sub(1)?).ok()?;
        self.committed.get(&group)?.get(at).copied()
    }

    fn sent(&mut self, id: MemberId, to: MemberId, group: GroupId, message: &Message) -> Verdict {
        match &message.body {
            Body::Append { commit, .. } => {
                self.check_leader(id, group, message.term)?;
                self.record_commit(id, group, *commit, message.term)
            }
            Body::AppendReply { outcome: AppendOutcome::Matched(index), .. } => {
                if !self.may_acknowledge(id, group, message.term, *index) {
                    let detail =
                        format!("{id} group {} acknowledged {index:?}, which is not on its disk", group.0);
                    return violation(Invariant::Durability, detail);
                }
                Ok(())
            }
            Body::VoteReply { granted: true } => {
                let stored = self.disks.get(&id).and_then(|disk| disk.durable.groups.get(&group));
                let durable = stored.map_or_default(|stored| stored.hard_state);
                if durable.term < message.term || (durable.term == message.term && durable.vote != Some(to)) {
                    let detail = format!("{id} group {} sent a vote that is not on its disk", group.0);
                    return violation(Invariant::Durability, detail);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn check_leader(&mut self, id: MemberId, group: GroupId, term: Term) -> Verdict {
        if let Some(leader) = self.leaders.get(&(group, term)) {
            if *leader != id {
                let detail = format!("{leader} and {id} both lead group {} in {term:?}", group.0);
                return violation(Invariant::ElectionSafety, detail);
            }
            return Ok(());
        }
        self.leaders.insert((group, term), id);
        self.elections += 1;
        let (Some(stored), Some(committed)) = (self.written(id, group), self.committed.get(&group)) else {
            return Ok(());
        };
        for (index, entry) in (1..).map(Index).zip(committed).filter(|(_, entry)| entry.by < term) {
            if index > stored.snapshot.last.index && stored.term_at(index) != Some(entry.term) {
                let detail =
                    format!("{id} leads group {} in {term:?} without the committed {index:?}", group.0);
                return violation(Invariant::LeaderCompleteness, detail);
            }
        }
        Ok(())
    }

    /// Records that `id` treats its log up to `index` as committed.
    fn record_commit(&mut self, id: MemberId, group: GroupId, index: Index, by: Term) -> Verdict {
        let Some(stored) = self.disks.get(&id).and_then(|disk| disk.written.groups.get(&group)) else {
            return Ok(());
        };
        let committed = self.committed.entry(group).or_default();
        if let (Some(term), Some(known)) = (
            stored.term_at(index),
            usize::try_from(index.0).ok().and_then(|at| committed.get(at.checked_sub(1)?)),
        ) && known.term != term
        {
            let detail = format!("{id} group {} committed a different entry at {index:?}", group.0);
            return violation(Invariant::StateMachineSafety, detail);
        }
        while (committed.len() as u64) < index.0 {
            let next = Index(committed.len() as u64 + 1);
            let Some(term) = stored.term_at(next) else { break };
            committed.push(Committed { term, by });
        }
        Ok(())
    }

    pub(crate) fn applied(&mut self, id: MemberId, applied: &Applied, now: Micros) -> Verdict {
        let Applied { group, index, time, command, state } = *applied;
        let term = self.written(id, group).map_or_default(|stored| stored.hard_state.term);
        self.record_commit(id, group, index, term)?;
        let known = *self.applied.entry((group, index)).or_insert((time, command));
        if known != (time, command) {
            let detail = format!("{id} group {} applied a different command at {index:?}", group.0);
            return violation(Invariant::StateMachineSafety, detail);
        }
        if let Some(state) = state
            && *self.states.entry((group, index)).or_insert(state) != state
        {
            let detail = format!("{id} group {} has a different state after {index:?}", group.0);
            return violation(Invariant::StateMachineSafety, detail);
        }
        if time.0 * 1000 > now + now * self.drift_ppm / 1_000_000 + 1000 {
            let detail = format!("the log time of group {} is {} ms after only {now} us", group.0, time.0);
            return violation(Invariant::LogTime, detail);
        }
        Ok(())
    }
}
