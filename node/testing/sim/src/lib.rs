//! Simulates whole clusters in one thread, on a virtual clock, with faults.
//!
//! The seed determines everything: members, settings, delays, faults and requests. The same seed always gives the same
//! run. The consensus core, the engine, the store and the state machines are the real ones. Disk, network, clock,
//! clients and operator are simulated. Not here: the real clock, threads within a run, iteration over hash maps,
//! because they would make runs irreproducible.

mod apply_log;
pub mod batch;
mod client;
mod coverage;
mod fault;
mod host;
mod invariant;
mod locks;
mod model;
mod network;
mod observer;
mod operator;
mod plan;
mod profile;
mod queue;
mod queues;
mod register;
mod rng;
mod system;
mod volume;
mod world;

pub use coverage::Coverage;
pub use invariant::{Invariant, Violation};
pub use profile::{BROKEN_RULES, Broken, PROFILES, Profile};
pub use world::{Outcome, run};
