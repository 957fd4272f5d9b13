//! Large hashes, sets and sorted sets beside a real Redis, while members restart and crash.

use quartet_test_support::{Cluster, MEMBERS, Signal, sized};

use super::{RealRedis, Stepped, script};

#[tokio::test]
async fn large_collections_equal_those_of_redis_through_restarts_and_crashes() {
    let mut cluster = Cluster::start(&["sync", "--partitions", "2", "--durable-keys", "durable:*"]).await;
    let redis = RealRedis::start().await;
    let mut command = script("large.py", &cluster);
    command.env("REDIS", redis.port.to_string()).env("SEED", sized(1, fastrand::u32(..)).to_string());
    command.env("ELEMENTS", sized("1500", "40000")).env("ROUNDS", sized("40", "1500"));
    let mut clients = Stepped::start(command);
    clients.step("");

    for member in 0..MEMBERS {
        cluster.members[member].signal(Signal::TERM);
        assert!(cluster.members[member].ended().await.success());
        cluster.start_member(member);
        cluster.all_ready().await;
    }
    clients.step("");

    for member in 0..sized(1, MEMBERS) {
        cluster.start_member(member);
        cluster.all_ready().await;
    }
    cluster.start_all();
    cluster.all_ready().await;
    clients.step("crashed");
    clients.step("stop");
    clients.finish();
}
