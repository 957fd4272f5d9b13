//! Tests with whole clusters: the states of lines, and random schedules that a checker verifies.

mod cluster;
mod handover;
mod random;
mod states;
