//! Which generation of shards serves, and the steps of a move to the next one. Stored and sent as JSON.
//!
//! One router at a time *drives* a move, under a lease and an epoch that only increases. The only decision is the step to
//! [`Phase::Switched`]. It is refused if a shard of either side has had another primary since the copy began, because
//! logical replication does not notice what a failover has lost.

use std::collections::BTreeMap;

use quartet_client::moves::{Phase, Progress, SHARD_IDS};
use serde::{Deserialize, Serialize};

use crate::state::Shard;

/// After this time without a step, another router takes over.
pub const DRIVER_LEASE_MS: u64 = 4000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Moves {
    pub serving: u32,
    /// The generation of the last move. 0 if there was none.
    pub generation: u32,
    pub progress: Progress,
    /// Routers begin no transactions.
    pub held: bool,
    /// The number of the last hold.
    pub holds: u32,
    pub epoch: u64,
    /// A shard has had another primary since the copy began.
    pub broken: bool,
    driver: Claim,
    lease_until: u64,
    sequence: u64,
    /// The term of each shard when the copy began, by its ID.
    terms: BTreeMap<u32, u64>,
}

/// The commands of a move. Each is safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveCommand {
    /// The operator has recorded that this generation serves. A new topology does not know that.
    Serves(u32),
    Claim(Claim),
    Step(Step),
}

/// Starts a move, or takes it over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub generation: u32,
    /// The epoch that it ends.
    pub after: u64,
    /// A router need not wait for its own lease.
    pub router: u64,
    /// A random ID of this claim.
    pub id: u64,
}

/// Also renews the lease.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The ID of the driver's claim.
    pub claim: u64,
    /// Older steps that arrive late are ignored.
    pub sequence: u64,
    pub progress: Progress,
    pub held: bool,
    /// A new shard has recorded the switch, which this topology has lost.
    pub was_switched: bool,
}

impl Moves {
    /// An empty text is the state before any move.
    pub fn parse(text: &str) -> Result<Self, serde_json::Error> {
        if text.is_empty() { Ok(Self::default()) } else { serde_json::from_str(text) }
    }

    pub(crate) fn text(&self) -> String {
        if *self == Self::default() { String::new() } else { serde_json::json!(self).to_string() }
    }

    pub fn is_under_way(&self) -> bool {
        self.generation > 0 && !matches!(self.progress.phase, Phase::Done | Phase::Canceled)
    }

    /// Whether routers must be ready to hold their sessions.
    pub fn may_hold(&self) -> bool {
        (Phase::Copying..=Phase::Switched).contains(&self.progress.phase)
    }

    pub(crate) fn apply(
        &mut self,
        now: u64,
        command: MoveCommand,
        shards: &mut BTreeMap<u32, Shard>,
    ) -> Result<(), String> {
        self.broken |= self.terms.iter().any(|(id, term)| shards.get(id).is_none_or(|it| it.term != *term));
        match command {
            MoveCommand::Serves(serving) if serving > self.serving => {
                *self = Self { serving, epoch: self.epoch + 1, ..Self::default() };
            }
            MoveCommand::Serves(_) => {}
            MoveCommand::Claim(claim) => {
                self.claim(now, claim)?;
                shards.retain(|id, _| id / SHARD_IDS == self.serving || id / SHARD_IDS >= self.generation);
            }
            MoveCommand::Step(step) => self.step(now, step, shards)?,
        }
        Ok(())
    }

    /// The topology has turned out to be outdated, so it may have lost the switch.
    pub(crate) fn doubt(&mut self, shard: u32) {
        let is_involved = [self.serving, self.generation].contains(&(shard / SHARD_IDS));
        if is_involved && self.progress.phase == Phase::Switching {
            (self.progress, self.held, self.driver) = (Progress::default(), false, Claim::default());
        }
    }

    fn claim(&mut self, now: u64, claim: Claim) -> Result<(), String> {
        if claim == self.driver {
            return Ok(());
        }
        let is_leased = self.is_under_way() && now < self.lease_until && claim.router != self.driver.router;
        if claim.after != self.epoch || is_leased {
            return Err("another router drives the move".into());
        }
        // The operator asks for a later move only after this one has ended. An outdated topology has missed that.
        let is_decided = self.is_under_way() && self.progress.phase >= Phase::Switched;
        if claim.generation > self.generation.max(self.serving) && !is_decided {
            let Self { serving, epoch, holds, .. } = *self;
            *self = Self { serving, epoch, holds, generation: claim.generation, ..Self::default() };
        } else if claim.generation != self.generation || !self.is_under_way() {
            return Err(format!("the move to generation {} is not the current one", claim.generation));
        }
        (self.driver, self.sequence) = (claim, 0);
        (self.epoch, self.lease_until) = (self.epoch + 1, now + DRIVER_LEASE_MS);
        Ok(())
    }

    fn step(&mut self, now: u64, step: Step, shards: &BTreeMap<u32, Shard>) -> Result<(), String> {
        use Phase::{
            Blocked, Canceled, Checking, Comparing, Copying, Creating, Done, Failed, Finishing, Preparing,
            Switched, Switching,
        };
        if step.claim != self.driver.id {
            return Err("another router drives the move".into());
        }
        if step.sequence <= self.sequence {
            return Ok(());
        }
        let (from, to) = (self.progress.phase, step.progress.phase);
        let is_allowed = match (from, to) {
            _ if from == to => true,
            (Failed, Canceled) | (Creating, Preparing) | (Switched, Finishing) | (Finishing, Done) => true,
            (Canceled | Failed | Switched | Finishing | Done, _) => false,
            (Preparing, Copying) | (Copying, Comparing) | (Comparing, Switching) => !self.broken,
            (_, Switched) => step.was_switched || from == Switching && self.held && !self.broken,
            _ => matches!(to, Canceled | Failed | Blocked | Checking | Creating),
        };
        if !is_allowed {
            let why = if self.broken { ": a shard has another primary" } else { "" };
            return Err(format!("the move cannot go from {from:?} to {to:?}{why}"));
        }
        if (from, to) == (Creating, Preparing) {
            self.terms = shards.iter().map(|(id, shard)| (*id, shard.term)).collect();
            self.terms.retain(|id, _| [self.serving, self.generation].contains(&(id / SHARD_IDS)));
        } else if !(Preparing..=Switching).contains(&to) {
            (self.terms, self.broken) = (BTreeMap::new(), false);
        }
        if to >= Finishing {
            self.serving = self.generation;
        }
        self.progress = step.progress;
        let held = self.may_hold() && (step.held || to == Switched);
        self.holds += u32::from(held && !self.held);
        (self.held, self.sequence, self.lease_until) = (held, step.sequence, now + DRIVER_LEASE_MS);
        Ok(())
    }
}
