//! A member with a new volume tells the operator how many copies it lacks.

use std::fs;

use quartet_client::admin::{ChangeMembership, GroupChange, Peer};
use quartet_test_support::{until, until_true};
use uuid::Uuid;

use crate::common::Cluster;

/// Gives the member an empty volume, and adds it as the operator does.
async fn replace_volume(cluster: &mut Cluster, ordinal: u16) {
    cluster.stop_node(ordinal).await;
    fs::remove_dir_all(cluster.folder(ordinal)).unwrap();
    cluster.start_node(ordinal).await;

    let admin = cluster.admin(ordinal);
    let new = Peer { ordinal, incarnation: admin.report().await.unwrap().incarnation };
    assert_eq!(admin.refill().await.unwrap().missing, None, "an empty member has no proof");

    until_true("the new incarnation is a learner", async || {
        let (leader, report) = cluster.leader("a leader", |_| true).await;
        let now = &report.groups[0].configuration;
        if now.learners.contains(&new) {
            return true;
        }

        let voters = now.voters.iter().map(|peer| cluster.address(*peer)).collect();
        let change =
            GroupChange { group: 0, expected_index: now.index, voters, learners: vec![cluster.address(new)] };
        let (operation, cluster) = (Uuid::new_v4(), report.cluster.unwrap());
        let _ =
            leader.change_membership(&ChangeMembership { operation, cluster, groups: vec![change] }).await;
        false
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refill_lasts_until_all_copies_are_back_except_those_of_lost_files() {
    let mut cluster = Cluster::start().await;
    cluster.settled(3).await;
    let files = cluster.put_many(20).await;
    cluster.settled(3).await;
    for node in 0..2 {
        fs::remove_file(cluster.block(node, files[0].file_key)).unwrap();
    }

    // The new volume has no room.
    cluster.reserve_bytes = u64::MAX / 2;
    replace_volume(&mut cluster, 2).await;
    let admin = cluster.admin(2);
    let missing = async || admin.refill().await.ok()?.missing;
    let first = until("the member is registered", async || missing().await).await;
    assert!(first >= 19, "only {first} copies count");
    cluster.client(0).get(files[0].file_key).await.unwrap_err();
    until_true("the lost file does not count", async || missing().await == Some(19)).await;

    cluster.stop_node(2).await;
    cluster.reserve_bytes = 0;
    cluster.start_node(2).await;
    until_true("the refill has ended", async || missing().await == Some(0)).await;
    assert!(files[1..].iter().all(|file| cluster.block(2, file.file_key).exists()));
}
