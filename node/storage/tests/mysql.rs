//! The copy of the metadata, in a real MariaDB.
#![allow(clippy::unwrap_used, reason = "a test fails if its setup does")]

#[expect(dead_code, reason = "the other tests use the rest")]
#[path = "cluster/common.rs"]
mod common;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts};
use quartet_test_support::{free_port, until_true};
use tokio::process::Child;

use crate::common::Cluster;

const SMALL: [&str; 3] =
    ["--innodb-log-file-size=8M", "--innodb-buffer-pool-size=16M", "--innodb-flush-log-at-trx-commit=0"];

/// Killed when dropped.
fn serve(data: &Path, port: u16) -> Child {
    let program = Some("/usr/sbin/mariadbd").filter(|it| Path::new(it).exists()).unwrap_or("mariadbd");
    let mut server = tokio::process::Command::new(program);
    server
        .args(["--no-defaults", "--user=root", "--skip-grant-tables", "--bind-address=127.0.0.1"])
        .args(SMALL);
    server.arg(format!("--port={port}")).arg("--datadir").arg(data).arg("--socket").arg(data.join("socket"));
    server.stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap()
}

async fn rows(url: &str, query: &str) -> Option<BTreeSet<String>> {
    let mut connection = Conn::new(Opts::from_url(url).unwrap()).await.ok()?;
    Some(connection.query(query).await.ok()?.into_iter().collect())
}

/// Waits until the tables show what HTTP shows.
async fn equal(cluster: &Cluster, url: &str) {
    let client = cluster.client(0);
    let query = "SELECT CONCAT_WS(' ', file_key, original_filename, size_bytes, checksum_sha256, node_id)
                 FROM files LEFT JOIN file_locations USING (file_key)
                 UNION ALL SELECT CONCAT_WS(' ', file_key, node_id, status) FROM replication_queue
                 UNION ALL SELECT CONCAT_WS(' ', node_id, status) FROM nodes";
    until_true("the tables are current", async || {
        let (files, queue, nodes) =
            (client.list("", None, 5000).await, client.replication_queue(None).await, client.nodes().await);
        let (Ok(files), Ok(queue), Ok(nodes)) = (files, queue, nodes) else { return false };
        let mut wanted = BTreeSet::new();
        for it in &files.files {
            let file =
                format!("{} {} {} {}", it.file_key, it.original_filename, it.size_bytes, it.checksum_sha256);
            wanted.extend(it.nodes.iter().map(|node| format!("{file} {node}")));
        }
        let word = |status: &dyn std::fmt::Debug| format!("{status:?}").to_uppercase();
        wanted
            .extend(queue.items.iter().map(|it| format!("{} {} {}", it.file_key, it.node, word(&it.status))));
        wanted.extend(nodes.nodes.iter().map(|it| format!("{} {}", it.id, word(&it.status))));
        rows(url, query).await == Some(wanted)
    })
    .await;
}

/// Another writer commits after the leader has read the position. It also takes the tables, so the leader cannot retry.
async fn an_overtaken_writer_changes_nothing(cluster: &Cluster, url: &str) {
    let mut other = Conn::new(Opts::from_url(url).unwrap()).await.unwrap();
    for statement in [
        "BEGIN",
        "UPDATE quartet_position SET step = step + 1, cluster = 'other'",
        "UPDATE nodes SET zone = 'newer'",
    ] {
        other.query_drop(statement).await.unwrap();
    }
    let waiting = "SELECT info FROM information_schema.processlist WHERE info RLIKE '^(UPDATE|INSERT).*quartet_position'";
    // Any command moves the position.
    cluster.client(0).delete(uuid::Uuid::new_v4()).await.ok();
    until_true("the leader waits for the position", async || {
        rows(url, waiting).await.is_some_and(|it| !it.is_empty())
    })
    .await;
    other.query_drop("COMMIT").await.unwrap();
    cluster
        .leader("the leader has given up", |it| {
            it.mysql
                .as_ref()
                .and_then(|it| it.error.as_ref())
                .is_some_and(|it| it.contains("belong to cluster other"))
        })
        .await;
    assert_eq!(rows(url, "SELECT IFNULL(zone, '') FROM nodes").await.unwrap(), ["newer".to_owned()].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tables_follow_the_cluster_and_catch_up_after_faults() {
    let (folder, port) = (tempfile::tempdir().unwrap(), free_port());
    let (data, url_file) = (folder.path().join("data"), folder.path().join("url"));
    std::fs::create_dir(&data).unwrap();
    let url = format!("mysql://root@127.0.0.1:{port}/meta");
    std::fs::write(&url_file, format!("\u{feff}{url}\r\n")).unwrap();
    let mut cluster = Cluster::stopped(3);
    let file = url_file.clone();
    cluster.change = Box::new(move |_, settings| settings.mysql_url_file = Some(file.clone()));
    let mut cluster = cluster.started().await;
    cluster.settled(3).await;
    // More than one page, while MySQL is away.
    let files = cluster.put_many(1100).await;
    cluster.put(0, "'); DROP TABLE files; -- \\ 😀", b"text").await;
    cluster
        .leader("the error is reported", |it| {
            it.mysql.as_ref().is_some_and(|it| it.error.is_some() && !it.synced)
        })
        .await;
    let mut server = serve(&data, port);
    equal(&cluster, &url).await;

    server.kill().await.unwrap();
    for file in &files[..20] {
        assert!(cluster.client(0).delete(file.file_key).await.unwrap());
    }
    cluster.stop_node(2).await;
    cluster.put_many(5).await;
    let _server = serve(&data, port);
    equal(&cluster, &url).await;
    cluster.start_node(2).await;
    rows(&url, "DROP TABLE file_locations").await.unwrap();
    cluster.settled(3).await;
    equal(&cluster, &url).await;
    cluster
        .leader("the copy is current", |it| {
            it.mysql.as_ref().is_some_and(|it| it.error.is_none() && it.synced)
        })
        .await;

    // After a recovery, the tables may have files that the cluster has lost.
    rows(&url, "UPDATE files SET original_filename = 'lost' LIMIT 1").await.unwrap();
    cluster.recover(0).await;
    equal(&cluster, &url).await;

    an_overtaken_writer_changes_nothing(&cluster, &url).await;

    // Somebody else's table is never touched.
    rows(&url, "CREATE DATABASE taken; CREATE TABLE taken.files AS SELECT 'theirs' AS name").await.unwrap();
    std::fs::write(&url_file, url.replace("/meta", "/taken")).unwrap();
    let error = |it: &quartet_client::storage::admin::StorageReport| {
        it.mysql.as_ref().and_then(|it| it.error.clone())
    };
    cluster
        .leader("the table is refused", |it| {
            error(it).is_some_and(|it| it.contains("already has a table `files`"))
        })
        .await;
    assert_eq!(rows(&url, "SELECT name FROM taken.files").await.unwrap(), ["theirs".to_owned()].into());
}
