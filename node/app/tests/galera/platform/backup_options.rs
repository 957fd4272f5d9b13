//! `compression`, `keepFor`, and a bucket with a [policy](crate::bucket_policy).

use jiff::{SignedDuration, Timestamp};
use quartet_backup::{Restore, Writer, catalog};
use quartet_client::backup::{self, LATEST};
use quartet_client::galera::MemberState;
use quartet_security::Mode;
use quartet_test_support::until;

use crate::bucket::{Server, back_up, choose, set_restore};
use crate::bucket_policy::{StrictBucket, expire_all, listed, set_options};
use crate::galera::member::{Cluster, Shape};
use crate::galera::{KIND, NEW, OLD};

const SHAPE: Shape = Shape { members: 1, sst: "rsync", tls: Mode::Off };
const CHECKSUMS: &str = "SELECT CONCAT(COUNT(*), ' ', SUM(CRC32(content))) FROM shop.bulk";
const FILL: &str = "REPLACE INTO shop.bulk SELECT seq, REPEAT(MD5(RAND()), 200) FROM shop.seq_1_to_500";

async fn start_restore(bucket: &StrictBucket, backup: &str, time: Option<Timestamp>) -> (Cluster, String) {
    let mut new = Cluster::new(SHAPE, &NEW).await;
    let restore = Restore { time, ..bucket.prepare_restore(new.folder(), KIND, backup) };
    set_restore(new.folder(), &restore);
    new.start(0);
    let chosen = choose(&new.admin(0), new.folder(), &restore).await.unwrap();
    new.grant(MemberState::Empty).await;
    (new, chosen.backup)
}

async fn restore_error(new: &Cluster) -> String {
    until("the restore fails", async || new.admin(0).backups().await.ok()?.restore?.error).await
}

/// Changes the rows. Returns a time at which the archive has them, and their checksums.
async fn change(old: &Cluster) -> (Timestamp, Vec<String>) {
    old.rows(0, FILL).await;
    let written = Timestamp::now() + SignedDuration::from_secs(1);
    let is_archived = async || {
        old.rows(0, "REPLACE INTO shop.t0 VALUES (RAND() * 1000)").await;
        old.admin(0).backups().await.ok()?.archive.until.filter(|until| *until > written)
    };
    let time = until("the rows are archived", is_archived).await;
    until("that time is over", async || (Timestamp::now() > time).then_some(())).await;
    (time, old.rows(0, CHECKSUMS).await)
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_and_compressed_backups_are_kept_for_a_time_in_a_bucket_with_a_policy() {
    let server = Server::start().await;
    let bucket = StrictBucket::before(&server).await;
    let (mut old, mut extended) = (Cluster::new(SHAPE, &OLD).await, bucket.target(KIND));
    old.archives = true;
    set_options(old.folder(), &extended);
    old.start_all().await;
    old.rows(0, FILL).await;

    let plain = back_up(&old.admin(0), &extended.target).await.unwrap();
    let after_plain = change(&old).await;
    (extended.target.revision, extended.options.zstd) = ("2".into(), true);
    set_options(old.folder(), &extended);
    let compressed = back_up(&old.admin(0), &extended.target).await.unwrap();
    let after_compressed = change(&old).await;
    old.rows(0, FILL).await;
    assert_eq!(listed(&old.admin(0)).await, [compressed.as_str(), plain.as_str()]);

    let backup = catalog::open(&server.prefix(), &compressed).await.unwrap();
    let (stored, stream) = (backup.manifest().summary.bytes, &backup.manifest().details["uncompressedBytes"]);
    println!("{stream} bytes are stored in {stored}");
    assert!(stored < stream.as_u64().unwrap() / 2);

    for (name, (time, checksums)) in [(plain, after_plain), (compressed, after_compressed)] {
        let (new, chosen) = start_restore(&bucket, LATEST, Some(time)).await;
        new.settle().await;
        assert_eq!((chosen, new.rows(0, CHECKSUMS).await), (name, checksums));
    }

    expire_all(&old.admin(0), old.folder(), extended).await;
    bucket.assert_all_allowed(&["/mbstream/", "/mbstream.zst/", "PUT /prod/old/binlog/", "POST /?delete"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compressed_backup_is_not_restored_without_room_for_its_stream_or_with_damage() {
    let server = Server::start().await;
    let bucket = StrictBucket::before(&server).await;
    let (mut old, mut extended) = (Cluster::new(SHAPE, &OLD).await, bucket.target(KIND));
    extended.options.zstd = true;
    set_options(old.folder(), &extended);
    old.start_all().await;
    let name = back_up(&old.admin(0), &extended.target).await.unwrap();
    drop(old);

    let backup = catalog::open(&server.prefix(), &name).await.unwrap();
    let (mut details, large) = (backup.manifest().details.clone(), backup::name("large", Timestamp::now()));
    details["uncompressedBytes"] = (1_u64 << 50).into();
    let writer = Writer::begin(server.prefix().child("large"), KIND, &large).await.unwrap();
    writer.complete(details).await.unwrap();
    let error = restore_error(&start_restore(&bucket, &large, None).await.0).await;
    assert!(error.contains("increase spec.storage.size"), "{error}");

    let (folder, piece) = (backup.cluster().child(&name), "mbstream.zst/00000000");
    let mut damaged = folder.get(piece).await.unwrap().to_vec();
    *fastrand::choice(&mut damaged).unwrap() ^= 1;
    folder.put(piece, damaged).await.unwrap();
    let error = restore_error(&start_restore(&bucket, &name, None).await.0).await;
    assert!(error.contains(&format!("{piece} is damaged")), "{error}");
}
