//! The faults that a running member reports about itself. Each test causes some, and follows the manual's remedies.

mod limits;
mod locks;
mod outages;

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::process::Command;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use quartet_client::admin::{self, AdminClient};
use quartet_client::findings::{DamageRepaired, Finding, FindingKind};
use quartet_client::galera::MemberState;
use quartet_security::{Mode, Security};
use quartet_test_support::{Signal, WAIT_TIMEOUT, signal, until, until_true};
use uuid::Uuid;

use super::OLD;
use super::member::{Cluster, Shape, Spec};

const SPEC: Spec = Spec {
    init_sql: "CREATE TABLE t (id SERIAL PRIMARY KEY); CREATE TABLE u LIKE t; CREATE TABLE v LIKE t",
    ..OLD
};
const CREATE: &str = "CREATE TABLE damaged (id INT PRIMARY KEY, content CHAR(200) CHARSET latin1); \
    INSERT INTO damaged SELECT seq, 'x' FROM seq_1_to_2000";
const PAGE_BYTES: u64 = 16 << 10;
/// Otherwise the server could read a damaged page while it starts.
const NO_PRELOAD: &str = "innodb_buffer_pool_load_at_startup = OFF";
const READ_ALL: &str = "SELECT SUM(LENGTH(content)) FROM damaged";

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_page_is_reported_until_it_is_repaired_and_a_read_only_volume_while_it_lasts() {
    let mut cluster = start(2, NO_PRELOAD).await;
    run(&cluster, 0, CREATE).await;
    imitate_damage(&cluster).await;

    damage_page(&mut cluster).await;
    stop(&cluster, 1).await;
    fs::remove_dir_all(cluster.data(1)).unwrap();
    cluster.start(1);
    cluster.settle().await;
    assert_eq!(cluster.findings(1).await, [], "it has a full copy");
    run(&cluster, 1, READ_ALL).await;

    damage_page(&mut cluster).await;
    run(&cluster, 0, &format!("DROP TABLE damaged; {CREATE}")).await;
    run(&cluster, 1, &format!("SET wsrep_sync_wait = 1; {READ_ALL}")).await;
    reported(&cluster, 1, FindingKind::DataDamaged, "the database shop").await;
    cluster.admin(1).damage_repaired(&DamageRepaired::new("1")).await.unwrap();
    assert_eq!(cluster.findings(1).await, []);

    make_volume_read_only(&cluster).await;
    cluster.assert_no_finding(0);

    let (http, scheme) = Security::default().now().http();
    let stranger = AdminClient::with(http, scheme, WAIT_TIMEOUT).unwrap();
    let stranger = stranger.member((cluster.addresses[1], admin::PORT).into(), Uuid::new_v4().to_string());
    stranger.findings().await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_of_zeros_or_of_random_bytes_is_reported() {
    let mut cluster = start(2, NO_PRELOAD).await;
    let mut random = fastrand::Rng::with_seed(1);
    let noise = (0..PAGE_BYTES).map(|_| random.u8(..)).collect();
    let zeros = (0..PAGE_BYTES).map(|_| 0).collect();

    let cases: [(Vec<u8>, _); 2] = [(zeros, "a table"), (noise, "the database shop")];
    for (page, place) in cases {
        run(&cluster, 0, &format!("DROP TABLE IF EXISTS damaged; {CREATE}")).await;
        run(&cluster, 1, &format!("SET wsrep_sync_wait = 1; {READ_ALL}")).await;
        overwrite(&mut cluster, 0, &page, place).await;
    }
}

/// A client raises the server's errors, also where the server logs them.
async fn imitate_damage(cluster: &Cluster) {
    let signal = "SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1877, \
                  MESSAGE_TEXT = '\n0 [ERROR] InnoDB: Failed to read page 1 from file ''./other/t.ibd'''";
    connect(cluster, 0).await.query_drop(signal).await.unwrap_err();

    run(cluster, 0, &format!("CREATE EVENT imitate ON SCHEDULE EVERY 1 SECOND DO {signal}")).await;
    until("the event has failed", async || cluster.log(0).find("./other/t.ibd")).await;
    run(cluster, 0, "DROP EVENT imitate").await;
}

async fn damage_page(cluster: &mut Cluster) {
    overwrite(cluster, 3000, b"damage", "the database shop").await;
}

/// Writes into a page, and waits until its `place` is reported. The restart removes the page from the server's memory.
async fn overwrite(cluster: &mut Cluster, offset: u64, bytes: &[u8], place: &str) {
    assert_eq!(cluster.rows(1, "SELECT COUNT(*) FROM shop.damaged").await, ["2000"]);
    stop(cluster, 1).await;
    let file = File::options().write(true).open(cluster.data(1).join("shop/damaged.ibd")).unwrap();
    file.write_all_at(bytes, 12 * PAGE_BYTES + offset).unwrap();
    cluster.start(1);
    cluster.settle().await;

    connect(cluster, 1).await.query_drop(READ_ALL).await.unwrap_err();
    let finding = reported(cluster, 1, FindingKind::DataDamaged, place).await;
    assert_eq!(finding.cause, format!("the server has found damaged data in {place}"));
}

async fn make_volume_read_only(cluster: &Cluster) {
    let volume = cluster.data(1).join("..");
    // Temporary files come and go, so the status of `chmod` says nothing.
    let chmod = |mode: &str| Command::new("chmod").args(["-R", mode]).arg(&volume).status().unwrap();

    chmod("a-w");
    reported(cluster, 1, FindingKind::VolumeFailing, "Permission denied").await;
    assert_unchanged_state(cluster, 1).await;

    chmod("u+w");
    all_clear(cluster, 1).await;
}

async fn start(members: usize, config: &'static str) -> Cluster {
    let mut cluster = Cluster::new(Shape { members, sst: "rsync", tls: Mode::Off }, &SPEC).await;
    cluster.config = config;
    cluster.start_all().await;
    for member in 0..members {
        until("the user can log in", async || cluster.connect(member, "app", SPEC.password).await.ok()).await;
        cluster.rows(member, "SELECT id FROM shop.v").await;
    }
    cluster
}

/// As when its pod is deleted.
async fn stop(cluster: &Cluster, member: usize) {
    signal(cluster.manager(member).unwrap(), Signal::TERM);
    until_true("the member has stopped", async || cluster.manager(member).is_none()).await;
}

async fn connect(cluster: &Cluster, member: usize) -> Conn {
    cluster.connect(member, "app", SPEC.password).await.unwrap()
}

async fn run(cluster: &Cluster, member: usize, statements: &str) -> Conn {
    let mut connection = connect(cluster, member).await;
    connection.query_drop(statements).await.expect(statements);
    connection
}

/// Waits for a finding whose cause contains the text. The metrics and the log must show it too.
async fn reported(cluster: &Cluster, member: usize, kind: FindingKind, text: &str) -> Finding {
    let matches = |finding: &Finding| finding.kind == kind && finding.cause.contains(text);
    let look = async || cluster.findings(member).await.into_iter().find(matches);
    let finding = until(&format!("member {member} reports {kind:?} with {text:?}"), look).await;

    let metric = format!("member_finding{{reason=\"{}\"}} 1", kind.as_str());
    assert!(cluster.get(member, "/metrics").await.contains(&metric));
    assert!(cluster.logged_findings(member).contains(&kind));
    finding
}

async fn all_clear(cluster: &Cluster, member: usize) {
    until_true("the findings clear", async || cluster.findings(member).await.is_empty()).await;
}

/// A finding changes neither the released report nor the readiness.
async fn assert_unchanged_state(cluster: &Cluster, member: usize) {
    assert_eq!(cluster.reaches(member, MemberState::Synced).await.message, None);
    until_true("it is ready", async || cluster.get(member, "/readyz").await == "ready\n").await;
    assert_ne!(cluster.findings(member).await, []);
}
