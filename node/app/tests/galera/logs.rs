//! What members log when they are healthy, and what they report when their server does not start.

use jiff::Timestamp;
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
async fn dropped_tables_are_logged_without_their_statements() {
    let mut cluster = Cluster::new(Shape { members: 2, sst: "rsync", tls: Mode::Off }, &OLD).await;
    cluster.start_all().await;
    let mut client = cluster.connect(0, "app", OLD.password).await.unwrap();

    let began = Timestamp::from_millisecond(Timestamp::now().as_millisecond()).unwrap();
    for statement in [
        "SET time_zone = '+09:00'",
        "CREATE TEMPORARY TABLE scratch (id INT)",
        "DROP TABLE scratch",
        "CREATE TEMPORARY TABLE scratch (id INT)",
        "DROP TABLE /* secret */ IF EXISTS scratch, missing, items",
        "ALTER TABLE t0 ADD n INT, ALGORITHM = COPY",
        "DROP TABLE t0",
        "RENAME TABLE bulk TO `two\nlines`",
        "DROP DATABASE shop",
    ] {
        client.query_drop(statement).await.unwrap();
    }

    let has_last = |log: &String| log.contains("two?lines");
    let log = until("the last drop is logged", async || Some(cluster.log(0)).filter(has_last)).await;
    assert!(!log.contains("secret"), "{log}");
    let drops = log
        .lines()
        .filter_map(|line| line.split_once("dropped table `shop`.")?.1.split_once(" by user `app` at "));
    let (tables, times): (Vec<_>, Vec<Timestamp>) =
        drops.map(|(table, time)| (table, time.parse::<Timestamp>().unwrap())).unzip();
    assert_eq!(tables, ["`items`", "`t0`", "`two?lines`"]);
    assert_eq!(log.matches("dropped table").count(), tables.len(), "{log}");
    assert!(times.iter().all(|time| (began..=Timestamp::now()).contains(time)), "{times:?}");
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
