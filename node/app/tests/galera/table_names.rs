//! Clusters with `lower_case_table_names = 1`. Their database is `Shop` in the settings.

use std::process::Command;

use mysql_async::prelude::Queryable;
use quartet_backup::Restore;
use quartet_client::backup::LATEST;
use quartet_client::galera::MemberState;
use quartet_client::import::{FILE, Phase, Request, Source};
use quartet_client::manager::ManagerClient;
use quartet_galera::server::{CONFIG, PROGRAM};
use quartet_security::Mode;
use quartet_test_support::installed::run;
use quartet_test_support::{WAIT_TIMEOUT, until, within};
use serde_json::json;

use super::KIND;
use super::member::{Cluster, Shape, Spec};
use super::plain::Plain;
use crate::bucket::{self, Server};

const ON: &str = "lower_case_table_names = 1";
const REJECTED: &str = "lower_case_table_names = 1\nmax_conections = 50";
const SPEC: Spec = Spec {
    init_sql: "USE SHOP; CREATE TABLE Items (id INT PRIMARY KEY); INSERT INTO Shop.ITEMS VALUES (1); \
               CREATE TABLE Other.Log (id INT PRIMARY KEY); \
               CREATE PROCEDURE Note(n INT) INSERT INTO OTHER.LOG VALUES (n)",
    users: &["app"],
    password: "secret",
    revision: 1,
};
const ONE: Shape = Shape { members: 1, sst: "mariabackup", tls: Mode::Off };
const COUNT: &str = "SELECT CONCAT(@@lower_case_table_names, ' ', COUNT(*)) FROM SHOP.iTeMs";

#[tokio::test(flavor = "multi_thread")]
async fn members_follow_the_data_whatever_their_settings_say() {
    for sst in ["mariabackup", "rsync"] {
        let mut cluster = new_cluster(Shape { members: 2, sst, ..ONE }, &SPEC, ON).await;
        cluster.start(0);
        cluster.grant(MemberState::Empty).await;
        cluster.reaches(0, MemberState::Synced).await;
        cluster.config = "";
        cluster.start(1);
        cluster.settle().await;
        assert_eq!(conflict(&cluster, 0).await, None);
        assert!(conflict(&cluster, 1).await.unwrap().starts_with("the data has lower_case_table_names = 1"));
        use_mixed_case(&cluster).await;

        // As if the resource was created again without the line. Only the copy is left.
        cluster.crash();
        cluster.start(1);
        cluster.grant_to(1, MemberState::Waiting).await;
        until("the schema is applied", async || cluster.report(1).await?.schema).await;
        assert_eq!(cluster.rows(1, COUNT).await, ["1 2"]);
    }
}

