//! Raft consensus for one member of one group, without IO.
//!
//! [`Raft::step`] turns an [`Input`] into [`Effects`]. It has no clock, randomness, threads or async: time comes as
//! `Tick`s and randomness as a seed, so the same inputs always give the same effects. Encoding, disks, sockets and
//! state machines belong to the caller.
//!
//! § refers to Ongaro, "Consensus: Bridging Theory and Practice" (2014).

mod broken;
mod core;
mod effects;
mod election;
mod following;
mod log;
mod membership;
mod message;
mod progress;
mod reads;
mod replication;
mod types;

pub use crate::core::{Raft, founding};
#[cfg(feature = "broken-rules")]
pub use broken::BrokenRule;
pub use effects::{Effects, Input, Progress, Proposal, ReadId, Recovered, Refusal, Settings, Standing};
pub use message::{AppendOutcome, Body, Message};
pub use types::{
    Configuration, Entry, HardState, Index, LogTime, MemberId, Payload, Position, Role, SnapshotMeta, Term,
};

#[cfg(test)]
mod tests;
