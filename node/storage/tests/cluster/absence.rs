//! A member is down for long.

use std::time::Duration;

use quartet_client::additions::Additions;
use quartet_client::storage::StoredFile;
use quartet_storage::Settings;
use quartet_test_support::{until, until_true};
use tokio::sync::watch;

use crate::common::Cluster;

const DEAD: u16 = 3;

/// Four members in the zones a, b, c and a. Returns the files, and how many of them the fourth member has.
async fn with_files(
    change: impl Fn(&mut Settings) + Send + Sync + 'static,
) -> (Cluster, Vec<StoredFile>, usize) {
    let mut cluster = Cluster::stopped(4);
    cluster.change = Box::new(move |node, settings| {
        settings.zone = Some(format!("zone-{}", node % 3));
        settings.replace_fill_percent = 100;
        change(settings);
    });
    let cluster = cluster.started().await;
    cluster.leader("all zones are known", |report| report.zones.len() == 4).await;

    let files = cluster.put_many(40).await;
    until_true("each file has three copies", async || {
        cluster.settled(4).await;
        files.iter().all(|file| copies(&cluster, file, 4) == 3)
    })
    .await;
    let held = files.iter().filter(|file| cluster.block(DEAD, file.file_key).exists()).count();
    assert!(held > 0);
    (cluster, files, held)
}

/// The copies on the disks of the first members.
fn copies(cluster: &Cluster, file: &StoredFile, members: u16) -> usize {
    (0..members).filter(|node| cluster.block(*node, file.file_key).exists()).count()
}

async fn shows_too_few_copies(cluster: &Cluster, files: usize) {
    let http = quartet_client::http().build().unwrap();
    until_true("the metric counts the files with too few copies", async || {
        let metrics = http.get(cluster.url(1) + "/metrics").send().await.unwrap().text().await.unwrap();
        metrics.contains(&format!("storage_under_replicated_files {files}\n"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_four_members_three_vote_so_that_any_zone_may_fail() {
    let (mut cluster, files, held) = with_files(|_| {}).await;
    until_true("three members vote", async || {
        let (_, report) = cluster.leader("a leader", |_| true).await;
        let now = &report.groups[0].configuration;
        now.voters.len() == 3 && now.outgoing.is_empty() && now.committed
    })
    .await;
    cluster.all_ready().await;

    cluster.stop_node(DEAD).await;
    shows_too_few_copies(&cluster, held).await;

    cluster.stop_node(0).await;
    let client = cluster.client(1);
    until("a file is stored", async || client.put("a", b"a".to_vec()).await.ok()).await;
    for file in files {
        assert_eq!(cluster.get(2, file.file_key).await, file.original_filename.as_bytes());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn others_have_further_copies_until_the_member_returns() {
    let (operator, additions) = watch::channel(Additions::default());
    let (mut cluster, files, held) = with_files(move |settings| settings.additions = additions.clone()).await;
    cluster.stop_node(DEAD).await;
    shows_too_few_copies(&cluster, held).await;

    operator.send_modify(|additions| additions.replace_after_seconds = Some(3));
    until_true("the others have three copies", async || files.iter().all(|it| copies(&cluster, it, 3) == 3))
        .await;
    assert_eq!(cluster.settled(4).await.holders[&DEAD], held as u64, "its own copies stay listed");
    shows_too_few_copies(&cluster, 0).await;

    cluster.start_node(DEAD).await;
    until_true("the further copies are deleted", async || {
        files.iter().all(|it| copies(&cluster, it, 4) == 3)
    })
    .await;
    assert_eq!(cluster.settled(4).await.holders[&DEAD], held as u64);
}

#[tokio::test(flavor = "multi_thread")]
async fn further_copies_do_not_use_the_reserve() {
    let (mut cluster, files, held) = with_files(|settings| {
        settings.replace_after = Some(Duration::from_secs(3));
        settings.replace_fill_percent = 0;
    })
    .await;
    cluster.stop_node(DEAD).await;

    let client = cluster.client(1);
    until_true("all further copies are refused", async || {
        let queue = client.replication_queue(None).await.map_or_default(|queue| queue.items);
        let errors = queue.iter().filter_map(|item| item.error_message.as_ref());
        errors.filter(|error| error.contains("would fill more than 0 %")).count() == held
    })
    .await;
    assert_eq!(files.iter().filter(|file| copies(&cluster, file, 3) == 2).count(), held);
    assert_eq!(cluster.put(1, "new", b"new").await.replication.failed, 0);
}
