//! Applies each command once, with sessions of members and idempotency keys of clients. This state is replicated and
//! part of every snapshot.
//!
//! A member resends a client's request until it has an answer, so after a change of leader the log may contain the
//! command twice. Each attempt carries a slot and the slot's sequence number, as in the sessions of NFSv4.1 (RFC 8881
//! §2.10.6.1). Only the last answer of each slot is stored.
//!
//! A *run* is the time from one start of a member to the next, and `boots` is its number. A *ticket* is the log index at
//! which a command was first applied. [`Once::begin`] is called before a command is applied, and [`Once::settle`] when the
//! state machine has its answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quartet_raft::{Index, LogTime, MemberId};

use super::envelope::{CommandId, Envelope};
use crate::state_machine::{Answer, At};
use crate::wire::{Failure, Key};

mod snapshot;
#[cfg(test)]
mod tests;

pub(super) use snapshot::OnceWire;

pub(super) type Outcome = Result<Bytes, Failure>;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Begin {
    /// A new command. Its log index is its ticket.
    Apply,
    /// Already applied, or refused permanently. Contains the result.
    Known(Outcome),
    /// Already applied, but not settled yet.
    Pending,
    /// The command is from an earlier run, from an earlier request of the slot, or from a member that was removed.
    /// No client waits for it.
    Stale,
}

#[derive(Debug, Default)]
pub(super) struct Once {
    runs: BTreeMap<MemberId, Run>,
    keys: BTreeMap<Arc<str>, KeyState>,
    expiries: BTreeSet<(LogTime, Arc<str>)>,
    /// The memory of the keys in `expiries`.
    key_bytes: u64,
    /// The commands and the key that wait for each ticket. Derived from the fields above.
    waiting: BTreeMap<Index, Waiting>,
    /// Tickets whose client stopped waiting in this step.
    released: BTreeSet<Index>,
}

/// The session of one run of a member.
#[derive(Debug, Default)]
struct Run {
    boots: u64,
    /// When this run of the member expires unless it sends something. None: it has expired.
    expires: Option<LogTime>,
    slots: BTreeMap<u32, Slot>,
}

#[derive(Debug)]
struct Slot {
    sequence: u64,
    progress: Progress<Outcome>,
}

impl Slot {
    /// The ticket that this slot waits for.
    fn ticket(&self) -> Option<Index> {
        match self.progress {
            Progress::Pending(ticket) => Some(ticket),
            Progress::Done(_) => None,
        }
    }
}

#[derive(Debug)]
struct KeyState {
    digest: [u8; 16],
    /// The answer, and when it expires.
    progress: Progress<(Box<[u8]>, LogTime)>,
}

#[derive(Clone, Debug)]
enum Progress<T> {
    Pending(Index),
    Done(T),
}

#[derive(Debug, Default)]
struct Waiting {
    commands: Vec<CommandId>,
    key: Option<Arc<str>>,
}

impl Once {
    /// Checks whether the command at `at` is new. `keys_max` limits the number of stored keys.
    pub(super) fn begin(&mut self, at: At, envelope: &Envelope, keys_max: usize) -> Begin {
        let command_id = envelope.command_id;
        let Some(run) = self.runs.get_mut(&command_id.member) else {
            return Begin::Stale;
        };
        if command_id.boots < run.boots {
            return Begin::Stale;
        }
        if command_id.boots > run.boots {
            let next = Run { boots: command_id.boots, ..Run::default() };
            let ended = std::mem::replace(run, next);
            self.end_run(command_id.member, &ended);
        }

        if let Some(slot) = self.run(&command_id).and_then(|run| run.slots.get(&command_id.slot)) {
            if command_id.sequence < slot.sequence {
                return Begin::Stale;
            }
            if command_id.sequence == slot.sequence {
                return match &slot.progress {
                    Progress::Pending(_) => Begin::Pending,
                    Progress::Done(outcome) => Begin::Known(outcome.clone()),
                };
            }
        }

        let progress = self.claim_key(at, envelope, keys_max);
        let begin = match &progress {
            Progress::Pending(ticket) if *ticket == at.index => Begin::Apply,
            Progress::Pending(_) => Begin::Pending,
            Progress::Done(outcome) => Begin::Known(outcome.clone()),
        };

        if let Progress::Pending(ticket) = progress {
            self.waiting.entry(ticket).or_default().commands.push(command_id);
        }
        self.fill_slot(command_id, progress);
        begin
    }

