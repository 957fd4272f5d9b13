//! A SyncCluster whose cache, state or memory is full.

use std::process::Command;

use super::script;
use crate::installed::run;
use crate::processes::{Cluster, MEMBERS};

#[tokio::test]
async fn caching_with_set_nx_evicts_and_every_lock_stays() {
    let cache = |size: &str| vec![("QUARTET_CACHE_MAX_BYTES", size.into())];
    let mut cluster = Cluster::start_with(&["sync", "--partitions", "1"], cache("4Mi")).await;
    run(script("caching.py", &cluster).env("STEP", "fill"));
    // The cached data is now all that durable keys may use, as after an older version.
    cluster.environment = cache("1Mi");
    for step in ["flood", "check"] {
        (0..MEMBERS).for_each(|member| cluster.kill(member));
        (0..MEMBERS).for_each(|member| cluster.start_member(member));
        cluster.all_ready().await;
        run(script("caching.py", &cluster).env("STEP", step));
    }
}

#[tokio::test]
async fn a_full_cluster_answers_the_repeat_of_a_message() {
    let cluster = Cluster::start(&["sync", "--partitions", "2", "--memory-limit", "64Mi"]).await;
    run(&mut script("full.py", &cluster));
}

#[tokio::test]
async fn many_large_replies_fit_the_memory_limit() {
    within_the_memory_limit("mget").await;
}

#[tokio::test]
async fn all_protocols_and_stalled_clients_fit_the_memory_limit() {
    within_the_memory_limit("all").await;
}

/// The kernel refuses more writable memory than the limit, also if it is not resident. That ends a member.
async fn within_the_memory_limit(step: &str) {
    // Otherwise the allocator maps 1 GiB ahead, and each core adds a stack.
    let environment = vec![("MIMALLOC_ARENA_RESERVE", "32MiB".into()), ("TOKIO_WORKER_THREADS", "2".into())];
    let cluster = Cluster::start_with(&["sync", "--memory-limit", "256Mi"], environment).await;
    let processes: Vec<_> = cluster.members.iter().flatten().map(|member| member.0.id()).collect();
    for process in &processes {
        run(Command::new("prlimit").args([format!("--pid={process}"), format!("--data={}", 256 << 20)]));
    }
    println!("{}", run(script("memory.py", &cluster).env("STEP", step)));
    for process in processes {
        let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap();
        let [resident, mapped] = ["VmHWM:", "VmData:"].map(|name| {
            let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
            line.trim_end_matches("kB").trim().parse::<u64>().unwrap() >> 10
        });
        println!("peak resident memory: {resident} MiB; mapped: {mapped} MiB");
        assert!(resident.max(mapped) <= 256);
    }
}
