//! Missing and damaged copies are found without a client reading them.

use std::fs;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use quartet_client::storage::{QueueStatus, Recovered};
use quartet_test_support::{until, until_true};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::common::{Cluster, content};

async fn scrubbing(interval: Duration) -> Cluster {
    let mut cluster = Cluster::stopped(3);
    cluster.change = Box::new(move |_, settings| settings.scrub_interval = interval);
    let cluster = cluster.started().await;
    cluster.settled(3).await;
    cluster
}

fn flip(path: &std::path::Path, at: u64) {
    let byte = fs::read(path).unwrap()[usize::try_from(at).unwrap()];
    fs::File::options().write(true).open(path).unwrap().write_at(&[byte ^ 1], at).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scrub_replaces_a_thousand_flipped_cut_and_removed_copies() {
    let (cluster, mut random) = (scrubbing(Duration::from_secs(2)).await, fastrand::Rng::with_seed(1));
    let files = cluster.put_many(500).await;
    cluster.settled(3).await;
    let mut damaged = Vec::new();
    for file in files {
        let spared = random.u16(..3);
        for path in (0..3).filter(|node| *node != spared).map(|node| cluster.block(node, file.file_key)) {
            let good = fs::read(&path).unwrap();
            match random.u8(..3) {
                0 => flip(&path, random.u64(..good.len() as u64)),
                1 => fs::write(&path, &good[..random.usize(..good.len())]).unwrap(),
                _ => fs::remove_file(&path).unwrap(),
            }
            damaged.push((path, good));
        }
    }
    until_true("all copies are good again", async || {
        while damaged.pop_if(|(path, good)| fs::read(path).ok().as_ref() == Some(good)).is_some() {}
        damaged.is_empty()
    })
    .await;
    assert_eq!(cluster.settled(3).await.holders.into_values().collect::<Vec<_>>(), [500; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn recover_and_a_start_find_a_removed_copy() {
    let mut cluster = scrubbing(Duration::from_hours(1_000_000)).await;
    let key = cluster.put(0, "a", &content(100_000)).await.file_key;
    fs::remove_file(cluster.block(2, key)).unwrap();
    let client = cluster.client(0);
    // The check at the member's start may still be running, and then it is the one that finds the copy.
    let Recovered { success, failed } = client.recover("node-3").await.unwrap();
    assert!(success <= 1 && failed == 0 && cluster.block(2, key).exists());
    let made = client.replication_queue(Some(QueueStatus::Completed)).await.unwrap().items;
    assert!(["node-1", "node-2"].contains(&made[0].source_node.as_deref().unwrap()), "{made:?}");
    cluster.stop_node(1).await;
    fs::remove_file(cluster.block(1, key)).unwrap();
    cluster.start_node(1).await;
    until_true("the copy is back", async || cluster.block(1, key).exists()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_without_a_good_copy_is_listed_and_partly_good_copies_are_joined() {
    let cluster = scrubbing(Duration::from_secs(1)).await;
    let (lost, joined) =
        (cluster.put(0, "lost", &content(70_000)).await, cluster.put(0, "joined", &content(700_000)).await);
    let good = fs::read(cluster.block(0, joined.file_key)).unwrap();
    let saved = fs::read(cluster.block(0, lost.file_key)).unwrap();
    for node in 0..3 {
        flip(&cluster.block(node, lost.file_key), 0);
        flip(&cluster.block(node, joined.file_key), 270_000 * u64::from(node));
    }
    let is_whole = |node| fs::read(cluster.block(node, joined.file_key)).unwrap() == good;
    until_true("the copies are joined", async || (0..3).all(is_whole)).await;
    cluster
        .leader("one file is lost", |report| report.lost_names == ["lost"] && report.under_replicated == 1)
        .await;
    let client = cluster.client(1);
    let listed = client.lost_files().await.unwrap();
    assert_eq!((listed.total, listed.files[0].file_key, listed.files[0].replicas), (1, lost.file_key, 0));
    assert_eq!(client.get(lost.file_key).await.unwrap_err().code(), Some("unreadable"));
    // A block from a backup is enough.
    fs::write(cluster.block(2, lost.file_key), saved).unwrap();
    for node in ["node-3", "node-2", "node-1"] {
        assert_eq!(client.recover(node).await.unwrap().failed, 0);
    }
    assert_eq!(cluster.settled(3).await.lost, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_queue_shows_a_copy_in_progress() {
    let mut cluster = scrubbing(Duration::from_hours(1_000_000)).await;
    cluster.stop_node(2).await;
    let key = cluster.put(0, "a", b"a").await.file_key;
    // The member's check of its own block waits until the pipe has a writer.
    let pipe = cluster.block(2, key);
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    cluster.start_node(2).await;
    let client = cluster.client(0);
    let listed = async |status| client.replication_queue(status).await.map_or_default(|it| it.items);
    until_true("the copy is in progress", async || listed(Some(QueueStatus::InProgress)).await.len() == 1)
        .await;
    let statuses = [
        listed(Some(QueueStatus::InProgress)).await,
        listed(None).await,
        listed(Some(QueueStatus::Pending)).await,
    ]
    .concat();
    drop(fs::File::options().write(true).open(pipe).unwrap());
    assert_eq!(
        statuses.iter().map(|it| it.status).collect::<Vec<_>>(),
        [QueueStatus::InProgress, QueueStatus::Pending, QueueStatus::Pending]
    );
    cluster.settled(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_restart_the_scrub_reads_only_what_has_become_due() {
    const INTERVAL: Duration = Duration::from_hours(400_000);
    let mut cluster = Cluster::stopped(1);
    cluster.change = Box::new(|_, settings| settings.scrub_interval = INTERVAL);
    let mut cluster = cluster.started().await;
    let (files, path) = (cluster.put_many(60).await, cluster.folder(0).join("blocks/scrub"));
    let saved = || serde_json::from_slice::<Value>(&fs::read(&path).ok()?).ok();
    let mut position = until("the position is saved", async || saved()).await;
    cluster.stop_node(0).await;
    // It had read a quarter of the keys. More than half of the round has passed since it began.
    let (read, due) = (Uuid::from_u128(u128::MAX / 4), Uuid::from_u128(u128::MAX / 9 * 5));
    position["after"] = json!(read);
    position["round_began_ms"] =
        json!(position["round_began_ms"].as_u64().unwrap() - INTERVAL.as_secs() * 500);
    fs::write(&path, position.to_string()).unwrap();
    cluster.start_node(0).await;
    let reached = async || saved()?["after"].as_str()?.parse().ok().filter(|after: &Uuid| *after >= due);
    let keys = read..=until("the scrub has caught up", reached).await;
    let bytes: u64 = files.iter().filter(|it| keys.contains(&it.file_key)).map(|it| it.size_bytes).sum();
    let metrics =
        quartet_client::http().build().unwrap().get(cluster.url(0) + "/metrics").send().await.unwrap();
    let metrics = metrics.text().await.unwrap();
    assert!(metrics.contains(&format!("storage_scrub_read_bytes_total {bytes}\n")), "{bytes}: {metrics}");
}
