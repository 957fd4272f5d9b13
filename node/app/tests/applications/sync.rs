//! Applications on a SyncCluster: redis-py and phpredis.

use std::process::Command;

use quartet_test_support::Cluster;
use quartet_test_support::installed::{python, run, tests_folder};

/// The keys `session:*` are durable.
async fn start(partitions: &str) -> Cluster {
    Cluster::start(&["sync", "--partitions", partitions, "--durable-keys", "session:*"]).await
}

/// The script gets its arguments, and then the Redis port of each member.
fn run_script(mut interpreter: Command, script: &str, arguments: &[&str], cluster: &Cluster) {
    interpreter.arg(tests_folder("applications/sync").join(script)).args(arguments);
    print!("{}", run(interpreter.args(cluster.redis.iter().map(u16::to_string))));
}

fn redis_py() -> Command {
    Command::new(python(&tests_folder("redis")))
}

#[tokio::test]
async fn redis_py_and_phpredis_keep_sessions_take_locks_and_publish() {
    for partitions in ["1", "8"] {
        let cluster = start(partitions).await;
        run_script(redis_py(), "work.py", &[], &cluster);
        run_script(Command::new("php"), "work.php", &[], &cluster);
    }
}

#[tokio::test]
async fn other_clients_wait_for_a_large_pipeline_of_redis_py() {
    run_script(redis_py(), "pipeline.py", &["long-transaction"], &start("8").await);
}

#[tokio::test]
async fn redis_py_writes_many_keys_in_each_way_of_the_manual() {
    for (partitions, ways) in [("8", &["mset", "no-transaction"][..]), ("1", &["transaction"])] {
        let cluster = start(partitions).await;
        for way in ways {
            run_script(redis_py(), "pipeline.py", &[way], &cluster);
        }
    }
}

#[tokio::test]
async fn phpredis_throws_for_what_needs_one_partition() {
    run_script(Command::new("php"), "refusals.php", &[], &start("8").await);
}
