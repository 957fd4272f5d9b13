//! A SyncCluster whose cache, state or memory is full.

mod snapshots;

use std::process::Command;

use quartet_test_support::installed::run;
use quartet_test_support::{Cluster, MEMBERS, Process, Signal, sized};

use super::{beside_redis, script};

#[tokio::test]
async fn caching_with_set_nx_evicts_and_every_lock_stays() {
    let cache = "QUARTET_CACHE_MAX_BYTES";
    let mut cluster = Cluster::start_with(&["sync", "--partitions", "1"], vec![(cache, "4Mi".into())]).await;
    run(script("caching.py", &cluster).env("STEP", "fill"));
    // The cached data now fills the room for durable keys.
    cluster.set_variable(cache, "1Mi");
    for step in ["flood", "check"] {
        cluster.start_all();
        cluster.all_ready().await;
        run(script("caching.py", &cluster).env("STEP", step).env("REPORTS", sized("60", "600")));
    }
}

#[tokio::test]
async fn the_rule_for_durable_keys_says_what_survives_a_crash() {
    let mut cluster = Cluster::start(&["sync", "--partitions", "1", "--cache-max-bytes", "1Mi"]).await;
    run(script("durability.py", &cluster).env("STEP", "undeclared"));
    cluster.set_variable("QUARTET_DURABLE_KEYS", "session:*, app:limit:kept");
    cluster.set_variable("QUARTET_EVICTABLE_KEYS", r#"["app:limit:*"]"#);
    for member in 0..MEMBERS {
        cluster.members[member].signal(Signal::TERM);
        assert!(cluster.members[member].ended().await.success());
        cluster.start_member(member);
        cluster.all_ready().await;
    }
    run(script("durability.py", &cluster).env("STEP", "declared"));
    cluster.start_all();
    cluster.all_ready().await;
    run(script("durability.py", &cluster).env("STEP", "crashed"));
}

#[tokio::test]
async fn a_skewed_load_has_the_hit_rate_of_redis() {
    let cluster = Cluster::start(&["sync", "--cache-max-bytes", "2Mi"]).await;
    beside_redis(script("eviction.py", &cluster).env("READS", sized("3000", "100000"))).await;
}

#[tokio::test]
async fn locks_without_a_token_stay_in_a_flood_of_the_same_commands() {
    let cluster = Cluster::start(&["sync", "--partitions", "1", "--cache-max-bytes", "1Mi"]).await;
    run(&mut script("plain_locks.py", &cluster));
}

#[tokio::test]
async fn a_full_cluster_answers_the_repeat_of_a_message() {
    let cluster = Cluster::start(&["sync", "--partitions", "2", "--memory-limit", "64Mi"]).await;
    run(&mut script("full.py", &cluster));
}

#[tokio::test]
async fn many_large_replies_fit_the_memory_limit() {
    for partitions in ["1", "8"] {
        within_the_memory_limit("mget", partitions).await;
    }
}

#[cfg(feature = "long")]
#[tokio::test]
async fn all_protocols_and_stalled_clients_fit_the_memory_limit() {
    for partitions in ["1", "8"] {
        within_the_memory_limit("all", partitions).await;
    }
}

/// The kernel refuses more writable memory than the limit, also if it is not resident. That ends a member.
async fn within_the_memory_limit(step: &str, partitions: &str) {
    // Otherwise the allocator maps 1 GiB ahead, and each core adds a stack.
    let environment = vec![("MIMALLOC_ARENA_RESERVE", "32MiB".into()), ("TOKIO_WORKER_THREADS", "2".into())];
    let cluster =
        Cluster::start_with(&["sync", "--partitions", partitions, "--memory-limit", "256Mi"], environment)
            .await;
    for process in cluster.members.iter().filter_map(Process::id) {
        run(Command::new("prlimit").args([format!("--pid={process}"), format!("--data={}", 256 << 20)]));
    }
    println!("{}", run(script("memory.py", &cluster).env("STEP", step)));
    for member in &cluster.members {
        let [resident, mapped] = ["VmHWM", "VmData"].map(|name| member.memory_bytes(name) >> 20);
        println!("peak resident memory: {resident} MiB; mapped: {mapped} MiB");
        assert!(resident.max(mapped) <= 256);
    }
}
