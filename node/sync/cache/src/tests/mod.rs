//! Tests with whole clusters: the states of lines, and random schedules that a checker verifies.

mod cluster;
mod random;
mod states;
