//! Runs the cache of each member beside its engine, with the same network, clocks and restarts.
//!
//! The engine's own reads confirm homes. This tests the cache with real elections and membership changes. Clients send
//! requests continuously and never retry: if an answer is lost, the outcome is unknown.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quartet_cache::message::{Kind, Message, Recall, Recalled};
use quartet_cache::{Cache, Effect, Failure, Found, Limits, NewValue, Outcome, Response};
use quartet_history::cache::{CacheAnswer, CacheOperation, CacheRequest, check};
use quartet_history::{Operation, Outcome as Known};
use quartet_raft::{Index, MemberId, Role, Standing};
use quartet_replica::GroupId;
use quartet_replica::engine::{Event, GroupReport, Request, RequestId};
use quartet_replica::wire::Failure as Failed;

use super::{SimEvent, Verdict, World};
use crate::invariant::{Invariant, with_history};
use crate::queue::Micros;

const KEYS: u64 = 4;
const TIMEOUT: Duration = Duration::from_secs(8);
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval of delivery attempts to a paused member, whose messages wait in its socket.
const PAUSED_RETRY_US: Micros = 10_000;

#[derive(Default)]
pub(crate) struct CacheState {
    /// Each host's cache, and the run of the process that it belongs to.
    caches: BTreeMap<u16, (u64, Cache)>,
    rounds: BTreeMap<RequestId, Round>,
    pending: BTreeMap<(u16, u64, u64), CacheOperation>,
    /// Outcomes that arrived while the request was being made.
    early: BTreeMap<(u16, u64, u64), Outcome>,
    history: Vec<CacheOperation>,
    /// When each host's cache wakes up next.
    wakes: BTreeMap<u16, Micros>,
    next_value: u64,
}

/// A read that asks a quorum to confirm a home.
struct Round {
    host: u16,
    boot: u64,
    group: GroupId,
    term: u64,
    since: Duration,
}

#[expect(clippy::large_enum_variant, reason = "boxed in the event queue")]
pub(crate) enum CacheEvent {
    /// A client sends a request to a random member.
    Request,
    Deliver {
        from: MemberId,
        to: MemberId,
        boot: u64,
        kind: Kind,
    },
    Wake {
        host: u16,
        boot: u64,
    },
    Confirmed {
        round: RequestId,
        answered: bool,
    },
}

impl World {
    pub(super) fn start_cache(&mut self, ordinal: u16, id: MemberId, boot: u64) {
        if !self.profile.caches {
            return;
        }
        let limits = Limits { bytes_max: 8 << 10, lease: Duration::from_millis(self.rng.between(100, 2000)) };
        let first_id = self.rng.next() >> 32 << 31;
        self.cache_state.caches.insert(ordinal, (boot, Cache::new(id, limits, first_id)));
        self.cache_state.wakes.remove(&ordinal);
    }

    pub(super) fn handle_cache_event(&mut self, event: CacheEvent) {
        match event {
            CacheEvent::Request => self.request_from_cache(),
            CacheEvent::Deliver { from, to, boot, kind } => {
                if !self.network.reaches(from.ordinal, to.ordinal) {
                    return;
                }
                let there = self.hosts.get(&to.ordinal).filter(|host| host.id == to && host.boot == boot);
                let Some(host) = there else { return };
                if host.is_serving() {
                    let message = Message::from(kind);
                    self.step_cache(to.ordinal, |cache, now| cache.receive(now, from, message));
                } else {
                    let again = CacheEvent::Deliver { from, to, boot, kind };
                    self.after(PAUSED_RETRY_US, SimEvent::Cache(Box::new(again)));
                }
            }
            CacheEvent::Wake { host, boot } => {
                self.cache_state.wakes.remove(&host);
                match self.hosts.get(&host).filter(|host| host.boot == boot) {
                    Some(alive) if alive.is_serving() => self.step_cache(host, Cache::tick),
                    Some(_) => {
                        self.after(
                            PAUSED_RETRY_US,
                            SimEvent::Cache(Box::new(CacheEvent::Wake { host, boot })),
                        );
                    }
                    None => {}
                }
            }
            CacheEvent::Confirmed { round, answered } => self.confirm_cache(round, answered),
        }
    }

