//! Libraries that build on Redis, each with its defaults.

use std::process::Command;

use quartet_test_support::Cluster;
use quartet_test_support::installed::{java_arguments, run, tests_folder};

use super::{Stepped, javascript, script};

fn java(name: &str, cluster: &Cluster) -> Command {
    let folder = tests_folder("redis");
    let mut java = Command::new("java");
    java.args(java_arguments(&folder)).arg(folder.join(name));
    java.args(cluster.redis.iter().map(u16::to_string));
    java
}

/// The first step of the client takes its locks, and the second one checks them.
async fn locks_survive_a_crash_of_all_members(client: impl Fn(&Cluster) -> Command) {
    let mut cluster = Cluster::start(&["sync", "--partitions", "1"]).await;
    let mut client = Stepped::start(client(&cluster));
    client.step("");
    cluster.start_all();
    cluster.all_ready().await;
    client.step("");
    client.finish();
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

#[cfg(feature = "long")]
#[tokio::test]
async fn flask_caching_django_redis_celery_socket_io_and_spring_work() {
    let cluster = Cluster::start(&["sync"]).await;
    run(&mut script("frameworks/python.py", &cluster));
    run(&mut script("chords/chords.py", &cluster));
    run(&mut javascript("frameworks/socket_io.js", &cluster));
    run(&mut java("Spring.java", &cluster));
}