async fn use_mixed_case(cluster: &Cluster) {
    let mut client = cluster.connect(1, "app", SPEC.password).await.unwrap();
    let statements = "INSERT INTO ITEMS VALUES (2); CALL SHOP.note(7); ALTER TABLE Shop.ITEMS ADD n INT; \
        CREATE TEMPORARY TABLE Tmp (id INT); RENAME TABLE TMP TO Tmp2; DROP TABLE TMP2; \
        CREATE TABLE Copy (PRIMARY KEY (id)) SELECT id FROM items; RENAME TABLE COPY TO Kept";
    client.query_drop(statements).await.unwrap();
    assert_eq!(cluster.rows(0, "SHOW TABLES FROM shop").await, ["items", "kept"]);
    assert_eq!(cluster.rows(0, "SELECT CONCAT(id) FROM other.log").await, ["7"]);

    let definers = cluster.rows(0, "SELECT definer FROM mysql.proc WHERE db = 'shop'").await;
    assert!(definers[0].starts_with("quartet definer shop "), "{definers:?}");
    let volatile = client.query_drop("ALTER TABLE SHOP.ITEMS ADD u UUID DEFAULT UUID()").await.unwrap_err();
    assert!(volatile.to_string().contains("other values"), "{volatile}");
    assert_eq!(cluster.expulsions(), 0);

    let mut second = cluster.connect_as_manager(1).await;
    let differ = "SET wsrep_on = OFF; DELETE FROM shop.kept; SET wsrep_on = ON; ALTER TABLE Shop.KEPT FORCE";
    second.query_drop(differ).await.unwrap();
    let manager = ManagerClient::new(cluster.admin(1));
    let is_found = async || manager.report().await.ok()?.differing_tables.pop();
    assert_eq!(within(3 * WAIT_TIMEOUT, is_found).await.as_deref(), Some("shop.kept"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_setting_changes_the_value_of_existing_data() {
    for (first, second, expected) in [(ON, "max_conections = 50", "1"), ("", ON, "0"), ("", REJECTED, "0")] {
        let mut cluster = new_cluster(ONE, &Spec { init_sql: "DO 1", ..SPEC }, first).await;
        cluster.start_all().await;
        cluster.kill(0);

        // Without its settings, a server would listen on all addresses. So only the one that recovers the data runs.
        cluster.config = second;
        cluster.start(0);
        cluster.reaches(0, MemberState::Waiting).await;
        let file = format!("--defaults-file={}", cluster.folder().join("0.run").join(CONFIG).display());
        let help = run(Command::new(PROGRAM).args([&file, "--wsrep-provider=none", "--verbose", "--help"]));
        let value = help.lines().find_map(|line| line.strip_prefix("lower-case-table-names "));
        assert_eq!(value.map(str::trim), Some(expected), "{second}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_needs_the_value_of_its_backup() {
    let server = Server::start().await;
    let (target, restore) = (server.target(KIND, "shop-1"), server.restore(KIND, LATEST));
    let mut old = new_cluster(ONE, &SPEC, ON).await;
    bucket::set_target(old.folder(), &target);
    old.start_all().await;
    bucket::back_up(&old.admin(0), &target).await.unwrap();
    drop(old);

    let choose = async |config, restore: &Restore| {
        let mut cluster = new_cluster(ONE, &Spec { init_sql: "DELETE FROM Items", ..SPEC }, config).await;
        bucket::set_restore(cluster.folder(), restore);
        cluster.start(0);
        let chosen = bucket::choose(&cluster.admin(0), cluster.folder(), restore).await;
        chosen.map(|_| cluster)
    };
    let error = choose("", &restore).await.err().unwrap();
    assert!(error.contains("needs lower_case_table_names = 1"), "{error}");

    let cluster = choose(ON, &restore).await.unwrap();
    cluster.grant(MemberState::Empty).await;
    cluster.settle().await;
    assert_eq!(cluster.rows(0, COUNT).await, ["1 1"]);
    assert_eq!(conflict(&cluster, 0).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_needs_the_value_of_its_source() {
    let setup = "CREATE DATABASE Shop; USE Shop; CREATE USER copier; GRANT ALL ON *.* TO copier; \
        CREATE TABLE Items (id INT PRIMARY KEY); INSERT INTO Items VALUES (1)";
    let code = "CREATE TABLE Log (id INT PRIMARY KEY REFERENCES ITEMS (id)); CREATE VIEW Seen AS SELECT id FROM ITEMS; \
        CREATE TRIGGER Logged AFTER INSERT ON ITEMS FOR EACH ROW INSERT INTO SHOP.LOG VALUES (NEW.id)";
    let mut cluster = new_cluster(ONE, &Spec { init_sql: "DO 1", ..SPEC }, ON).await;
    let request = |cluster: &Cluster, plain: &Plain, finish| {
        let uri = format!("mysql://copier@127.0.0.1:{}", plain.port);
        let source = Source::parse(&uri, Some(&plain.ca), &["mysql"], 0).unwrap();
        let request = Request { source, database: "Shop".into(), finish, ..Request::default() };
        cluster.write(FILE, &json!(request).to_string());
    };

    let other = Plain::start();
    other.connect().await.query_drop(setup).await.unwrap();
    request(&cluster, &other, false);
    cluster.start_all().await;
    reaches(&cluster, Phase::Blocked, "The source has lower_case_table_names = 0, and this cluster 1").await;
    assert_eq!(cluster.rows(0, "SHOW TABLES FROM shop").await, [""; 0]);
    drop(other);

    let equal = Plain::start_with(&["--lower-case-table-names=1"]);
    let mut source = equal.connect().await;
    source.query_drop(format!("{setup}; {code}")).await.unwrap();
    request(&cluster, &equal, false);
    reaches(&cluster, Phase::Following, "set import.finish").await;
    source.query_drop("ALTER TABLE SHOP.ITEMS ADD n INT; INSERT INTO iTems VALUES (2, 0)").await.unwrap();
    request(&cluster, &equal, true);
    reaches(&cluster, Phase::Done, "").await;

    let mut client = cluster.connect(0, "app", SPEC.password).await.unwrap();
    client.query_drop("INSERT INTO ITEMS SELECT MAX(id) + 1, 0 FROM SEEN").await.unwrap();
    assert_eq!(cluster.rows(0, "SELECT CONCAT(id) FROM shop.log ORDER BY id").await, ["2", "3"]);
}

async fn new_cluster(shape: Shape, spec: &Spec, config: &'static str) -> Cluster {
    let mut cluster = Cluster::new(shape, spec).await;
    cluster.config = config;
    let settings = std::fs::read_to_string(cluster.folder().join("settings.json")).unwrap();
    let mut settings: serde_json::Value = serde_json::from_str(&settings).unwrap();
    settings["databases"][0]["name"] = "Shop".into();
    settings["users"][0]["database"] = "Shop".into();
    cluster.write("settings.json", &settings.to_string());
    cluster
}

async fn conflict(cluster: &Cluster, member: usize) -> Option<String> {
    cluster.reaches(member, MemberState::Synced).await.config_refused
}

async fn reaches(cluster: &Cluster, phase: Phase, text: &str) {
    let mut last = None;
    let look = async || {
        last = cluster.admin(0).import().await.ok()?;
        last.as_ref().is_some_and(|it| it.phase == phase && it.message.contains(text)).then_some(())
    };
    assert!(within(2 * WAIT_TIMEOUT, look).await.is_some(), "not {phase:?}: {last:?}");
}
