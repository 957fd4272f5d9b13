//! What Galera alone does not keep equal: computed rows, events, sequences, and statements that fail partly.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use mysql_async::prelude::Queryable;
use quartet_client::galera::{Consistency, MemberState, ResyncOrder};
use quartet_client::manager::ManagerClient;
use quartet_test_support::{WAIT_TIMEOUT, until, until_true, within};

use super::member::Cluster;
use super::to_a_time::{Life, state};
use super::{NEW, OLD};
use crate::bucket;

/// Each run of an event adds a row.
const EVENTS: &str = "SET NAMES latin1; \
    CREATE EVENT `tick é#` ON SCHEDULE EVERY 1 SECOND DO INSERT INTO other.runs (event) VALUES (#); \
    CREATE EVENT off# ON SCHEDULE EVERY 1 SECOND DISABLE DO INSERT INTO other.runs (event) VALUES (-1)";

#[tokio::test(flavor = "multi_thread")]
async fn a_resync_keeps_the_rows_of_its_source_and_runs_each_event_on_one_member() {
    let mut life = Box::pin(Life::begin(3)).await;
    let mut admin = life.cluster.connect_as_manager(0).await;
    admin
        .query_drop("CREATE TABLE other.runs (id SERIAL, event INT); GRANT INSERT ON other.* TO app")
        .await
        .unwrap();
    let migration = "CREATE TABLE tokens (PRIMARY KEY (seq)) SELECT seq, UUID() AS token FROM seq_1_to_9; \
        CREATE TABLE typed (id SERIAL, name TEXT CHARSET utf8mb3)";
    life.connect(0).await.query_drop(migration).await.unwrap();
    for member in 0..3 {
        let local = "SET wsrep_sync_wait = 15; SELECT * FROM shop.tokens; \
            SET wsrep_on = OFF, sql_log_bin = OFF; UPDATE shop.tokens SET token = UUID()";
        life.cluster.connect_as_manager(member).await.query_drop(local).await.unwrap();
    }
    let retype =
        "SET wsrep_on = OFF, sql_log_bin = OFF; ALTER TABLE shop.typed MODIFY name TEXT CHARSET utf8mb4";
    life.cluster.connect_as_manager(0).await.query_drop(retype).await.unwrap();
    // A table is compared after DDL.
    life.connect(0)
        .await
        .query_drop("ALTER TABLE tokens COMMENT 'changed'; ALTER TABLE typed COMMENT 'changed'")
        .await
        .unwrap();
    differ(&life.cluster, &["shop.tokens", "shop.typed"]).await;
    configure(&life.cluster, &Consistency { skip_comparison: true, resync: None });
    differ(&life.cluster, &[]).await;
    assert!(!life.cluster.get(1, "/metrics").await.contains("galera_tables_unverified"));
    configure(&life.cluster, &Consistency::default());
    differ(&life.cluster, &["shop.tokens", "shop.typed"]).await;
    for member in 0..3 {
        life.connect(member).await.query_drop(EVENTS.replace('#', &member.to_string())).await.unwrap();
    }
    let source = life.random.usize(..3);
    let targets = [(source + 1) % 3, (source + 2) % 3];
    bucket::back_up(&life.cluster.admin(targets[0]), &life.target).await.unwrap();
    let (wanted, mut pending) = (state(&life.cluster, source).await, Vec::new());
    for target in targets {
        pending.push(life.cluster.reaches(target, MemberState::Synced).await.incarnation);
    }
    for target in targets {
        life.cluster.allowed_copies[target] += 1;
        let resync = Some(ResyncOrder { source: source.try_into().unwrap(), pending: pending.clone() });
        configure(&life.cluster, &Consistency { resync, ..Consistency::default() });
        life.cluster.reaches(target, MemberState::Joining).await;
        assert_ne!(route(&life.cluster, targets[1]).await, "serve\n", "it still has other rows");
        if target == targets[1] {
            life.cluster.allowed_copies[target] += 1;
            life.cluster.kill(target);
            life.cluster.start(target);
        }
        let old = pending.remove(0);
        let is_new = async || life.cluster.reaches(target, MemberState::Synced).await.incarnation != old;
        until_true("the member has its copy", is_new).await;
    }
    for member in 0..3 {
        assert_eq!(state(&life.cluster, member).await, wanted, "member {member}");
        until_true("the member serves", async || route(&life.cluster, member).await == "serve\n").await;
    }
    differ(&life.cluster, &[]).await;
    run_once(&life.cluster, 3).await;

    until("a backup is asked for", async || life.archive().await?.needs_backup_after).await;
    bucket::back_up(&life.cluster.admin(targets[0]), &life.target).await.unwrap();
    life.connect(source).await.query_drop("DELETE FROM tokens LIMIT 1").await.unwrap();
    life.record(source).await;
    run_once(&Box::pin(life.restore_all()).await, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_keeps_its_dump_and_its_values_of_sequences_and_misses_no_failed_statement() {
    let mut life = Box::pin(Life::begin(3)).await;
    let mut admin = life.cluster.connect_as_manager(0).await;
    let setup = "USE shop; GRANT RELOAD ON *.* TO app; CREATE USER gone; CREATE SEQUENCE `s é` INCREMENT BY 0; \
        CREATE TABLE numbered (id INT PRIMARY KEY DEFAULT NEXTVAL(`s é`))";
    admin.query_drop(setup).await.unwrap();
    bucket::back_up(&life.cluster.admin(1), &life.target).await.unwrap();

    let mut client = life.connect(2).await;
    client.query_drop("INSERT INTO keyless SELECT seq, REPEAT('x', 999) FROM seq_1_to_2000").await.unwrap();
    // The dump keeps its lock until its output is read.
    let dump = Command::new("mariadb-dump")
        .args(["--no-defaults", "--lock-all-tables", "--user=app", "shop"])
        .args([format!("--host={}", life.cluster.addresses[2]), format!("--password={}", OLD.password)])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    until_true("only new clients go elsewhere", async || route(&life.cluster, 2).await == "drain\n").await;
    let writing = admin.query_drop("INSERT INTO items SELECT seq, 0 FROM seq_1_to_20000");
    tokio::try_join!(writing, client.query_drop("SELECT SLEEP(3)")).unwrap();
    let dump = dump.wait_with_output().unwrap();
    assert!(dump.status.success() && String::from_utf8_lossy(&dump.stdout).contains("(2000,'x"));
    until_true("the member serves", async || route(&life.cluster, 2).await == "serve\n").await;
    client.ping().await.unwrap();

    life.cluster.allowed_copies[2] = 1;
    life.cluster.kill(2);
    admin.query_drop("DROP USER gone, missing").await.unwrap_err();
    life.cluster.start(2);
    life.synced().await;
    let gone = "SELECT COUNT(*) FROM mysql.global_priv WHERE User = 'gone'";
    assert_eq!(life.cluster.connect_as_manager(2).await.query_first(gone).await.unwrap(), Some(0));

    let mut client = life.connect((life.writer().await + 1) % 3).await;
    let reserve = "BEGIN; INSERT INTO numbered SELECT NEXTVAL(`s é`) FROM seq_1_to_2500; ROLLBACK; \
        INSERT INTO numbered VALUES ()";
    let is_free = "SELECT next_not_cached_value > (SELECT MAX(id) FROM numbered) FROM `s é`";
    client.query_drop(reserve).await.unwrap();
    for member in 0..3 {
        let mut other = life.connect(member).await;
        let knows = async || other.query_first(is_free).await.unwrap() == Some(Some(true));
        until_true("all members know the reserved values", knows).await;
    }
    client.query_drop(reserve).await.unwrap();
    life.record(0).await;
    let restored = Box::pin(life.restore_all()).await;
    let mut client = restored.connect(0, "app", NEW.password).await.unwrap();
    client.query_drop("INSERT INTO numbered SELECT NEXTVAL(`s é`) FROM seq_1_to_20000").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn no_time_is_offered_after_rows_that_a_slow_member_cannot_apply() {
    Box::pin(back_up_an_odd_member(false)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_time_is_offered_after_rows_that_an_absent_member_cannot_apply() {
    Box::pin(back_up_an_odd_member(true)).await;
}

async fn back_up_an_odd_member(is_absent: bool) {
    let mut life = Box::pin(Life::begin(3)).await;
    let (mut writer, mut odd) =
        (life.cluster.connect_as_manager(0).await, life.cluster.connect_as_manager(1).await);
    odd.query_drop("CREATE TABLE other.odd (id INT PRIMARY KEY); INSERT INTO other.odd VALUES (1)")
        .await
        .unwrap();
    odd.query_drop("SET wsrep_on = OFF, sql_log_bin = OFF; DELETE FROM other.odd").await.unwrap();
    bucket::back_up(&life.cluster.admin(1), &life.target).await.unwrap();
    life.record(0).await;
    // The member stays Synced, but applies nothing for the time of several restore points.
    odd.query_drop("SET wsrep_on = ON; FLUSH TABLES other.odd WITH READ LOCK").await.unwrap();
    if is_absent {
        life.cluster.kill(1);
    }
    writer.query_drop("UPDATE other.odd SET id = 2; DO SLEEP(4)").await.unwrap();
    assert_eq!(life.cluster.expulsions(), 0);
    life.cluster.allowed_copies[1] = 1;
    drop(odd);
    until("a backup is asked for", async || life.archive().await?.needs_backup_after).await;
    let offered = life.archive().await.unwrap().until;
    let restored = Box::pin(life.restore_until(offered)).await;
    assert_eq!(restored.rows(0, "SELECT COUNT(*) FROM other.odd").await, ["0"]);
}

fn configure(cluster: &Cluster, consistency: &Consistency) {
    std::fs::write(cluster.folder().join(Consistency::FILE), serde_json::to_vec(consistency).unwrap())
        .unwrap();
}

/// The member's answer to proxies.
async fn route(cluster: &Cluster, member: usize) -> String {
    cluster.get(member, "/proxy").await
}

async fn differ(cluster: &Cluster, tables: &[&str]) {
    let reported = async || {
        let mut found = BTreeSet::new();
        for member in 1..3 {
            found.extend(ManagerClient::new(cluster.admin(member)).report().await.ok()?.differing_tables);
        }
        found.iter().eq(tables).then_some(())
    };
    assert!(within(5 * WAIT_TIMEOUT, reported).await.is_some(), "the members do not report {tables:?}");
}

/// Waits until each enabled event is on one member, and runs. The disabled ones have never run.
async fn run_once(cluster: &Cluster, members: usize) {
    let assigned = async || {
        let mut enabled = Vec::<String>::new();
        for member in 0..members {
            let query = "SELECT CONCAT(RIGHT(name, 1), definer, character_set_client) FROM mysql.event WHERE status = 'ENABLED'";
            enabled.append(&mut cluster.connect_as_manager(member).await.query(query).await.unwrap());
        }
        enabled.sort();
        enabled == ["0app@%latin1", "1app@%latin1", "2app@%latin1"]
    };
    until_true("each event is on one member", assigned).await;
    let mut admin = cluster.connect_as_manager(0).await;
    admin.query_drop("SET @last = (SELECT MAX(id) FROM other.runs)").await.unwrap();
    let query = "SELECT DISTINCT event FROM other.runs WHERE id > @last OR event < 0 ORDER BY 1";
    until_true("the events run", async || admin.query::<i32, _>(query).await.unwrap() == [0, 1, 2]).await;
}
