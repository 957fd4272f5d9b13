//! Tests of the program as separate processes.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test ends where its setting does not hold")]

#[allow(dead_code)]
mod bucket;
mod certificates;
mod cluster;
mod dev;
mod faulty_bucket;
mod galera;
mod installed;
mod listed_backups;
mod lock_run;
mod managed;
mod processes;
mod queues;
mod raft_backups;
mod redis;
mod released;
mod s3;
mod security;
mod shard;
mod sqs;
mod storage;
