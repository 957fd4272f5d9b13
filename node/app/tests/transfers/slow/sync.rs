//! Elections and snapshots of a SyncCluster.

use std::time::Instant;

use quartet_client::admin::GroupRole;
use quartet_client::findings::FindingKind;
use quartet_client::queue::Publish;
use quartet_test_support::{Cluster, Founder, Link, MEMBERS, Speed, WAIT_TIMEOUT, sized, until, within};

use super::{FAR, Host};
use crate::raft_findings::{all_clear, reported};
use crate::transfers::raft::{groups, leader};

const MESSAGE_BYTES: usize = 1_000_000;

async fn publish(cluster: &Cluster, member: usize, queue: &str, bytes: usize) {
    let client = cluster.sync(member);
    let message = Publish::one(queue, "x".repeat(bytes));
    let mut last_error = None;
    let attempt = async || client.publish(&message).await.map_err(|error| last_error = Some(error)).ok();
    assert!(within(2 * WAIT_TIMEOUT, attempt).await.is_some(), "cannot publish to {queue}: {last_error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_has_all_queues_although_a_member_fails_during_the_first_elections() {
    // The first members, the first leader, and the level that allows queues.
    const FIRST_ENTRIES: u64 = 3;
    let mut cluster = Cluster::stopped(&["sync", "--partitions", "64"], MEMBERS, Founder::Peers);
    let hosts = Host::of_each(&mut cluster);
    for host in &hosts {
        host.delay_syncs(200);
    }
    cluster.start_all();

    for member in [0, 1] {
        until("the member leads a partition that has queues", async || {
            let mut groups = groups(&cluster, member).await?.into_iter();
            groups.find(|group| group.role == GroupRole::Leader && group.commit_index >= FIRST_ENTRIES)
        })
        .await;
    }
    cluster.kill(FAR);
    for host in &hosts {
        host.delay_syncs(0);
    }

    for number in 0..256 {
        publish(&cluster, 0, &format!("jobs-{number}"), 1).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn survivors_with_slow_syncs_elect_a_leader() {
    let mut cluster = Cluster::stopped(&["sync", "--partitions", "1"], MEMBERS, Founder::Peers);
    let hosts = Host::of_each(&mut cluster);
    cluster.start_all();

    for delays_ms in [[0, 0], [2000, 0], [1000, 1000]] {
        cluster.all_ready().await;
        let (killed, before) = leader(&cluster).await;
        hosts[(killed + 1) % MEMBERS].delay_syncs(delays_ms[0]);
        hosts[(killed + 2) % MEMBERS].delay_syncs(delays_ms[1]);

        let began = Instant::now();
        cluster.kill(killed);
        publish(&cluster, killed + 2, "jobs", 1).await;
        let took = began.elapsed();
        let terms = leader(&cluster).await.1.term - before.term;
        println!("syncs of {delays_ms:?} ms: a write after {took:.1?} and {terms} terms");

        for host in &hosts {
            host.delay_syncs(0);
        }
        cluster.start_member(killed);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_disk_hangs_reports_it_until_the_disk_responds() {
    let mut cluster = Cluster::stopped(&["sync", "--partitions", "1"], MEMBERS, Founder::Peers);
    let hosts = Host::of_each(&mut cluster);
    cluster.manage();
    cluster.start_all();
    cluster.all_ready().await;

    let (hanging, _) = leader(&cluster).await;
    hosts[hanging].delay_syncs(60_000);
    publish(&cluster, hanging + 1, "jobs", 1).await;
    reported(&cluster, hanging, FindingKind::VolumeFailing, &["hangs", "log"]).await;
    for other in [1, 2] {
        assert_eq!(cluster.raised(hanging + other).await, [""; 0]);
    }

    hosts[hanging].delay_syncs(0);
    all_clear(&cluster).await;
    publish(&cluster, hanging, "jobs", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_gets_its_snapshots_once_over_a_slow_link_and_is_ready_only_then() {
    returns_behind(sized("2", "8"), sized(24, 96), 1_250_000).await;
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_far_behind_is_ready_when_it_has_caught_up() {
    returns_behind("8", 200, 5_000_000).await;
}

async fn returns_behind(partitions: &str, messages: usize, bytes_per_second: u32) {
    let mut cluster = Cluster::stopped(&["sync", "--partitions", partitions], MEMBERS, Founder::Peers);
    let mut link = Link::default();
    cluster.relay_raft(FAR, &mut link).await;
    cluster.start_all();
    cluster.all_ready().await;

    cluster.kill(FAR);
    for number in 0..messages {
        publish(&cluster, 0, &format!("bulk-{number}"), MESSAGE_BYTES).await;
    }
    // A restarted member has no entries from before its snapshots.
    cluster.start_member(0);
    cluster.start_member(1);
    cluster.all_ready().await;
    let wanted = groups(&cluster, 0).await.unwrap();

    link.set(Speed::SharedBytesPerSecond(bytes_per_second));
    let began = Instant::now();
    cluster.start_member(FAR);
    let client = cluster.sync(FAR);
    let ready = within(5 * WAIT_TIMEOUT, async || client.is_ready().await.ok().filter(|ready| *ready)).await;
    println!("{messages} MB behind: {:.1?} and {} bytes", began.elapsed(), link.slow_bytes());
    assert!(ready.is_some(), "the member has not become ready");

    for (own, wanted) in groups(&cluster, FAR).await.unwrap().iter().zip(wanted) {
        assert!(own.applied_index >= wanted.commit_index, "ready with {own:?}, behind {wanted:?}");
    }
    assert!(link.slow_bytes() < (messages * MESSAGE_BYTES * 3 / 2) as u64, "much was sent twice");
    assert!(cluster.members[FAR].output().contains("receiving a snapshot from member"));
    cluster.assert_no_findings().await;

    let began = Instant::now();
    cluster.kill(0);
    for number in 0..messages.min(32) {
        publish(&cluster, 1, &format!("bulk-{number}"), 1).await;
    }
    println!("without the next member, the writes took {:.1?}", began.elapsed());
}