    /// Replaces the previous command of the slot.
    fn fill_slot(&mut self, command_id: CommandId, progress: Progress<Outcome>) {
        let Some(run) = self.run_mut(&command_id) else { return };
        let slot = Slot { sequence: command_id.sequence, progress };
        let Some(previous) = run.slots.insert(command_id.slot, slot) else { return };

        self.stop_waiting(&CommandId { sequence: previous.sequence, ..command_id }, &previous);
        // The member gave up the previous request. If it has a key, the client may still retry it and must find its
        // place.
        let is_keyed = |ticket: &Index| self.waiting.get(ticket).is_some_and(|waiting| waiting.key.is_some());
        self.released.extend(previous.ticket().filter(|ticket| !is_keyed(ticket)));
    }

    /// Whether this request, or another one with its key, was applied before.
    pub(super) fn knows(&self, Envelope { command_id, key, .. }: &Envelope) -> bool {
        let slot = self.run(command_id).and_then(|run| run.slots.get(&command_id.slot));
        slot.is_some_and(|slot| slot.sequence >= command_id.sequence)
            || key.as_ref().is_some_and(|key| self.keys.contains_key(key.name.as_str()))
    }

    pub(super) fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// The memory of the remembered answers to idempotency keys.
    pub(super) fn key_bytes(&self) -> u64 {
        self.key_bytes
    }

    /// The tickets that are not settled, each with its commands, and whether it has a key.
    pub(super) fn waits(&self) -> impl Iterator<Item = (Index, &[CommandId], bool)> {
        self.waiting.iter().map(|(ticket, waiting)| (*ticket, &waiting.commands[..], waiting.key.is_some()))
    }

    /// Whether this key is stored or there is room for it.
    pub(super) fn has_room_for(&mut self, now: LogTime, key: &Key, keys_max: usize) -> bool {
        self.remove_expired_keys(now);
        self.keys.len() < keys_max || self.keys.contains_key(key.name.as_str())
    }

    /// Looks up or stores the command's idempotency key. A new command is pending on its own ticket.
    fn claim_key(&mut self, at: At, envelope: &Envelope, keys_max: usize) -> Progress<Outcome> {
        let Some(key) = &envelope.key else {
            return Progress::Pending(at.index);
        };

        let has_room = self.has_room_for(at.time, key, keys_max);
        if let Some(known) = self.keys.get(key.name.as_str()) {
            if known.digest != key.digest {
                return Progress::Done(Err(Failure::KeyReused));
            }
            return match &known.progress {
                Progress::Pending(ticket) => Progress::Pending(*ticket),
                Progress::Done((body, _)) => Progress::Done(Ok(Bytes::copy_from_slice(body))),
            };
        }
        if !has_room {
            return Progress::Done(Err(Failure::Full));
        }

        let state = KeyState { digest: key.digest, progress: Progress::Pending(at.index) };
        let name = Arc::from(key.name.as_str());
        self.keys.insert(Arc::clone(&name), state);
        self.waiting.entry(at.index).or_default().key = Some(name);
        Progress::Pending(at.index)
    }

    /// Stores the answer to a ticket at `at`. Returns the commands that wait for it.
    ///
    /// An answer that is not `decided` frees the idempotency key, so that the client's retry is applied as a new command.
    pub(super) fn settle(
        &mut self,
        at: At,
        ticket: Index,
        answer: &Answer,
        key_lifetime_ms: u64,
    ) -> Vec<CommandId> {
        let Some(waiting) = self.waiting.remove(&ticket) else {
            return Vec::new();
        };

        for command_id in &waiting.commands {
            if let Some(slot) = self.slot_of(command_id) {
                slot.progress = Progress::Done(Ok(answer.body.clone()));
            }
        }

        if let Some(name) = waiting.key {
            if answer.decided {
                let expires = LogTime(at.time.0.saturating_add(key_lifetime_ms));
                if let Some(key) = self.keys.get_mut(&name) {
                    key.progress = Progress::Done((Box::from(&*answer.body), expires));
                    self.key_bytes += key_bytes(&name, &answer.body);
                    self.expiries.insert((expires, name));
                }
            } else {
                self.keys.remove(&name);
            }
        }
        waiting.commands
    }

