//! Follows "Go back" in the manual: a promoted standby becomes the source of another one.

use quartet_archive::point::Point;
use quartet_backup::{Bucket, Restore};
use quartet_client::backup::RESTORE_FILE;
use quartet_client::backup::standby::{FILE, Standby};
use quartet_test_support::until;
use tokio_postgres::Client;

use super::{catches_up, follow, has_problem, reports, set_standby};
use crate::bucket::{Server, back_up, set_restore, set_target};
use crate::shard::backups::{KIND, rows, version};
use crate::shard::cluster::{Cluster, Layout, connect_as};
use crate::shard::elections::insert;

#[tokio::test(flavor = "multi_thread")]
async fn a_database_returns_to_its_region_without_a_loss() {
    let layout = || Layout { shards: vec![1], ..Layout::default() };
    let (server, source) = tokio::join!(Server::start(), Cluster::start(layout()));
    let version = version(&source).await;
    insert(&source.session().await, 0..2).await;
    begin_backups(&server, &source, "old").await;
    drop(source);

    let mut away = Cluster::new(&layout());
    let restore = server.restore(KIND, "latest");
    let settings = follow(&mut away, &restore, &version).await;
    notices_a_wrong_prefix(&server, &away, &restore).await;
    let writer = promote(&away, settings).await;
    insert(&writer, 2..4).await;
    begin_backups(&server, &away, "away").await;

    let mut home = Cluster::new(&layout());
    let settings = follow(&mut home, &server.restore(KIND, "away"), &version).await;
    reports(&home, "that it follows", |report| report.until.is_some()).await;
    insert(&writer, 4..6).await;
    catches_up(&home).await;
    insert(&promote(&home, settings).await, 6..8).await;
    assert_eq!(rows(&home).await, (0..8).collect::<Vec<_>>());
}

async fn begin_backups(server: &Server, cluster: &Cluster, folder: &str) {
    let target = server.target(KIND, folder);
    set_target(cluster.folder.path(), &target);
    back_up(&cluster.routers[0].admin(), &target).await.unwrap();
}

/// The source is gone, so no new point makes the standby read its settings again.
async fn notices_a_wrong_prefix(server: &Server, standby: &Cluster, restore: &Restore) {
    let last = Point::newest(&server.prefix().child("old")).await.unwrap().unwrap();
    reports(standby, "the last point", |report| report.until >= Some(last.began)).await;

    let s3 = Bucket { prefix: "mistyped".into(), ..restore.s3.clone() };
    set_restore(standby.folder.path(), &Restore { s3, ..restore.clone() });
    has_problem(standby, "mistyped").await;

    set_restore(standby.folder.path(), restore);
    reports(standby, "no problem", |report| report.problem.is_none()).await;
}

async fn promote(standby: &Cluster, settings: Standby) -> Client {
    set_standby(standby, &Standby { promote: true, ..settings });
    let session = until("it serves", async || connect_as("app", "new", &standby.ports()).await).await;

    for file in [RESTORE_FILE, FILE] {
        std::fs::remove_file(standby.folder.path().join(file)).unwrap();
    }
    session
}
