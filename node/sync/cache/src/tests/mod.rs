//! Tests with whole clusters: the states of lines, and random schedules that a checker verifies.

mod bursts;
mod cluster;
mod counters;
mod eviction;
mod handover;
mod locks;
mod random;
mod slow;
mod states;
mod transactions;
mod waiters;
