//! Libraries that build on Redis, each with its defaults.

use std::process::Command;

use quartet_test_support::installed::{java_arguments, run, tests_folder};
use quartet_test_support::{Cluster, MEMBERS, Signal, until};

use super::{Stepped, javascript, script};

const PARTITIONS: [&str; 2] = ["1", "8"];

fn java(name: &str, cluster: &Cluster) -> Command {
    let folder = tests_folder("redis");
    let mut java = Command::new("java");
    java.args(java_arguments(&folder)).arg(folder.join(name));
    java.args(cluster.redis.iter().map(u16::to_string));
    java
}

/// The first step of the client takes its locks, and the second one checks them.
async fn locks_survive_a_crash_of_all_members(client: impl Fn(&Cluster) -> Command) {
    for partitions in PARTITIONS {
        let mut cluster = Cluster::start(&["sync", "--partitions", partitions]).await;
        let mut client = Stepped::start(client(&cluster));
        client.step("");
        cluster.start_all();
        cluster.all_ready().await;
        client.step("");
        client.finish();
    }
}

#[tokio::test]
async fn redlock_and_redis_semaphore_keep_their_locks() {
    locks_survive_a_crash_of_all_members(|cluster| javascript("lock_libraries.js", cluster)).await;
}

#[cfg(feature = "long")]
#[tokio::test]
async fn redisson_and_spring_integration_keep_their_locks() {
    locks_survive_a_crash_of_all_members(|cluster| java("Locks.java", cluster)).await;
}

/// Spring Cache sets no TTL. Each step also logs in with Spring Session.
#[cfg(feature = "long")]
#[tokio::test]
async fn spring_cache_fills_the_room_beside_spring_session_until_its_pattern_is_evictable() {
    let mut cluster = Cluster::start(&["sync", "--cache-max-bytes", "1Mi"]).await;
    run(java("Spring.java", &cluster).env("STEP", "almost full"));

    let http = quartet_client::http().build().unwrap();
    let pattern = until("the leader names a pattern", async || {
        let leader = cluster.sync(0).status().await.ok()?.partitions[0].leader?;
        let answer = http.get(format!("{}/metrics", cluster.url(leader.into()))).send().await.ok()?;
        let metrics = answer.text().await.ok()?;
        let series = metrics.lines().find_map(|line| line.strip_prefix("cache_durable_full{pattern=\""))?;
        series.strip_suffix("\"} 1").map(str::to_owned)
    })
    .await;
    assert!(pattern.starts_with("books:"), "{pattern}");
    run(java("Spring.java", &cluster).env("STEP", "full"));

    cluster.set_variable("QUARTET_EVICTABLE_KEYS", pattern);
    for member in 0..MEMBERS {
        cluster.members[member].signal(Signal::TERM);
        assert!(cluster.members[member].ended().await.success());
        cluster.start_member(member);
        cluster.all_ready().await;
    }
    run(java("Spring.java", &cluster).env("STEP", "evictable"));
}

#[cfg(feature = "long")]
#[tokio::test]
async fn flask_caching_django_redis_celery_socket_io_and_spring_work() {
    for partitions in PARTITIONS {
        let cluster = Cluster::start(&["sync", "--partitions", partitions]).await;
        run(&mut script("frameworks/python.py", &cluster));
        run(&mut script("chords/chords.py", &cluster));
        run(&mut javascript("frameworks/socket_io.js", &cluster));
        run(java("Spring.java", &cluster).env("STEP", "commands"));
    }
}
