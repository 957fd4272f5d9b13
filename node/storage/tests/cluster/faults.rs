//! Failures of members and disks.

use std::fs;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use crate::common::{Cluster, content};
use quartet_client::storage::{NodeState, QueueStatus, Recovered};
use quartet_test_support::until_true;

/// Longer than two chunks.
const LONG: usize = 700_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_member_gets_the_copies_that_it_missed() {
    let mut cluster = Cluster::start().await;
    let first = cluster.put(0, "a.txt", b"all up").await;
    assert_eq!((first.replication.successful, first.replication.failed), (2, 0), "{first:?}");
    assert_eq!(first.replication.nodes, ["node-2", "node-3"]);

    cluster.stop_node(1).await;
    let client = cluster.client(0);
    let second = cluster.put(0, "b.txt", &content(LONG)).await;
    assert_eq!((second.replication.successful, second.replication.failed), (1, 1), "{second:?}");
    let queue = client.replication_queue(Some(QueueStatus::Pending)).await.unwrap();
    assert_eq!((queue.total, queue.items[0].node.as_str()), (1, "node-2"));
    assert_eq!(queue.items[0].file_key, second.file_key);
    let down = client.check_nodes().await.unwrap().nodes;
    assert_eq!((down[1].status, down[1].pending), (NodeState::Down, 1));
    assert_eq!(client.recover("node-2").await.unwrap(), Recovered { success: 0, failed: 1 });
    assert_eq!(client.recover("node-9").await.unwrap_err().status(), Some(404));

    cluster.start_node(1).await;
    cluster.ready(1).await;
    cluster.all_copied(0).await;
    // The first answer also counts the copy if the pass that made it was still running.
    assert_eq!(client.recover("Node-2").await.unwrap().failed, 0);
    assert_eq!(client.recover("node-2").await.unwrap(), Recovered { success: 0, failed: 0 });
    let done = client.replication_queue(Some(QueueStatus::Completed)).await.unwrap();
    assert_eq!((done.total, done.items[0].file_key), (1, second.file_key));
    assert!(cluster.block(1, second.file_key).exists());
    for node in 0..3 {
        assert_eq!(cluster.get(node, first.file_key).await, b"all up");
        assert_eq!(cluster.get(node, second.file_key).await, content(LONG));
    }
    let third = cluster.put(2, "c.txt", b"all up again").await;
    assert_eq!(third.replication.successful, 2, "{third:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_uploads_are_rejected_and_leave_no_blocks() {
    let mut cluster = Cluster::start().await;
    cluster.stop_node(1).await;
    cluster.stop_node(2).await;
    let refused = cluster.client(0).put("a.txt", b"one copy".to_vec()).await.unwrap_err();
    assert_eq!((refused.status(), refused.is_retryable()), (Some(503), true), "{refused}");
    let left = fs::read_dir(cluster.folder(0).join("blocks")).unwrap().map(|entry| entry.unwrap().path());
    let left: usize = left.filter(|path| path.is_dir()).map(|path| fs::read_dir(path).unwrap().count()).sum();
    assert_eq!(left, 0);
    cluster.start_node(1).await;
    cluster.ready(0).await;
    assert!(cluster.client(0).list("", None, 10).await.unwrap().files.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_byte_is_never_served_and_its_copy_is_replaced() {
    let cluster = Cluster::start().await;
    let file = cluster.put(0, "a.bin", &content(LONG)).await;
    for (damaged, asked) in [(1, 1), (2, 0)] {
        let path = cluster.block(damaged, file.file_key);
        let good = fs::read(&path).unwrap();
        let block = fs::File::options().write(true).open(&path).unwrap();
        block.write_at(&[good[LONG - 9] ^ 1], LONG as u64 - 9).unwrap();
        if damaged != asked {
            // Forces a read from the other member.
            fs::remove_file(cluster.block(asked, file.file_key)).unwrap();
        }
        assert_eq!(cluster.get(asked, file.file_key).await, content(LONG), "through node {asked}");
        // A read may use other copies, but replaces each damaged copy that it finds.
        cluster.get(damaged, file.file_key).await;
        until_true("the copy is replaced", async || fs::read(&path).unwrap() == good).await;
        until_true("no copy is missing", async || cluster.block(asked, file.file_key).exists()).await;
        cluster.all_copied(0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_missed_a_deletion_deletes_its_copy_later() {
    let mut cluster = Cluster::start().await;
    let file = cluster.put(0, "a.txt", b"to be deleted").await;
    cluster.stop_node(1).await;
    assert!(cluster.client(0).delete(file.file_key).await.unwrap());
    assert!(!cluster.client(2).delete(file.file_key).await.unwrap());
    until_true("the others have removed it", async || {
        !cluster.block(0, file.file_key).exists() && !cluster.block(2, file.file_key).exists()
    })
    .await;
    assert!(cluster.block(1, file.file_key).exists());
    cluster.start_node(1).await;
    cluster.ready(1).await;
    until_true("the restarted member has removed it", async || !cluster.block(1, file.file_key).exists())
        .await;
    for node in 0..3 {
        assert_eq!(cluster.client(node).get(file.file_key).await.unwrap_err().status(), Some(404));
        assert!(cluster.client(node).list("", None, 10).await.unwrap().files.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_lost_its_blocks_gets_all_copies_again() {
    let mut cluster = Cluster::start().await;
    let file = cluster.put(0, "a.txt", b"three copies").await;
    cluster.stop_node(1).await;
    // Delete only the blocks: without its log, the member would have to be added again by the operator.
    fs::remove_dir_all(cluster.folder(1).join("blocks")).unwrap();
    cluster.start_node(1).await;
    cluster.ready(1).await;
    assert_eq!(cluster.get(1, file.file_key).await, b"three copies", "from another member");
    until_true("the copy is back", async || cluster.block(1, file.file_key).exists()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disks_reject_uploads_and_accept_deletions() {
    let mut cluster = Cluster::start().await;
    let file = cluster.put(0, "a.txt", b"some text").await;
    cluster.reserve_bytes = u64::MAX / 2;
    for node in 0..3 {
        cluster.stop_node(node).await;
        cluster.start_node(node).await;
        cluster.all_ready().await;
    }
    let refused = cluster.client(0).put("b.txt", b"there is none".to_vec()).await.unwrap_err();
    assert_eq!((refused.status(), refused.code()), (Some(507), Some("disk_full")), "{refused}");
    assert_eq!(cluster.get(1, file.file_key).await, b"some text");
    assert!(cluster.client(2).delete(file.file_key).await.unwrap());
    until_true("the block is removed", async || !cluster.block(0, file.file_key).exists()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_without_a_file_are_deleted_after_a_while() {
    let mut cluster = Cluster::stopped(3);
    cluster.sweep_after = Duration::from_millis(300);
    for node in 0..3 {
        cluster.start_node(node).await;
    }
    cluster.all_ready().await;
    let file = cluster.put(0, "a.txt", b"known").await;
    let stray = uuid::Uuid::from_u128(7);
    fs::copy(cluster.block(1, file.file_key), cluster.block(1, stray)).unwrap();
    until_true("the stray is gone", async || !cluster.block(1, stray).exists()).await;
    assert!(cluster.block(1, file.file_key).exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_keeps_blocks_whose_files_the_survivor_never_heard_of() {
    let mut cluster = Cluster::start().await;
    cluster.stop_node(2).await;
    let key = cluster.put(0, "late.txt", b"acknowledged").await.file_key;
    fs::copy(cluster.block(0, key), cluster.block(2, key)).unwrap();
    cluster.stop_node(0).await;
    cluster.stop_node(1).await;
    cluster.sweep_after = Duration::from_millis(300);
    cluster.start_node(2).await;
    cluster.recover(2).await;
    until_true("the block is swept", async || !cluster.block(2, key).exists()).await;
    let kept = fs::read(cluster.folder(2).join(format!("blocks/unlisted/{key}"))).unwrap();
    assert!(kept.starts_with(b"acknowledged"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_copy_is_found_on_a_member_that_is_not_listed_for_it() {
    let mut cluster = Cluster::stopped(2).started().await;
    cluster.settled(2).await;
    let key = cluster.put(0, "moved.txt", b"only copy").await.file_key;
    let owner = u16::from(cluster.block(1, key).exists());
    cluster.stop_node(owner).await;
    fs::rename(cluster.block(owner, key), cluster.block(1 - owner, key)).unwrap();
    // With the journal, which would write the block again.
    fs::remove_dir_all(cluster.folder(owner).join("blocks")).unwrap();
    cluster.start_node(owner).await;
    until_true("the copy is back", async || cluster.block(owner, key).exists()).await;
}
