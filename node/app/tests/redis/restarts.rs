//! What is left of the cache after members have stopped.

mod stops;

use quartet_client::partition_of;
use quartet_test_support::{Cluster, MEMBERS, Signal, sized, until};

use super::{Stepped, script};

const PARTITIONS: u16 = 6;

#[tokio::test]
async fn a_rolling_restart_keeps_all_values_and_a_crash_loses_only_those_of_its_member() {
    // The values of two members do not fit the half of the cache that one has for them.
    let (keys, cache) = sized((3000, "4Mi"), (48_000, "64Mi"));
    let mut cluster =
        Cluster::start(&["sync", "--partitions", &PARTITIONS.to_string(), "--cache-max-bytes", cache]).await;
    let mut command = script("restarts.py", &cluster);
    command.env("KEYS", keys.to_string());
    let mut clients = Stepped::start(command);
    clients.step("");
    for member in 0..MEMBERS {
        cluster.members[member].signal(Signal::TERM);
        assert!(cluster.members[member].ended().await.success());
        cluster.start_member(member);
        cluster.all_ready().await;
    }
    clients.step("");
    clients.step("stop");

    let partitions = until("the status", async || cluster.sync(0).status().await.ok()).await.partitions;
    cluster.start_member(0);
    cluster.all_ready().await;
    let may_be_lost =
        |key: &String| partitions[usize::from(partition_of(key, PARTITIONS))].leader.is_none_or(|it| it == 0);
    clients.step(&(0..keys).map(|key| key.to_string()).filter(may_be_lost).collect::<Vec<_>>().join(" "));
    clients.finish();
}
