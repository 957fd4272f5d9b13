//! Members come and go, and the number of copies changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use quartet_client::storage::admin::Arrange;
use quartet_test_support::until_true;
use uuid::Uuid;

use crate::common::{Cluster, content};

/// Sets the number of members, as the operator does.
async fn arrange(cluster: &Cluster, members: u16) {
    until_true("the layout is accepted", async || {
        let (leader, report) = cluster.leader("the cluster is upgraded", |it| it.upgraded).await;
        let (cluster, expected_layout) = (report.cluster.unwrap(), report.storage.unwrap().layout);
        leader.arrange(&Arrange { cluster, expected_layout, members, zones: BTreeMap::new() }).await.is_ok()
    })
    .await;
}

fn on_disk(cluster: &Cluster, members: u16, key: Uuid) -> Vec<u16> {
    (0..members).filter(|node| cluster.block(*node, key).exists()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn three_members_become_five_and_three_again_under_load() {
    let mut cluster = Cluster::stopped(5).started().await;
    arrange(&cluster, 3).await;
    cluster.settled(3).await;
    let before = cluster.put_many(300).await;
    let (client, is_done) = (cluster.client(1), AtomicBool::new(false));
    let load = async {
        let mut stored = Vec::new();
        while !is_done.load(Ordering::SeqCst) {
            let (old, length) = (&before[stored.len() % before.len()], stored.len() % 5 * 30_000);
            assert_eq!(client.get(old.file_key).await.unwrap().text().await.unwrap(), old.original_filename);
            stored.push((client.put("load", content(length)).await.unwrap().file_key, length));
        }
        stored
    };
    let resize = async {
        arrange(&cluster, 5).await;
        let report = cluster.settled(5).await;
        assert!(report.holders.values().all(|copies| *copies > report.files * 2 / 5), "{report:?}");
        arrange(&cluster, 3).await;
        cluster.settled(3).await;
        is_done.store(true, Ordering::SeqCst);
    };
    let (stored, ()) = tokio::join!(load, resize);
    cluster.stop_node(3).await;
    cluster.stop_node(4).await;
    for (key, length) in stored {
        assert_eq!((on_disk(&cluster, 3, key).len(), cluster.get(2, key).await), (3, content(length)));
    }
    assert!(before.iter().all(|file| on_disk(&cluster, 3, file.file_key).len() == 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn of_six_members_five_vote_and_copies_follow_the_setting_and_the_zones() {
    let mut cluster = Cluster::stopped(6);
    cluster.change = Box::new(|node, settings| settings.zone = Some(format!("zone-{}", node / 2)));
    cluster.copies = Some(2);
    let mut cluster = cluster.started().await;
    cluster.settled(6).await;
    let files = cluster.put_many(40).await;
    for copies in [3, 1] {
        cluster.copies = Some(copies);
        for node in 0..6 {
            cluster.stop_node(node).await;
            cluster.start_node(node).await;
            cluster.ready(node).await;
        }
        let zones = |key| on_disk(&cluster, 6, key).iter().map(|node| node / 2).collect::<Vec<_>>();
        let is_placed = |zones: Vec<u16>| {
            zones.len() == copies as usize && zones.iter().collect::<BTreeSet<_>>().len() == zones.len()
        };
        until_true("each copy is in another zone", async || {
            files.iter().all(|file| is_placed(zones(file.file_key)))
        })
        .await;
    }
    let (_, report) = cluster.leader("a leader", |_| true).await;
    let members = &report.groups[0].configuration;
    assert_eq!((members.voters.len(), members.learners.len()), (5, 1));
    for file in files {
        assert_eq!(cluster.get(5, file.file_key).await, file.original_filename.as_bytes());
    }
}
