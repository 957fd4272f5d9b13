//! Members on a platform that is slow, has no DNS, or locks its bucket.

mod backup_options;

use std::fs;

use jiff::{SignedDuration, Timestamp};
use mysql_async::prelude::Queryable;
use quartet_backup::Target;
use quartet_client::galera::{MemberState, Settings};
use quartet_security::Mode;
use quartet_test_support::{Signal, metrics, random, signal, until, until_true};
use serde_json::json;

use super::member::{Cluster, Shape};
use super::{KIND, OLD};
use crate::bucket::{self, Server};
use crate::faulty_bucket::{Fault, FaultyBucket};
use crate::transfers::family;

#[tokio::test(flavor = "multi_thread")]
async fn members_find_each_other_without_dns_while_all_get_new_addresses() {
    let mut cluster = Cluster::new(Shape { members: 3, sst: "rsync", tls: Mode::Off }, &OLD).await;
    cluster.start_all().await;
    know_each_other(&cluster).await;

    // An empty name has no address.
    let settings = fs::read(cluster.folder().join("settings.json")).unwrap();
    let settings = Settings { members: vec![String::new(); 3], ..serde_json::from_slice(&settings).unwrap() };
    cluster.write("settings.json", &json!(settings).to_string());

    let mut members = [0, 1, 2];
    random().shuffle(&mut members);
    for member in members {
        cluster.rows(member, &format!("INSERT INTO shop.items VALUES ({member}, 0)")).await;
        cluster.restart_at_new_address(member);
        cluster.recover().await;
        know_each_other(&cluster).await;
    }

    for member in members {
        assert_eq!(cluster.rows(member, "SELECT id FROM shop.items ORDER BY id").await, ["0", "1", "2"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_manager_notices_a_late_server_and_aborts_no_login() {
    const ABORTED: &str = "SELECT VARIABLE_VALUE FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = 'ABORTED_CONNECTS'";

    let mut cluster = Cluster::new(Shape { members: 1, sst: "rsync", tls: Mode::Off }, &OLD).await;
    cluster.start_all().await;
    let is_server = |process: &u32| {
        fs::read_to_string(format!("/proc/{process}/comm")).is_ok_and(|name| name == "mariadbd\n")
    };
    let server = family(cluster.manager(0).unwrap()).into_iter().find(is_server).unwrap();
    let before = cluster.rows(0, ABORTED).await;

    signal(server, Signal::STOP);
    cluster.reaches(0, MemberState::NonPrimary).await;
    signal(server, Signal::CONT);
    until_true("the member serves", async || cluster.get(0, "/proxy").await == "serve\n").await;

    assert_eq!(cluster.rows(0, ABORTED).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn temporary_files_are_on_the_volume_and_are_removed_after_a_crash() {
    let mut cluster = Cluster::new(Shape { members: 1, sst: "rsync", tls: Mode::Off }, &OLD).await;
    cluster.start_all().await;
    let mut client = cluster.connect(0, "app", OLD.password).await.unwrap();
    client.query_drop("CREATE TEMPORARY TABLE sorted ENGINE=Aria SELECT seq FROM seq_1_to_9").await.unwrap();

    let folder = cluster.data(0).with_file_name("tmp");
    let first_file = || Some(folder.read_dir().unwrap().next()?.unwrap().path());
    cluster.kill(0);
    let file = first_file().expect("the table is not on the volume");

    cluster.start(0);
    until("the file is removed", async || fs::metadata(&file).err()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_that_replaces_nothing_gets_a_backup_and_the_archive() {
    let server = Server::start().await;
    let proxy = FaultyBucket::before(&server.s3).await;
    proxy.rules().bucket_lock = true;
    let target = Target { s3: proxy.s3.clone(), ..server.target(KIND, "shop-1") };

    let mut cluster = Cluster::new(Shape { members: 1, sst: "rsync", tls: Mode::Off }, &OLD).await;
    cluster.archives = true;
    bucket::set_target(cluster.folder(), &target);
    cluster.start_all().await;
    bucket::back_up(&cluster.admin(0), &target).await.unwrap();

    // Answers are lost, so pieces are sent twice. The large one has chunks.
    proxy.rules().planned.extend([Some(Fault::LateError); 2].into_iter().chain([None]).cycle().take(60));
    cluster.rows(0, "INSERT INTO shop.bulk SELECT seq, REPEAT(MD5(seq), 1500) FROM shop.seq_1_to_100").await;
    let written = Timestamp::now() + SignedDuration::from_secs(1);
    let is_archived = async || {
        cluster.rows(0, "REPLACE INTO shop.items VALUES (1, RAND() * 1000)").await;
        cluster.admin(0).backups().await.ok()?.archive.until.filter(|until| *until > written)
    };
    until("the rows are archived", is_archived).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_manual_lists_the_metrics_of_members() {
    let mut cluster = Cluster::new(Shape { members: 2, sst: "rsync", tls: Mode::Off }, &OLD).await;
    cluster.start_all().await;

    // Only a later member compares rows. That and the statistics happen in the background.
    let is_complete = |text: &String| {
        text.contains("galera_tables_unverified")
            && text.contains("mariadb_database_size")
            && text.contains("mariadb_statements")
    };
    let served = until("all metrics are collected", async || {
        Some(cluster.get(1, "/metrics").await).filter(is_complete)
    })
    .await;

    assert_eq!(metrics::differences(&["Members"], &served), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_longest_wait_for_a_row_or_a_table_is_measured() {
    let mut cluster = Cluster::new(Shape { members: 1, sst: "rsync", tls: Mode::Off }, &OLD).await;
    cluster.start_all().await;
    cluster.rows(0, "REPLACE INTO shop.items VALUES (1, 1)").await;
    let read = "SELECT id FROM shop.items FOR UPDATE";

    for (lock, waiters) in
        [(read, "row_lock_waiters"), ("LOCK TABLES shop.items WRITE", "table_lock_waiters")]
    {
        let mut holder = cluster.connect_as_manager(0).await;
        holder.query_drop(format!("BEGIN; {lock}")).await.unwrap();

        let is_measured = async || {
            let text = cluster.get(0, "/metrics").await;
            let longest =
                text.lines().find_map(|line| line.strip_prefix("mariadb_longest_lock_wait_seconds "));
            text.contains(&format!("mariadb_{waiters} 1")) && longest.is_some_and(|seconds| seconds != "0")
        };
        let release = async {
            until_true("the metrics show the wait", is_measured).await;
            holder.disconnect().await.unwrap();
        };
        tokio::join!(cluster.rows(0, read), release);
    }
}

/// Waits until each member has saved the current addresses of the others.
async fn know_each_other(cluster: &Cluster) {
    for (member, own) in cluster.addresses.iter().enumerate() {
        let file = cluster.data(member).with_file_name("manager").join("addresses.json");
        let knows_all = async || {
            let saved = fs::read_to_string(&file).unwrap_or_default();
            cluster.addresses.iter().all(|other| other == own || saved.contains(&format!("\"{other}\"")))
        };
        until_true("the member finds the others", knows_all).await;
    }
}
