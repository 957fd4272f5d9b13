//! Scenarios of SyncCluster.

mod cache_and_queues;
mod damaged_log;
mod failover;
mod full_disk;
pub(super) mod held_locks;
mod image_change;
mod job_queues;
mod loaded;
mod recovery;
mod scaling;

use std::time::Duration;

use serde_json::{Value, json};

use super::Scenario;

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
    "failover-members" = failover::killed_and_deleted, on_kind, exclusive, by_default:
        "a leader killed or deleted: others serve within 5 s, no lock is granted twice, tokens increase, TTLs are kept";
    "failover-pause" = failover::paused, on_kind:
        "a leader paused for 20 s: others serve within 5 s, and it revokes and grants nothing when it resumes";
    "failover-hosts" = failover::hosts_lost, on_kind, exclusive:
        "the leader's host isolated or powered off: others serve within 5 s, no lock is granted twice, TTLs are kept";
    "cache-coherent" = cache_and_queues::cache, on_kind:
        "a key's home killed, a member paused for 6 s: no stale reads, and writes succeed again within 10 s";
    "queues-killed-leader" = cache_and_queues::queues, on_kind, core:
        "the main leader killed twice under load: no message is lost, or delivered to two consumers at once";
    "members-come-and-go" = scaling::members, exclusive, no_faults:
        "3→5→3→1→3 members under load: only retryable 503s, no data is lost, removed volumes are deleted";
    "image-change" = image_change::rolled, on_kind, exclusive:
        "a rolling image change under load: one member at a time, the main leaders last, only retryable 503s";
    "job-queues" = job_queues::rolled, on_kind, exclusive:
        "a rolling update while Celery and Sidekiq run jobs through the Service: the workers go on, and no job is lost";
    "killed-and-wiped" = recovery::killed_and_wiped, on_kind, core:
        "all killed: no data is lost; one volume wiped: repaired; two of three: no member serves, the status says why";
    "damaged-log" = damaged_log::one_of_three, on_kind:
        "a flipped bit in the middle of a member's log: the member is reset and joins again without help";
    "damaged-log-single" = damaged_log::single, on_kind:
        "a flipped bit in the log of a single member: it stays blocked, serves nothing and reports the position";
    "full-disk" = full_disk::run, on_kind:
        "full volumes of one or all members: new locks are refused with the reason, renewals and releases succeed";
};

/// A spec in which every member leads some partitions.
fn partitioned(replicas: u16) -> Value {
    json!({"replicas": replicas, "partitions": 8})
}
