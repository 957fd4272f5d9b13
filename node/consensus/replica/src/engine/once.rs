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

use super::envelope::{Envelope, Session};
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
    /// The sessions and the key that wait for each ticket. Derived from the fields above.
    waiting: BTreeMap<Index, Waiting>,
    /// Tickets whose client stopped waiting in this step.
    released: BTreeSet<Index>,
}

/// The sessions of one run of a member.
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
    sessions: Vec<Session>,
    key: Option<Arc<str>>,
}

impl Once {
    /// Checks whether the command at `at` is new. `keys_max` limits the number of stored keys.
    pub(super) fn begin(&mut self, at: At, envelope: &Envelope, keys_max: usize) -> Begin {
        let session = envelope.session;
        let Some(run) = self.runs.get_mut(&session.member) else {
            return Begin::Stale;
        };
        if session.boots < run.boots {
            return Begin::Stale;
        }
        if session.boots > run.boots {
            let next = Run { boots: session.boots, ..Run::default() };
            let ended = std::mem::replace(run, next);
            self.end_run(session.member, &ended);
        }

        if let Some(slot) = self.run(&session).and_then(|run| run.slots.get(&session.slot)) {
            if session.sequence < slot.sequence {
                return Begin::Stale;
            }
            if session.sequence == slot.sequence {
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
            self.waiting.entry(ticket).or_default().sessions.push(session);
        }
        self.fill_slot(session, progress);
        begin
    }

    /// Replaces the previous request of the session's slot.
    fn fill_slot(&mut self, session: Session, progress: Progress<Outcome>) {
        let Some(run) = self.run_mut(&session) else { return };
        let slot = Slot { sequence: session.sequence, progress };
        let Some(previous) = run.slots.insert(session.slot, slot) else { return };

        self.stop_waiting(&Session { sequence: previous.sequence, ..session }, &previous);
        // The member gave up the previous request. If it has a key, the client may still retry it and must find its
        // place.
        let is_keyed = |ticket: &Index| self.waiting.get(ticket).is_some_and(|waiting| waiting.key.is_some());
        self.released.extend(previous.ticket().filter(|ticket| !is_keyed(ticket)));
    }

    /// Whether this request, or another one with its key, was applied before.
    pub(super) fn knows(&self, Envelope { session, key, .. }: &Envelope) -> bool {
        let slot = self.run(session).and_then(|run| run.slots.get(&session.slot));
        slot.is_some_and(|slot| slot.sequence >= session.sequence)
            || key.as_ref().is_some_and(|key| self.keys.contains_key(key.name.as_str()))
    }

    pub(super) fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// The memory of the remembered answers to idempotency keys.
    pub(super) fn key_bytes(&self) -> u64 {
        self.key_bytes
    }

    /// The tickets that are not settled, each with its sessions, and whether it has a key.
    pub(super) fn waits(&self) -> impl Iterator<Item = (Index, &[Session], bool)> {
        self.waiting.iter().map(|(ticket, waiting)| (*ticket, &waiting.sessions[..], waiting.key.is_some()))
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

    /// Stores the answer to a ticket at `at`. Returns the sessions that wait for it.
    ///
    /// An answer that is not `decided` frees the idempotency key, so that the client's retry is applied as a new command.
    pub(super) fn settle(
        &mut self,
        at: At,
        ticket: Index,
        answer: &Answer,
        key_lifetime_ms: u64,
    ) -> Vec<Session> {
        let Some(waiting) = self.waiting.remove(&ticket) else {
            return Vec::new();
        };

        for session in &waiting.sessions {
            if let Some(slot) = self.slot_of(session) {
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
        waiting.sessions
    }

    /// Extends the member's whole run, not only this session: any command shows that the member is still running.
    pub(super) fn extend_session(&mut self, session: &Session, expires: LogTime) {
        if let Some(run) = self.run_mut(session) {
            run.expires = Some(expires);
        }
    }

    /// Whether the run of this member lasts at least until `time` without further commands.
    pub(super) fn lasts_until(&self, session: &Session, time: LogTime) -> bool {
        self.run(session).is_some_and(|run| run.expires >= Some(time))
    }

    /// Whether this request is known and waits for its answer.
    pub(super) fn is_waiting(&self, session: &Session) -> bool {
        let slot = self.run(session).and_then(|run| run.slots.get(&session.slot));
        slot.is_some_and(|slot| slot.sequence == session.sequence && slot.ticket().is_some())
    }

    /// Returns the tickets that no session waits for any more, because their requests were given up or their members'
    /// runs ended.
    pub(super) fn abandoned(&mut self, now: LogTime) -> Vec<Index> {
        for run in self.runs.values_mut().filter(|run| run.expires.is_some_and(|at| at <= now)) {
            run.expires = None;
            self.released.extend(run.slots.values().filter_map(Slot::ticket));
        }

        let released = std::mem::take(&mut self.released);
        let is_wanted = |ticket: &Index| {
            let waiting = self.waiting.get(ticket);
            waiting
                .is_some_and(|waiting| waiting.sessions.iter().any(|session| self.lasts_until(session, now)))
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
            let session = Session { member, boots: ended.boots, slot: *number, sequence: slot.sequence };
            self.stop_waiting(&session, slot);
            self.released.extend(slot.ticket());
        }
    }

    /// The slot no longer waits for its ticket.
    fn stop_waiting(&mut self, session: &Session, slot: &Slot) {
        if let Some(waiting) = slot.ticket().and_then(|ticket| self.waiting.get_mut(&ticket)) {
            waiting.sessions.retain(|other| other != session);
        }
    }

    fn run(&self, session: &Session) -> Option<&Run> {
        self.runs.get(&session.member).filter(|run| run.boots == session.boots)
    }

    fn run_mut(&mut self, session: &Session) -> Option<&mut Run> {
        self.runs.get_mut(&session.member).filter(|run| run.boots == session.boots)
    }

    fn slot_of(&mut self, session: &Session) -> Option<&mut Slot> {
        let run = self.run_mut(session)?;
        run.slots.get_mut(&session.slot).filter(|slot| slot.sequence == session.sequence)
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
