//! StorageClusters of separate processes, with members that are killed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::{StreamExt, stream};
use quartet_client::StorageClient;
use quartet_client::storage::QueueStatus;
use quartet_test_support::{Cluster, MEMBERS, node, until};
use uuid::Uuid;

/// Most files are small, some are larger than a chunk. All differ.
fn content(number: usize) -> Vec<u8> {
    let length = if number.is_multiple_of(5) { 400_000 } else { 1000 };
    number.to_le_bytes().into_iter().cycle().take(length + number).collect()
}

/// Stores files until `ended`. Returns the acknowledged ones.
async fn store(client: StorageClient, first: usize, stop: Arc<AtomicBool>) -> Vec<(Uuid, usize)> {
    let mut stored = Vec::new();
    let mut number = first;
    while !stop.load(Ordering::SeqCst) {
        if let Ok(file) = client.put(&format!("{number}.bin"), content(number)).await {
            stored.push((file.file_key, number));
        }
        number += 100;
    }
    stored
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_files_can_be_read_through_every_member_after_crashes() {
    let mut cluster = Cluster::start(&["storage"]).await;
    let stop = Arc::new(AtomicBool::new(false));
    let storing: Vec<_> = (0..MEMBERS)
        .map(|writer| tokio::spawn(store(cluster.storage(writer), writer, Arc::clone(&stop))))
        .collect();
    let seen = cluster.storage(0);
    let count =
        async |client: &StorageClient| client.list("", None, 5000).await.map_or(0, |list| list.files.len());
    for killed in 0..MEMBERS {
        let other = cluster.storage((killed + 1) % MEMBERS);
        let before = count(&other).await;
        until("files are stored", async || (count(&other).await > before + 10).then_some(())).await;
        cluster.kill(killed);
        let before = count(&other).await;
        until("files are stored without it", async || (count(&other).await > before + 10).then_some(()))
            .await;
        cluster.start_member(killed);
        cluster.all_ready().await;
    }
    cluster.assert_no_findings().await;
    stop.store(true, Ordering::SeqCst);
    let mut stored = Vec::new();
    for writer in storing {
        stored.extend(writer.await.unwrap());
    }
    assert!(stored.len() > 60, "{} files", stored.len());
    for member in 0..MEMBERS {
        let client = cluster.storage(member);
        let checks = stored.iter().map(|(key, number)| {
            let client = client.clone();
            async move {
                let read = client.get(*key).await.unwrap().bytes().await.unwrap();
                assert!(read == content(*number), "file {number} through member {member}");
            }
        });
        stream::iter(checks).buffer_unordered(16).collect::<()>().await;
    }
    let open = async |status| seen.replication_queue(Some(status)).await.map_or(1, |queue| queue.total);
    until("every file has all its copies again", async || {
        (open(QueueStatus::Pending).await + open(QueueStatus::Failed).await == 0).then_some(())
    })
    .await;
    let files = seen.list("", None, 5000).await.unwrap().files;
    assert!(files.iter().all(|file| file.replicas == 3));
}

#[tokio::test]
async fn the_command_line_stores_lists_reads_and_deletes() {
    let cluster = Cluster::start(&["storage"]).await;
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("a.txt"), "hello").unwrap();
    std::fs::write(folder.path().join("piped"), "\u{feff}kept as it is\r\n").unwrap();
    let files = |arguments: &[&str]| {
        let run = node()
            .current_dir(folder.path())
            .stdin(std::fs::File::open(folder.path().join("piped")).unwrap())
            .args(["files", "--server", &format!("127.0.0.1:{}", cluster.http[1])])
            .args(arguments)
            .output()
            .unwrap();
        let said = if run.status.success() { run.stdout } else { run.stderr };
        (run.status.success(), String::from_utf8(said).unwrap())
    };
    let (stored, key) = files(&["put", "a.txt"]);
    assert!(stored, "{key}");
    let listed = files(&["ls", "a"]).1;
    assert!(listed.contains(key.trim()) && listed.contains("a.txt"), "{listed}");
    assert_eq!(files(&["get", "a.txt", "-o", "-"]), (true, "hello".into()));
    assert_eq!(files(&["get", key.trim(), "-o", "b.txt"]), (true, String::new()));
    assert_eq!(std::fs::read(folder.path().join("b.txt")).unwrap(), b"hello");
    assert!(files(&["put", "a.txt"]).0);
    let (removed, why) = files(&["rm", "a.txt"]);
    assert!(!removed && why.contains("2 files"), "{why}");
    assert!(files(&["rm", key.trim()]).0);
    assert!(files(&["put", "-", "--name", "c.txt"]).0 && files(&["put", "-"]).0);
    for name in ["c.txt", "stdin"] {
        assert_eq!(files(&["get", name, "-o", "-"]), (true, "\u{feff}kept as it is\r\n".into()));
    }
    let (found, why) = files(&["get", "nothing"]);
    assert!(!found && why.contains("\"nothing\""), "{why}");
}
