//! The data directory of the first `quartet-node dev`, with the ShardedDatabase of `database.yaml`.
//!
//! `write` does not make this archive. Its members have ports of 127.0.0.1 near those below.

use std::fs;
use std::path::Path;

use quartet_client::{StorageClient, SyncClient};
use quartet_test_support::installed::tests_folder;
use quartet_test_support::{Process, Signal, loopback};

use super::archive::{Archive, Unpacked};
use super::sharded::{PROGRAMS, check_rows, connect};
use super::{storage, sync};

const SYNC_PORT: u16 = 31101;
const STORAGE_PORT: u16 = 31201;
const DATABASE_PORT: u16 = 31301;

#[tokio::test]
async fn the_first_data_directory_has_all_that_was_acknowledged() {
    let data = Archive::committed("60c93546", "dev").volumes().await;
    let manifest = tests_folder("released/database.yaml");
    let mut dev = serve(&data, &manifest);

    sync::check_locks(&data, &SyncClient::new(&format!("http://{}", loopback(SYNC_PORT))).unwrap()).await;
    let files = StorageClient::new(&format!("http://{}", loopback(STORAGE_PORT))).unwrap();
    storage::check_files(&data, &files).await;
    let session = connect(loopback(DATABASE_PORT), "app").await;
    check_rows(&data, &session).await;

    if cfg!(feature = "long") {
        session.batch_execute("ALTER TABLE by_text RENAME TO unlisted").await.unwrap();
        dev.signal(Signal::TERM);
        dev.ended().await;
        check_move(&data, &manifest).await;
    }
}

/// Moves the rows from the hash of that release to today's.
async fn check_move(data: &Unpacked, manifest: &Path) {
    let text = fs::read_to_string(manifest).unwrap();
    let moved = data.path("moved.yaml");
    fs::write(&moved, text.replace("shards: 2", "shards: 3\n  moves: {enabled: true}")).unwrap();
    let dev = serve(data, &moved);
    assert!(dev.output().contains("3 shards"), "{}", dev.output());

    let session = connect(loopback(DATABASE_PORT), "app").await;
    session.batch_execute("ALTER TABLE unlisted RENAME TO by_text").await.unwrap();
    check_rows(data, &session).await;
}

fn serve(data: &Unpacked, manifest: &Path) -> Process {
    let mut dev = Process::dev(data.folder());
    dev.command
        .args(["--partitions=1", "--console=off", "--redis-base=0", "--s3-base=0"])
        .args([format!("--http-base={SYNC_PORT}"), format!("--storage-base={STORAGE_PORT}")])
        .arg(format!("--database={}", loopback(DATABASE_PORT)))
        .args(["--postgres-bin", PROGRAMS, "--database-spec"])
        .arg(manifest);
    assert!(dev.start_until("Ready."), "it has ended");
    dev
}
