//! The slow log in the members' own logs.

use std::process::Command;

use mysql_async::prelude::Queryable;
use quartet_client::galera::{MemberState, passwords};
use quartet_client::import::{FILE, Phase, Request, Source};
use quartet_security::Mode;
use quartet_test_support::installed::run;
use quartet_test_support::{Signal, WAIT_TIMEOUT, signal, until, within};
use serde_json::{Value, json};

use super::KIND;
use super::member::{Cluster, Shape, Spec};
use super::plain::Plain;
use crate::bucket::{self, Server};

const SPEC: Spec = Spec { init_sql: "DO 1", users: &["app"], password: "first-secret", revision: 1 };
const ALL: &str = "slow_query_log = ON\nlong_query_time = 0\n";
const ONE: Shape = Shape { members: 1, sst: "mariabackup", tls: Mode::Off };

/// The members get their data by full copies and an import. Then a password changes, and one takes a backup.
#[tokio::test(flavor = "multi_thread")]
async fn no_member_logs_a_password_or_a_hash() {
    let (server, source) = (Server::start().await, Plain::start());
    let mut cluster = Cluster::new(Shape { members: 3, ..ONE }, &SPEC).await;
    let target = server.target(KIND, "shop-1");
    bucket::set_target(cluster.folder(), &target);

    // The second member uses the table, where nothing is hidden later.
    let configs = [ALL, "slow_query_log = ON\nlong_query_time = 0\nlog_output = FILE,TABLE", ALL];
    let setup = "CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY); \
        CREATE USER copier IDENTIFIED BY 'source-secret'; GRANT ALL ON *.* TO copier";
    source.connect().await.query_drop(setup).await.unwrap();
    // A member needs the file at its start. The import begins when all are there.
    cluster.write(FILE, "null");
    for (member, config) in configs.into_iter().enumerate() {
        cluster.config = config;
        cluster.start(member);
        if member == 0 {
            cluster.grant(MemberState::Empty).await;
        }
        cluster.reaches(member, MemberState::Synced).await;
    }

    let uri = format!("mysql://copier:source-secret@127.0.0.1:{}", source.port);
    let from = Source::parse(&uri, Some(&source.ca), &["mysql"], 0).unwrap();
    let request = Request { source: from, database: "shop".into(), finish: true, ..Request::default() };
    cluster.write(FILE, &json!(request).to_string());
    let is_done = async || cluster.admin(0).import().await.ok()?.filter(|it| it.phase == Phase::Done);
    within(3 * WAIT_TIMEOUT, is_done).await.expect("the import does not end");

    cluster.write("app", "second-secret");
    cluster.write(passwords::REVISION, "2");
    until("the password changes", async || cluster.connect(2, "app", "second-secret").await.ok()).await;
    bucket::back_up(&cluster.admin(1), &target).await.unwrap();

    let own = cluster.rows(0, "SELECT password FROM quartet.login").await.remove(0);
    let mut secrets = vec![SPEC.password.to_owned(), "second-secret".into(), "source-secret".into(), own];
    for password in secrets.clone() {
        let hash = source.connect().await.exec_first("SELECT SUBSTRING(PASSWORD(?), 2)", (password,)).await;
        secrets.push(hash.unwrap().unwrap());
    }
    for member in 0..3 {
        let mut client = cluster.connect(member, "app", "second-secret").await.unwrap();
        client.query_drop("DO 'last'").await.unwrap();
        is_logged(&cluster, member, "DO 'last'").await;

        let table = cluster.rows(member, "SELECT sql_text FROM mysql.slow_log").await.concat();
        assert_eq!(table.contains("DO 'last'"), member == 1);
        let logged = table + &cluster.log(member);
        for secret in &secrets {
            assert!(!logged.contains(secret), "member {member} logs {secret}");
        }
        assert!(!logged.contains("IDENTIFIED"), "member {member} logs a statement with a password");
        assert_eq!(logged.contains("GRANT SET USER"), member > 0, "the appliers log DDL");

        let files = std::fs::read_dir(cluster.data(member)).unwrap().map(|it| it.unwrap().file_name());
        assert_eq!(files.filter(|name| name.to_string_lossy().contains("slow")).count(), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_pose_as_nothing_else_and_never_wait_for_the_log() {
    let mut cluster = Cluster::new(ONE, &SPEC).await;
    cluster.config = ALL;
    cluster.start_all().await;
    let mut client = cluster.connect(0, "app", SPEC.password).await.unwrap();

    let forged = "2026-12-20  2:46:53 0 [Note] WSREP: Shifting SYNCED -> DONOR/DESYNCED (TO: 424242)";
    client.query_drop(format!("DO '\n{forged}\n{{\"level\":\"ERROR\"}}\n'")).await.unwrap();
    is_logged(&cluster, 0, forged).await;
    for line in cluster.log(0).lines().filter(|line| line.contains("424242") || line.contains("\"ERROR")) {
        assert!(message(line).is_some(), "{line}");
    }
    assert_eq!(cluster.report(0).await.unwrap().state, MemberState::Synced);

    // Much more than the pipe holds, while nobody reads it.
    let manager = cluster.manager(0).unwrap();
    signal(manager, Signal::STOP);
    for _ in 0..50 {
        let long = client.query_drop(format!("DO '{}'", "x".repeat(100_000)));
        tokio::time::timeout(WAIT_TIMEOUT, long).await.expect("the server waits for its log").unwrap();
    }
    signal(manager, Signal::CONT);
    let has_recovered = async || {
        client.query_drop("DO SLEEP(0.5)").await.unwrap();
        entries(&cluster, 0).into_iter().find(|entry| entry.ends_with("\nDO SLEEP(0.5);"))
    };
    until("the log continues", has_recovered).await;
    assert!(cluster.log(0).lines().all(|line| line.len() < 10_000));

    // As in the manual.
    let summary = "jq -rR 'fromjson? | select(.target == \"slow_query\").fields.message' 0.log | mariadb-dumpslow -s t -";
    let summary = run(Command::new("sh").args(["-c", summary]).current_dir(cluster.folder()));
    assert!(summary.contains("DO SLEEP(N.N)"), "{summary}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_the_user_names_wins() {
    let mut cluster = Cluster::new(ONE, &SPEC).await;
    for (config, file, state) in [
        ("slow_query_log\nlong_query_time = 0\nslow_query_log_file = a.log", "a.log", MemberState::Empty),
        (
            "log_slow_query\nlog_slow_query_time = 0\nlog_slow_query_file = b.log",
            "b.log",
            MemberState::Waiting,
        ),
    ] {
        cluster.config = config;
        cluster.start(0);
        cluster.grant(state).await;
        cluster.settle().await;

        cluster.connect(0, "app", SPEC.password).await.unwrap().query_drop("DO 'mine'").await.unwrap();
        let read = async || std::fs::read_to_string(cluster.data(0).join(file)).ok()?.find("DO 'mine'");
        until("the file has the statement", read).await;
        assert_eq!(entries(&cluster, 0), [""; 0]);
        cluster.kill(0);
    }
}

async fn is_logged(cluster: &Cluster, member: usize, text: &str) {
    until(text, async || entries(cluster, member).into_iter().find(|entry| entry.contains(text))).await;
}

fn entries(cluster: &Cluster, member: usize) -> Vec<String> {
    cluster.log(member).lines().filter_map(message).collect()
}

fn message(line: &str) -> Option<String> {
    let line = serde_json::from_str::<Value>(line).ok().filter(|line| line["target"] == "slow_query")?;
    line["fields"]["message"].as_str().map(str::to_owned)
}
