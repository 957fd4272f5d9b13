//! The durable keys behind Redis, used as locks. Each client is a home that takes over at random by opening an epoch,
//! and goes on writing until it is refused. The revision that `SET NX` gets is the fencing token of the history.

mod collection;

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use quartet_history::lock::{LockAnswer, LockRequest, Mode};
use quartet_history::{Limits, Outcome};
use quartet_redis::durable::{Answer, Command, Put, Query, Verdict};
use quartet_sync::partition::{self, answer, command, query};

use super::{Ask, Call, Recorder, Reply, Step, System};
use crate::invariant::{Invariant, Violation, check_locks};
use crate::queue::Micros;
use crate::{Coverage, register};

const HOMES: u32 = 4;
/// Further clients, for the [`collection`].
const EDITORS: u32 = 2;
const KEYS: u64 = 3;

#[derive(Default)]
pub(super) struct Redis {
    homes: BTreeMap<u32, Home>,
    /// The epochs whose opening was confirmed.
    opened: BTreeSet<u64>,
    requests: Recorder<LockRequest, LockAnswer>,
    collection: collection::Collection,
}

#[derive(Default)]
struct Home {
    /// Its own epoch, until it sees another one.
    epoch: Option<u64>,
    seen_epoch: u64,
    /// Its pending write was sent after a later epoch had been opened.
    is_late: bool,
    /// The token and the current revision of each key.
    held: BTreeMap<String, (u64, u64)>,
}

impl System for Redis {
    fn clients(&self) -> u32 {
        HOMES + EDITORS
    }

    fn next(&mut self, client: u32, step: &mut Step<'_>) -> Option<Call> {
        if client >= HOMES {
            return Some(self.collection.next(client, step));
        }

        let (home, name) = (self.homes.entry(client).or_default(), step.rng.below(KEYS).to_string());
        if home.epoch.is_none() && step.rng.chance(100) {
            return Some(command::Kind::Durable(Command { open: Some(home.seen_epoch), put: None }).into());
        }
        let Some(epoch) = home.epoch else {
            self.requests.begin(client, LockRequest::Read { resource: name.clone() }, step.now);
            let kind = Some(query::Kind::Durable(Query { name }));
            return Some(Call::Query(partition::Query { kind }.encode_to_vec().into()));
        };
        home.is_late = self.opened.last().is_some_and(|last| epoch < *last);
        let (resource, owner, ttl_ms) = (name.clone(), format!("home-{client}"), step.rng.between(300, 4000));
        // The value is empty at first, and has the token after a renewal.
        let (request, revision, value) = match home.held.get(&name).copied() {
            None => {
                let (mode, wait_ms) = (Mode::Exclusive, 0);
                (LockRequest::Acquire { resource, owner, mode, ttl_ms, wait_ms }, 0, Some(Vec::new()))
            }
            Some((token, revision)) if step.rng.chance(600) => {
                let value = Some(token.to_be_bytes().into());
                (LockRequest::Renew { resource, owner, token, ttl_ms }, revision, value)
            }
            Some((token, revision)) => (LockRequest::Release { resource, owner, token }, revision, None),
        };
        self.requests.begin(client, request, step.now);
        let (ttl_ms, bytes_max) = (Some(ttl_ms), u64::MAX);
        let put = Put { epoch, name, revision, value, ttl_ms, bytes_max, ..Put::default() };
        Some(command::Kind::Durable(Command { open: None, put: Some(put) }).into())
    }

    fn handle_reply(&mut self, client: u32, reply: Reply<'_>, step: &mut Step<'_>) -> Result<(), Violation> {
        if client >= HOMES {
            return self.collection.handle_reply(client, reply);
        }

        let home = self.homes.entry(client).or_default();
        let answer = match reply.decode::<partition::Answer>().and_then(|answer| answer.kind) {
            Some(answer::Kind::Durable(answer)) => Some(answer),
            _ => None,
        };
        let read = |request: &_, _: &[u8]| decode(request, answer.as_ref()?, home.epoch);
        let operation = self.requests.end(client, reply, step.now, read);
        if let Some(done) = operation.filter(|done| done.outcome != Outcome::Failed) {
            let name = done.request.resource().unwrap_or_default().to_owned();
            match (&done.request, done.answer(), &answer) {
                (LockRequest::Read { .. }, ..) => {}
                (LockRequest::Acquire { .. }, Some(LockAnswer::Granted { token, .. }), Some(now))
                | (LockRequest::Renew { token, .. }, Some(LockAnswer::Renewed), Some(now)) => {
                    home.held.insert(name, (*token, now.revision));
                }
                _ => _ = home.held.remove(&name),
            }
        }
        let Some(answer) = answer else { return Ok(()) };
        let (is_done, epoch) = (answer.verdict() == Verdict::Done, answer.epoch);
        if is_done && home.epoch.is_some() && home.is_late {
            let detail = format!("home {client} wrote a key after a later epoch had been opened");
            return Err(Violation::new(Invariant::Cache, detail));
        }
        (home.epoch, home.seen_epoch) = (home.epoch.filter(|own| *own == epoch), epoch);
        if is_done && operation.is_none() {
            if !self.opened.insert(epoch) {
                return Err(Violation::new(Invariant::Cache, format!("epoch {epoch} was opened twice")));
            }
            home.epoch = Some(epoch);
        }
        Ok(())
    }

    fn check_history(&self, _: Ask, _: Micros, limits: Limits) -> Result<(), Violation> {
        check_locks(&self.requests.history, limits)
    }

    fn count(&self, coverage: &mut Coverage) {
        let answers = self.requests.history.iter().filter_map(|operation| operation.answer());
        coverage.taken = answers.filter(|answer| matches!(answer, LockAnswer::Granted { .. })).count() as u64;
        coverage.edited = self.collection.edited;
    }
}

/// None for a write that was refused because of its epoch.
fn decode(request: &LockRequest, answer: &Answer, epoch: Option<u64>) -> Option<LockAnswer> {
    let token = register::value(&answer.value).unwrap_or(answer.revision);
    Some(match (request, answer.verdict() == Verdict::Done) {
        (LockRequest::Read { .. }, _) => {
            LockAnswer::Holders { tokens: Vec::from_iter((token > 0).then_some(token)) }
        }
        (_, false) if epoch != Some(answer.epoch) => return None,
        (LockRequest::Acquire { .. }, true) => LockAnswer::Granted { token, mode: Mode::Exclusive },
        (LockRequest::Acquire { .. }, false) => LockAnswer::NotGranted,
        (LockRequest::Renew { .. }, true) => LockAnswer::Renewed,
        (LockRequest::Renew { .. }, false) => LockAnswer::Lost,
        (_, true) => LockAnswer::Released,
        (_, false) => LockAnswer::NotHeld,
    })
}
