//! Systems whose processes outside of the replicated state are simulated, too: the members of a StorageCluster with their
//! blocks, PostgreSQL instances, and the services of SQS and Redis. Each of their processes is a client. They use one group,
//! and no idempotency keys.

mod files;
mod postgres;
mod redis;
mod shards;
mod sqs;
mod volumes;

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use quartet_history::{Limits, Operation, Outcome};
use quartet_sync::partition;

use crate::invariant::Violation;
use crate::profile::{Profile, Protocol, Work};
use crate::queue::Micros;
use crate::rng::Rng;

/// Queries the state of a member.
pub(crate) type Ask<'a> = &'a dyn Fn(&[u8]) -> Bytes;

pub(crate) trait System {
    fn clients(&self) -> u32;

    /// Lets the client's process work, with faults of its own. Returns its next request, if it has one now.
    fn next(&mut self, client: u32, step: &mut Step<'_>) -> Option<Call>;

    fn handle_reply(&mut self, client: u32, reply: Reply<'_>, step: &mut Step<'_>) -> Result<(), Violation>;

    /// Checks what must become true after the last fault.
    fn check_recovered(&self, _: Ask) -> Result<(), Violation> {
        Ok(())
    }

    /// Checks all requests and answers, once, at the end of the run.
    fn check_history(&self, _: Ask, _now: Micros, _: Limits) -> Result<(), Violation> {
        Ok(())
    }

    fn count(&self, coverage: &mut crate::Coverage);
}

pub(crate) fn draw(profile: &Profile, rng: &mut Rng) -> Option<Box<dyn System>> {
    match profile.work {
        Work::Naming => Some(Box::new(files::Files::draw(rng))),
        Work::Topology => Some(Box::new(shards::Shards::draw(rng))),
        Work::Queues => Some(match profile.protocol? {
            Protocol::Sqs => Box::new(sqs::Sqs::draw(rng)),
            Protocol::Redis => Box::<redis::Redis>::default(),
        }),
        Work::Registers | Work::Locks => None,
    }
}

pub(crate) struct Step<'a> {
    pub(crate) now: Micros,
    pub(crate) faults_until: Micros,
    pub(crate) rng: &'a mut Rng,
}

impl Step<'_> {
    fn has_faults(&self) -> bool {
        self.now < self.faults_until
    }

    /// Whether a fault happens now.
    fn fault(&mut self, per_mille: u32) -> bool {
        self.has_faults() && self.rng.chance(per_mille)
    }

    /// When a fault that begins now ends.
    fn later(&mut self, most_us: Micros) -> Micros {
        self.faults_until.min(self.now + self.rng.below(most_us))
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Call {
    Command(Bytes),
    Query(Bytes),
}

impl From<partition::command::Kind> for Call {
    fn from(kind: partition::command::Kind) -> Self {
        Self::Command(partition::Command { kind: Some(kind) }.encode_to_vec().into())
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Reply<'a> {
    Answer(&'a [u8]),
    NotApplied,
    /// It may have been applied, or may still be.
    Unknown,
}

impl Reply<'_> {
    fn decode<M: Message + Default>(self) -> Option<M> {
        if let Self::Answer(answer) = self { M::decode(answer).ok() } else { None }
    }
}

/// The history of a system's clients. An outcome is unknown until its reply arrives.
struct Recorder<Q, A> {
    history: Vec<Operation<Q, A>>,
    /// The place of each client's request in the history.
    pending: BTreeMap<u32, usize>,
}

impl<Q, A> Default for Recorder<Q, A> {
    fn default() -> Self {
        Self { history: Vec::new(), pending: BTreeMap::new() }
    }
}

impl<Q, A> Recorder<Q, A> {
    fn begin(&mut self, client: u32, request: Q, start_us: Micros) {
        self.pending.insert(client, self.history.len());
        self.history.push(Operation { client, start_us, end_us: None, request, outcome: Outcome::Unknown });
    }

    /// `read` returns None for an answer that says that the request had no effect. Returns the operation, if the client
    /// has begun one.
    fn end(
        &mut self,
        client: u32,
        reply: Reply<'_>,
        now: Micros,
        read: impl FnOnce(&Q, &[u8]) -> Option<A>,
    ) -> Option<&Operation<Q, A>> {
        let operation = self.history.get_mut(self.pending.remove(&client)?)?;
        let answer = match reply {
            Reply::Answer(answer) => read(&operation.request, answer),
            Reply::NotApplied => None,
            Reply::Unknown => return Some(operation),
        };
        (operation.end_us, operation.outcome) =
            (Some(now), answer.map_or(Outcome::Failed, Outcome::Answered));
        Some(operation)
    }
}
