//! Each test checks one rule with a few members in memory. The simulator (quartet-sim) covers random faults and
//! disabled rules.

mod cluster;
mod disk;
mod elections;
mod members;
mod reads;
mod replication;
mod snapshots;
mod solo;
mod transfer;
