//! StorageCluster: files, and objects of S3.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use futures::TryStreamExt;
use quartet_backup::{Bucket, Folder};
use quartet_client::StorageClient;
use quartet_client::backup::DEFAULT_REGION;
use quartet_client::storage::StoredFile;
use quartet_test_support::installed::run;
use quartet_test_support::{loopback, until};

use super::archive::{Archive, CLIENT_PORT, ITEMS, S3_KEY, S3_SECRET, Unpacked, write_s3_settings};
use super::levels;
use crate::bucket::Server;

/// The port on which member 0 exchanges blocks.
const BLOCKS_PORT: u16 = 31040;
/// The highest level. Every accepted member supports it, so a leader need not wait for the others.
const LEVEL: u32 = 4;

#[tokio::test(flavor = "multi_thread")]
async fn volumes_have_all_that_was_acknowledged_and_get_todays_level() {
    for archive in Archive::find("storage", &["60c93546", "10a591e6", "58cef181"]) {
        let volumes = archive.volumes().await;
        write_s3_settings(&volumes.path("s3.json"));
        let mut members = [0, 1, 2].map(|ordinal| {
            let blocks = format!("--blocks={}", volumes.port(BLOCKS_PORT + ordinal));
            let s3 = format!("--s3={}", volumes.port(CLIENT_PORT + ordinal));
            volumes.member(&["storage", &blocks, &s3, "--s3-settings=s3.json"], ordinal)
        });

        members[0].start();
        members[1].start();
        volumes.await_ready(0).await;
        levels::STORAGE.await_level(&volumes.path("0"), 1, LEVEL).await;
        check_files(&volumes, &StorageClient::new(&volumes.url(0)).unwrap()).await;
        check_objects(&volumes, volumes.port(CLIENT_PORT)).await;

        members[2].start();
        volumes.await_ready(2).await;
        levels::STORAGE.await_level(&volumes.path("2"), 1, LEVEL).await;
        let client = StorageClient::new(&volumes.url(2)).unwrap();
        check_files(&volumes, &client).await;
        until("a new file is stored", async || client.put("new", "new").await.ok()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_have_all_files_and_objects() {
    let server = Server::start().await;
    for backups in Archive::find("storage", &["663fc257"]).iter().filter_map(Archive::backups) {
        let restore = backups.upload(&server, "storagecluster").await;
        let cluster = backups.restore(&["storage"], &restore).await;

        check_files(&backups, &cluster.storage(0)).await;
        check_objects(&backups, loopback(cluster.s3[0])).await;
    }
}

pub(super) async fn check_files(written: &Unpacked, client: &StorageClient) {
    let stored: Vec<StoredFile> = written.answers("files").unwrap();
    let listed = until("the files are listed", async || client.list("", None, 1000).await.ok()).await.files;
    let names: BTreeMap<_, _> = listed.iter().map(|it| (it.file_key, &it.original_filename)).collect();
    assert_eq!(names, stored.iter().map(|it| (it.file_key, &it.original_filename)).collect());

    for (file, number) in stored.iter().zip(1..) {
        let mut wanted = String::new();
        for line in number..=number * number * 10 {
            writeln!(wanted, "{line}").unwrap();
        }
        let content = client.get(file.file_key).await.unwrap().bytes().await.unwrap();
        assert!(content == wanted.as_bytes(), "{}", file.original_filename);
    }
}

async fn check_objects(written: &Unpacked, member: SocketAddr) {
    let Ok(files) = fs::read_dir(written.path("acknowledged/objects")) else { return };
    let files = files.map(Result::unwrap);
    let wanted: BTreeMap<_, _> =
        files.map(|file| (file.file_name().into_string().unwrap(), fs::read(file.path()).unwrap())).collect();

    let bucket = Bucket {
        endpoint: format!("http://{member}"),
        region: DEFAULT_REGION.into(),
        bucket: "data".into(),
        access_key_id: S3_KEY.into(),
        secret_access_key: S3_SECRET.into(),
        ..Bucket::default()
    };
    let objects = Folder::open(&bucket).unwrap();
    let listed: BTreeMap<_, _> = objects.list().try_collect().await.unwrap();
    assert_eq!(listed, wanted.iter().map(|(name, content)| (name.clone(), content.len() as u64)).collect());
    for (name, content) in &wanted {
        assert!(objects.get(name).await.unwrap() == content, "{name}");
    }

    let has_tags = written.acknowledged("tags").is_some();
    for number in [1, ITEMS] {
        let headers = [format!("content-type: text/x-{number}\r"), format!("x-amz-meta-number: {number}\r")];
        assert_answer_has(member, &format!("/object-{number}"), &headers);
        if has_tags {
            let tag = format!("<Key>number</Key><Value>tag-{number}</Value>");
            assert_answer_has(member, &format!("/object-{number}?tagging="), &[tag]);
        }
    }
    if has_tags {
        let rule = ["<ID>old-logs</ID>", "<Prefix>logs/</Prefix>", "<Days>30</Days>"];
        assert_answer_has(member, "?lifecycle=", &rule.map(String::from));
    }
}

/// `path`: below the bucket. `texts`: of the headers or the body.
fn assert_answer_has(member: SocketAddr, path: &str, texts: &[String]) {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--include", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3"]);
    curl.args(["--user", &format!("{S3_KEY}:{S3_SECRET}"), "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);

    let answer = run(curl.arg(format!("http://{member}/data{path}")));
    for text in texts {
        assert!(answer.contains(text), "{text:?} is not in {answer}");
    }
}
