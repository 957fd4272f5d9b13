//! Tests of the program with other servers and clients: PostgreSQL, MariaDB, a bucket for backups, and the clients of
//! Redis, S3 and SQS.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test ends where its setting does not hold")]
#![cfg_attr(not(feature = "long"), allow(dead_code, unused_imports, reason = "the long tests use them"))]

mod applications;
mod bucket;
mod bucket_certificates;
mod bucket_policy;
mod dashboards;
#[cfg(feature = "long")]
mod dev;
mod faulty_bucket;
mod galera;
mod listed_backups;
mod raft_backups;
mod raft_findings;
mod recovery;
mod redis;
mod released;
mod s3;
mod shard;
mod sqs;
mod transfers;