    /// Must run before answers are handled: the runtime also reports changes of leaders first.
    pub(super) fn update_cache_leaders(&mut self, ordinal: u16, standings: &[(GroupId, Standing)]) {
        for (group, standing) in standings {
            let (partition, term) = (u32::from(group.0), standing.term.0);
            let leader =
                standing.leader.filter(|_| standing.role != Role::Learner).map(|leader| (term, leader));
            self.step_cache(ordinal, |cache, now| cache.update_leader(now, partition, leader));
            if standing.role != Role::Leader {
                continue;
            }
            let Some(running) = self.hosts.get(&ordinal).and_then(|host| host.running.as_ref()) else {
                return;
            };
            let report = running.member.report();
            if let Some(report) = report.groups.iter().find(|it| it.group == *group && it.term.0 == term) {
                let (previous, members) = (report.previous_term.0, report.configuration.members());
                self.step_cache(ordinal, |cache, now| cache.inherit(now, partition, term, previous, members));
            }
            let founded =
                |report: &&GroupReport| report.group == *group && report.configuration_index == Index(1);
            if let Some(report) = report.groups.iter().find(founded) {
                let members = report.configuration.members();
                self.step_cache(ordinal, |cache, now| cache.clear(now, partition, term, members));
            }
        }
    }

    /// Whether the answer belonged to a read that confirms a home.
    pub(super) fn handle_cache_answer(&mut self, id: RequestId, result: &Result<Bytes, Failed>) -> bool {
        if !self.cache_state.rounds.contains_key(&id) {
            return false;
        }
        self.confirm_cache(id, result.is_ok());
        true
    }

    fn confirm_cache(&mut self, id: RequestId, answered: bool) {
        let Some(Round { host, boot, group, term, since }) = self.cache_state.rounds.remove(&id) else {
            return;
        };
        let running =
            self.hosts.get(&host).filter(|host| host.boot == boot).and_then(|host| host.running.as_ref());
        let Some(running) = running else { return };
        let leads = running
            .member
            .report()
            .groups
            .iter()
            .any(|report| report.group == group && report.role == Role::Leader && report.term.0 == term);
        let since = (answered && leads).then_some(since);
        self.step_cache(host, |cache, now| cache.confirmed(now, u32::from(group.0), term, since));
    }

    fn step_cache(&mut self, ordinal: u16, step: impl FnOnce(&mut Cache, Duration)) {
        let Some(host) = self.hosts.get(&ordinal) else { return };
        let Some(now) = host.running.as_ref().map(|running| running.clock(self.now)) else { return };
        let (id, boot) = (host.id, host.boot);
        let Some((_, cache)) = self.cache_state.caches.get_mut(&ordinal).filter(|(of, _)| *of == boot) else {
            return;
        };
        step(cache, now);
        let effects = cache.take_effects();
        let deadline = cache.deadline();
        for effect in effects {
            match effect {
                Effect::Send { to, message } => self.send_cache_message(id, to, message),
                Effect::Answer { id, outcome } => self.cache_answered((ordinal, boot, id), outcome),
                Effect::Run(_) => unreachable!("there are neither updates nor durable keys"),
                Effect::Confirm { partition, term } => {
                    let id = self.request_id();
                    let group = GroupId(u16::try_from(partition).unwrap_or(0));
                    self.cache_state
                        .rounds
                        .insert(id, Round { host: ordinal, boot, group, term, since: now });
                    let request = Request::Query { group, query: Bytes::new() };
                    self.handle(ordinal, Event::Request { id, timeout: CONFIRM_TIMEOUT, request });
                    // Times out if no answer arrives.
                    let timed_out = CacheEvent::Confirmed { round: id, answered: false };
                    self.after(2_000_000, SimEvent::Cache(Box::new(timed_out)));
                }
            }
        }
        if let Some(deadline) = deadline {
            // The member's clock may be faster than real time.
            let wait = u64::try_from(deadline.saturating_sub(now).as_micros()).unwrap_or(0) * 9 / 10 + 500;
            let at = self.now + wait;
            if self.cache_state.wakes.get(&ordinal).is_none_or(|planned| at < *planned) {
                self.cache_state.wakes.insert(ordinal, at);
                self.after(wait, SimEvent::Cache(Box::new(CacheEvent::Wake { host: ordinal, boot })));
            }
        }
    }

