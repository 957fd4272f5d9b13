//! What members log when they are healthy, and what they report when their server does not start.

use mysql_async::prelude::Queryable;
use quartet_client::galera::MemberState;
use quartet_security::Mode;
use quartet_test_support::until;

use super::OLD;
use super::member::{Cluster, Shape};

const START_LINES_MAX: usize = 200;
/// Galera closes the connections of a join some seconds later.
const IDLE_LINES_MAX: usize = 5;
/// Warnings of the server about what the manager does.
const OUR_MISTAKES: [&str; 4] = ["Access denied", "Aborted connection", "unknown variable", "proxies_priv"];

#[tokio::test(flavor = "multi_thread")]
async fn a_healthy_member_logs_little_and_no_error() {
    let mut cluster = Cluster::new(Shape { members: 3, sst: "mariabackup", tls: Mode::Required }, &OLD).await;
    cluster.start_all().await;
    let started = [0, 1, 2].map(|member| cluster.log(member));
    println!("lines of the start: {:?}", started.each_ref().map(|log| log.lines().count()));

    // Long enough for the managers' frequent checks.
    let mut idle = cluster.connect_as_manager(0).await;
    idle.query_drop("DO SLEEP(10)").await.unwrap();

    for (member, start) in started.iter().enumerate() {
        let log = cluster.log(member);
        assert!(start.lines().count() < START_LINES_MAX, "{start}");
        assert!(log[start.len()..].lines().count() <= IDLE_LINES_MAX, "{}", &log[start.len()..]);

        let is_wrong =
            |line: &&str| line.contains("ERROR") || OUR_MISTAKES.iter().any(|text| line.contains(text));
        assert_eq!(log.lines().filter(is_wrong).collect::<Vec<_>>(), [""; 0], "member {member}");
        let has_whole_note =
            log.lines().any(|line| line.contains("Quorum results") && line.contains("/3 (joined"));
        assert!(has_whole_note, "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_servers_error_of_a_failed_start_is_reported() {
    let mut cluster = Cluster::new(Shape { members: 2, sst: "rsync", tls: Mode::Off }, &OLD).await;

    // The first server of a cluster.
    cluster.config = "wsrep_provider_options = nonsense=1";
    cluster.start(0);
    cluster.grant(MemberState::Empty).await;
    reports(&cluster, 0, "Unrecognized parameter 'nonsense'").await;
    cluster.kill(0);
    cluster.config = "";
    cluster.start_all().await;
    // Member 0 keeps the majority alone.
    cluster.rows(0, "SET GLOBAL wsrep_provider_options = 'pc.weight=2'").await;

    // The recovery of the position fails after a harmless error. Then a server fails after it has joined.
    for (config, error) in [
        ("plugin_load_add = missing\ninnodb_page_size = 8k", "innodb_page_size"),
        ("default_time_zone = Mars/Base", "unknown default time zone 'Mars/Base'"),
    ] {
        cluster.kill(1);
        cluster.config = config;
        cluster.start(1);
        reports(&cluster, 1, error).await;
    }
}

async fn reports(cluster: &Cluster, member: usize, error: &str) {
    until(error, async || cluster.report(member).await?.message.filter(|message| message.contains(error)))
        .await;
}
