//! The findings of a StorageCluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use quartet_client::findings::FindingKind::{ConnectionsExhausted, RequestsFailing, VolumeFailing};
use quartet_test_support::{Cluster, MEMBERS, loopback, until, until_true};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use uuid::Uuid;

use super::{all_clear, leak, limit_files, managed, reported, run_unprivileged, while_repeating};

const DENIED: &str = "Permission denied (os error 13)";
/// Several chunks, so that it does not go through the journal.
const LARGE_BYTES: usize = 600_000;

async fn unprivileged() -> Cluster {
    let mut cluster = managed(&["storage"]);
    run_unprivileged(&mut cluster);
    cluster.start_all();
    cluster.all_ready().await;
    cluster
}

/// Its status is ignored, because a member may delete a file meanwhile.
fn chmod(mode: &str, folder: &Path) {
    Command::new("chmod").args(["-R", mode]).arg(folder).status().unwrap();
}

fn block(cluster: &Cluster, member: usize, key: Uuid) -> PathBuf {
    let name = key.to_string();
    cluster.data(member).join("blocks").join(&name[name.len() - 2..]).join(name)
}

async fn store(cluster: &Cluster, member: usize, bytes: usize) -> Uuid {
    let client = cluster.storage(member);
    until("a file is stored", async || client.put("file", vec![7; bytes]).await.ok()).await.file_key
}

async fn has_all_copies(cluster: &Cluster, key: Uuid) {
    let has_copy = |member| block(cluster, member, key).exists();
    until_true("each member has a copy", async || (0..MEMBERS).all(has_copy)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_read_only_volumes_are_reported_with_the_error_of_the_system_until_they_are_writable() {
    let cluster = unprivileged().await;
    store(&cluster, 0, 100).await;
    for member in [1, 2] {
        chmod("a-w", &cluster.data(member));
    }

    // No client is at work, so the probe finds this.
    for member in [1, 2] {
        reported(&cluster, member, VolumeFailing, &[DENIED]).await;
    }
    let client = cluster.storage(0);
    let upload = async || assert!(client.put("file", "refused").await.is_err());
    let failing = while_repeating(upload, reported(&cluster, 0, RequestsFailing, &[])).await;
    assert_eq!(failing.cause, "uploads keep failing, last with too_few_copies");
    assert_eq!(cluster.raised(0).await, ["RequestsFailing"]);

    for member in [1, 2] {
        chmod("u+w", &cluster.data(member));
    }
    for bytes in [100, LARGE_BYTES] {
        has_all_copies(&cluster, store(&cluster, 0, bytes).await).await;
    }
    all_clear(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_faulty_folder_is_reported_although_uploads_work_and_a_damaged_copy_is_not() {
    let mut cluster = unprivileged().await;
    let key = store(&cluster, 0, LARGE_BYTES).await;
    has_all_copies(&cluster, key).await;

    let good = fs::read(block(&cluster, 0, key)).unwrap();
    fs::write(block(&cluster, 0, key), [&[0], &good[1..]].concat()).unwrap();
    assert!(cluster.storage(0).get(key).await.unwrap().bytes().await.unwrap() == vec![7; LARGE_BYTES]);
    until_true("the copy is repaired", async || fs::read(block(&cluster, 0, key)).unwrap() == good).await;
    cluster.assert_no_findings().await;

    fs::remove_dir_all(cluster.data(1).join("blocks/tmp")).unwrap();
    let key = store(&cluster, 0, LARGE_BYTES).await;
    let lost = reported(&cluster, 1, VolumeFailing, &["has lost a folder"]).await;
    assert!(lost.remedy.unwrap().starts_with("Delete the pod"));
    cluster.start_member(1);
    has_all_copies(&cluster, key).await;
    cluster.assert_no_findings().await;

    // The probe's file is in neither of these folders.
    let unwritable = cluster.data(2).join("blocks/tmp");
    chmod("a-w", &unwritable);
    let missing = store(&cluster, 0, LARGE_BYTES).await;
    reported(&cluster, 2, VolumeFailing, &[DENIED]).await;

    let unreadable = block(&cluster, 0, key).with_file_name("");
    chmod("a-r", &unreadable);
    assert!(cluster.storage(0).get(key).await.unwrap().bytes().await.unwrap() == vec![7; LARGE_BYTES]);
    reported(&cluster, 0, VolumeFailing, &[DENIED]).await;

    chmod("u+w", &unwritable);
    chmod("u+r", &unreadable);
    has_all_copies(&cluster, missing).await;
    all_clear(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn downloads_that_break_off_are_reported() {
    let mut cluster = managed(&["storage"]);
    cluster.start_all();
    cluster.all_ready().await;
    let key = store(&cluster, 0, LARGE_BYTES).await;
    has_all_copies(&cluster, key).await;

    let good = fs::read(block(&cluster, 0, key)).unwrap();
    let mut damaged = good.clone();
    damaged[LARGE_BYTES - 1] ^= 1;
    for member in 0..MEMBERS {
        fs::write(block(&cluster, member, key), &damaged).unwrap();
    }

    let client = cluster.storage(0);
    let download = async || assert!(client.get(key).await.unwrap().bytes().await.is_err());
    let failing = while_repeating(download, reported(&cluster, 0, RequestsFailing, &[])).await;
    assert_eq!(failing.cause, "downloads keep failing, last with unreadable");

    fs::write(block(&cluster, 1, key), good).unwrap();
    assert!(client.get(key).await.unwrap().bytes().await.unwrap() == vec![7; LARGE_BYTES]);
    all_clear(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leaked_connections_and_slow_uploads_are_reported_until_they_end() {
    const FILES: usize = 600;
    let mut cluster = managed(&["storage", "--memory-limit=64Mi"]);
    limit_files(&mut cluster, 2, FILES);
    cluster.start_all();
    cluster.all_ready().await;

    let leaked = leak(cluster.s3[2], FILES);
    let mut slow = Vec::new();
    for _ in 0..4 {
        let mut upload = TcpStream::connect(loopback(cluster.http[0])).await.unwrap();
        let head = "POST /files?filename=slow HTTP/1.1\r\nHost: a\r\nContent-Length: 10000000\r\n\r\n";
        upload.write_all(head.as_bytes()).await.unwrap();
        slow.push(upload);
    }
    // Those that get no memory are refused, and their writes fail.
    let trickle = async || {
        for upload in &slow {
            let _ = upload.try_write(&[0; 2000]);
        }
    };
    let client = cluster.storage(0);
    let upload = async || drop(client.put("file", vec![7; LARGE_BYTES]).await);

    let exhausted = reported(&cluster, 0, ConnectionsExhausted, &["memory for large uploads"]);
    while_repeating(trickle, while_repeating(upload, exhausted)).await;
    drop(slow);

    // The operator's port needs a file too, so the finding is read afterwards.
    until_true("the finding is logged", async || cluster.members[2].output().contains("limit of open files"))
        .await;
    drop(leaked);
    reported(&cluster, 2, ConnectionsExhausted, &["limit of open files"]).await;

    for member in [0, 2] {
        store(&cluster, member, LARGE_BYTES).await;
    }
    all_clear(&cluster).await;
}