    /// Any command shows that its member is still running.
    pub(super) fn extend_session(&mut self, command_id: &CommandId, expires: LogTime) {
        if let Some(run) = self.run_mut(command_id) {
            run.expires = Some(expires);
        }
    }

    /// Whether the run of this member lasts at least until `time` without further commands.
    pub(super) fn lasts_until(&self, command_id: &CommandId, time: LogTime) -> bool {
        self.run(command_id).is_some_and(|run| run.expires >= Some(time))
    }

    /// Whether this request is known and waits for its answer.
    pub(super) fn is_waiting(&self, command_id: &CommandId) -> bool {
        let slot = self.run(command_id).and_then(|run| run.slots.get(&command_id.slot));
        slot.is_some_and(|slot| slot.sequence == command_id.sequence && slot.ticket().is_some())
    }

    /// Returns the tickets that no command waits for any more, because their requests were given up or their members'
    /// runs ended.
    pub(super) fn abandoned(&mut self, now: LogTime) -> Vec<Index> {
        for run in self.runs.values_mut().filter(|run| run.expires.is_some_and(|at| at <= now)) {
            run.expires = None;
            self.released.extend(run.slots.values().filter_map(Slot::ticket));
        }

        let released = std::mem::take(&mut self.released);
        let is_wanted = |ticket: &Index| {
            let waiting = self.waiting.get(ticket);
            waiting.is_some_and(|waiting| {
                waiting.commands.iter().any(|command_id| self.lasts_until(command_id, now))
            })
        };
        released.into_iter().filter(|ticket| !is_wanted(ticket)).collect()
    }

    /// Removes the sessions of removed members and adds new members.
    pub(super) fn keep_members(&mut self, members: &BTreeSet<MemberId>) {
        let removed = self.runs.extract_if(.., |member, _| !members.contains(member));
        for (member, ended) in removed.collect::<Vec<_>>() {
            self.end_run(member, &ended);
        }
        for member in members {
            self.runs.entry(*member).or_default();
        }
    }

    fn end_run(&mut self, member: MemberId, ended: &Run) {
        for (number, slot) in &ended.slots {
            let command_id = CommandId { member, boots: ended.boots, slot: *number, sequence: slot.sequence };
            self.stop_waiting(&command_id, slot);
            self.released.extend(slot.ticket());
        }
    }

    /// The slot no longer waits for its ticket.
    fn stop_waiting(&mut self, command_id: &CommandId, slot: &Slot) {
        if let Some(waiting) = slot.ticket().and_then(|ticket| self.waiting.get_mut(&ticket)) {
            waiting.commands.retain(|other| other != command_id);
        }
    }

    fn run(&self, command_id: &CommandId) -> Option<&Run> {
        self.runs.get(&command_id.member).filter(|run| run.boots == command_id.boots)
    }

    fn run_mut(&mut self, command_id: &CommandId) -> Option<&mut Run> {
        self.runs.get_mut(&command_id.member).filter(|run| run.boots == command_id.boots)
    }

    fn slot_of(&mut self, command_id: &CommandId) -> Option<&mut Slot> {
        let run = self.run_mut(command_id)?;
        run.slots.get_mut(&command_id.slot).filter(|slot| slot.sequence == command_id.sequence)
    }

    pub(super) fn remove_expired_keys(&mut self, now: LogTime) {
        while let Some((expires, name)) = self.expiries.first() {
            if *expires > now {
                break;
            }
            if let Some(KeyState { progress: Progress::Done((body, _)), .. }) = self.keys.remove(name) {
                self.key_bytes -= key_bytes(name, &body);
            }
            self.expiries.pop_first();
        }
    }
}

/// Includes its places in two maps, whose nodes may be half empty.
fn key_bytes(name: &str, answer: &[u8]) -> u64 {
    (224 + name.len() + answer.len()) as u64
}
