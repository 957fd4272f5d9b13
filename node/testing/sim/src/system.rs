//! Systems whose processes outside of the replicated state are simulated, too: the members of a StorageCluster with their
//! blocks, and PostgreSQL instances. Each of their processes is a client. They use one group, and no idempotency keys.

mod files;
mod postgres;
mod shards;
mod volumes;

use bytes::Bytes;
use prost::Message;

use crate::invariant::Violation;
use crate::profile::Work;
use crate::queue::Micros;
use crate::rng::Rng;

pub(crate) trait System {
    fn clients(&self) -> u32;

    /// Lets the client's process work, with faults of its own. Returns its next request, if it has one now.
    fn next(&mut self, client: u32, step: &mut Step<'_>) -> Option<Call>;

    fn handle_reply(&mut self, client: u32, reply: Reply<'_>, step: &mut Step<'_>) -> Result<(), Violation>;

    /// Checks what must become true after the last fault. `ask` queries the state of a member.
    fn check_recovered(&self, ask: &dyn Fn(&[u8]) -> Bytes) -> Result<(), Violation>;

    /// Stored files, or changes of a primary.
    fn count(&self, coverage: &mut crate::Coverage);
}

pub(crate) fn draw(work: Work, rng: &mut Rng) -> Option<Box<dyn System>> {
    match work {
        Work::Naming => Some(Box::new(files::Files::draw(rng))),
        Work::Topology => Some(Box::new(shards::Shards::draw(rng))),
        Work::Registers | Work::Locks | Work::Queues => None,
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