    /// Like every frame, a message is sent once: it may be lost or late, but not duplicated.
    fn send_cache_message(&mut self, from: MemberId, to: MemberId, kind: Kind) {
        if let (true, Kind::Recall(recall)) = (self.plan.write_beside_lines, &kind) {
            let Recall { partition, term, key, number, .. } = recall.clone();
            let forged = Kind::Recalled(Recalled { partition, term, key, number });
            if let Some(boot) = self.hosts.get(&from.ordinal).map(|host| host.boot) {
                let deliver = CacheEvent::Deliver { from: to, to: from, boot, kind: forged };
                self.after(0, SimEvent::Cache(Box::new(deliver)));
            }
        }
        let sent = self.network.departure(from.ordinal, to.ordinal, false, self.now, || kind.encoded_len());
        let arrivals = self.network.arrivals(from.ordinal, to.ordinal, false, sent, &mut self.rng);
        let Some(boot) = self.hosts.get(&to.ordinal).filter(|host| host.id == to).map(|host| host.boot)
        else {
            return;
        };
        if let Some(at) = arrivals.first() {
            let deliver = CacheEvent::Deliver { from, to, boot, kind };
            self.after(at - self.now, SimEvent::Cache(Box::new(deliver)));
        }
    }

    fn request_from_cache(&mut self) {
        if self.clients_stopped {
            return;
        }
        let wait = self.rng.between(1_000, 40_000);
        self.after(wait, SimEvent::Cache(Box::new(CacheEvent::Request)));
        let Some(ordinal) = self.any_host() else { return };
        let number = self.rng.below(KEYS);
        let (key, partition) =
            (format!("k{number}"), u32::try_from(number).unwrap_or(0) % u32::from(self.plan.groups));
        self.cache_state.next_value += 1;
        let value = self.cache_state.next_value;
        let request = match self.rng.below(10) {
            0 => CacheRequest::Delete { key: key.clone() },
            1 | 2 => CacheRequest::Put { key: key.clone(), value },
            _ => CacheRequest::Get { key: key.clone() },
        };
        let ttl_ms = self.rng.chance(200).then(|| self.rng.between(1, 3000));
        let Some(boot) = self.hosts.get(&ordinal).map(|host| host.boot) else { return };
        let (asked, start_us) = (request.clone(), self.now);
        let mut response = None;
        self.step_cache(ordinal, |cache, now| {
            response = Some(match asked {
                CacheRequest::Get { key } => cache.get(now, partition, &key, TIMEOUT),
                CacheRequest::Delete { key } => {
                    cache.write(now, partition, &key, NewValue::default(), TIMEOUT)
                }
                CacheRequest::Put { key, value } => {
                    let value = NewValue { value: Some(value.to_string().into()), ttl_ms, once: None };
                    cache.write(now, partition, &key, value, TIMEOUT)
                }
            });
        });
        let client = u32::from(ordinal);
        let operation = Operation { client, start_us, end_us: None, request, outcome: Known::Unknown };
        match response {
            Some(Response::Waits(id)) => {
                let asked = (ordinal, boot, id);
                match self.cache_state.early.remove(&asked) {
                    Some(outcome) => self.record_cache_outcome(operation, outcome),
                    None => _ = self.cache_state.pending.insert(asked, operation),
                }
            }
            Some(Response::Done(outcome)) => self.record_cache_outcome(operation, outcome),
            None => {}
        }
    }

    fn cache_answered(&mut self, asked: (u16, u64, u64), outcome: Outcome) {
        match self.cache_state.pending.remove(&asked) {
            Some(operation) => self.record_cache_outcome(operation, outcome),
            None => _ = self.cache_state.early.insert(asked, outcome),
        }
    }

    fn record_cache_outcome(&mut self, mut operation: CacheOperation, outcome: Outcome) {
        operation.outcome = match outcome {
            Outcome::Found(Found { value, version, .. }) => {
                let value = std::str::from_utf8(&value).ok().and_then(|text| text.parse().ok()).unwrap_or(0);
                Known::Answered(CacheAnswer::Found { value, version })
            }
            Outcome::Missing => Known::Answered(CacheAnswer::Missing),
            Outcome::Written { version, .. } => Known::Answered(CacheAnswer::Written { version }),
            Outcome::Updated(_) | Outcome::Failed(Failure::Unknown) => Known::Unknown,
            Outcome::Failed(_) => Known::Failed,
        };
        if operation.outcome != Known::Unknown {
            operation.end_us = Some(self.now);
        }
        self.coverage.cached +=
            u64::from(matches!(operation.outcome, Known::Answered(CacheAnswer::Found { .. })));
        self.note(|| format!("cache: {operation:?}"));
        self.cache_state.history.push(operation);
    }

    pub(super) fn check_caches(&mut self) -> Verdict {
        let mut history = std::mem::take(&mut self.cache_state.history);
        history.extend(std::mem::take(&mut self.cache_state.pending).into_values());
        check(&history).map_err(|violation| {
            let of_key = history.iter().filter(|operation| operation.request.key() == violation.of);
            with_history(Invariant::Cache, &violation, of_key)
        })
    }
}
