//! Generated migrations, with random settings of the session, on random members. The members are each other's oracle,
//! and that of the restores.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use quartet_test_support::{WAIT_TIMEOUT, until_true, within};

use super::OLD;
use super::to_a_time::{Life, state};
use crate::bucket;

const TABLES: &str = "CREATE TABLE big (id INT PRIMARY KEY, phone VARCHAR(40), mail VARCHAR(40)); \
    INSERT INTO big SELECT seq, 'phone', 'mail' FROM seq_1_to_50000; \
    CREATE TABLE versioned (id INT PRIMARY KEY) WITH SYSTEM VERSIONING";
const SETTINGS: [&str; 16] = [
    "max_statement_time = 0.02",
    "innodb_strict_mode = OFF",
    "innodb_strict_mode = ON",
    "system_versioning_alter_history = KEEP",
    "system_versioning_alter_history = ERROR",
    "alter_algorithm = INSTANT",
    "alter_algorithm = COPY",
    "sql_mode = ''",
    "sql_mode = 'ANSI,TRADITIONAL'",
    "foreign_key_checks = OFF",
    "check_constraint_checks = OFF",
    "explicit_defaults_for_timestamp = OFF",
    "sql_if_exists = ON",
    "lock_wait_timeout = 0",
    "lc_messages = 'de_DE'",
    "NAMES latin1",
];
/// `#` is a small random number, so many statements fail. `WIDE` is 40 columns.
const MIGRATIONS: [&str; 17] = [
    "ALTER TABLE big ADD name# VARCHAR(40) AFTER id, ADD KEY (name#)",
    "CREATE TABLE wide# (id INT PRIMARY KEY, WIDE)",
    "ALTER TABLE versioned ADD c# INT",
    "ALTER TABLE big ADD serial VARCHAR(40)",
    "ALTER TABLE big DROP name#",
    "ALTER TABLE big ADD UNIQUE (phone)",
    "ALTER TABLE big MODIFY mail VARCHAR(7#) DEFAULT 'é'",
    "CREATE TABLE m# (id INT PRIMARY KEY, n INT, at TIMESTAMP); INSERT INTO m# (id, n) VALUES (1, 300)",
    "CREATE OR REPLACE TABLE m# (PRIMARY KEY (id)) SELECT id, 300 AS n FROM big LIMIT 9",
    "ALTER TABLE m# MODIFY n TINYINT",
    "ALTER TABLE m# ADD CHECK (n < 5)",
    "ALTER TABLE m# ADD FOREIGN KEY (n) REFERENCES wide0 (id)",
    "RENAME TABLE m# TO renamed",
    "DROP TABLE renamed, m#",
    "CREATE VIEW v# AS SELECT id FROM big",
    "CREATE TEMPORARY TABLE scratch (id INT); RENAME TABLE scratch TO scratch#",
    "SET @n = 5; CREATE EVENT e# ON SCHEDULE EVERY @n DAY DO DO 1",
];
/// These fail in the same way on all members.
const MISTAKES: [&str; 8] = [
    "CREATE TABLE big (id INT)",
    "DROP TABLE missing",
    "DROP VIEW missing",
    "ALTER TABLE missing ADD c INT",
    "ALTER TABLE big ADD phone INT",
    "ALTER TABLE big DROP missing",
    "ALTER TABLE big ADD UNIQUE (phone)",
    "ALTER TABLE big MODIFY phone CHAR(1)",
];

#[tokio::test(flavor = "multi_thread")]
async fn members_stay_equal_and_all_times_are_restored_whatever_a_session_sets() {
    let mut life = Box::pin(Life::begin(3)).await;
    life.connect(0).await.query_drop(TABLES).await.unwrap();
    let mut confirmed = write_everywhere(&life, 0).await;
    bucket::back_up(&life.cluster.admin(1), &life.target).await.unwrap();
    for (member, mistake) in (0..3).cycle().zip(MISTAKES) {
        life.connect(member).await.query_drop(mistake).await.expect_err(mistake);
    }
    confirmed.extend(write_everywhere(&life, 1).await);
    assert_eq!(life.cluster.expulsions(), 0);

    life.backs_up_after_gaps = true;
    let wide = (0..40).map(|column| format!("c{column} VARCHAR(60)")).collect::<Vec<_>>().join(", ");
    // The first of these would fail only on the writer, and the last would succeed only there.
    let mut known = [(0, 0), (1, 1), (3, 2), (1, 3), (1, 15), (1, 16)].into_iter();
    // Members are killed during DDL, and a random statement may fail on only some of them.
    life.cluster.allowed_copies.fill(usize::MAX);
    for round in 1..=3_u64 {
        let load = life.load().await;
        for step in 0..10 {
            let (member, settings, migration) = if let Some((setting, migration)) = known.next() {
                (life.writer().await, vec![SETTINGS[setting]], MIGRATIONS[migration])
            } else {
                let random = &mut life.random;
                (random.usize(..3), random.choose_multiple(SETTINGS, 3), random.choice(MIGRATIONS).unwrap())
            };
            let (settings, migration) =
                (settings.join(", "), migration.replace('#', &life.random.u8(..2).to_string()));
            let mut connection = life.connect(member).await;
            let id = 200_000 + round * 10 + step;
            let statements = format!("SET {settings}; {}; {}", migration.replace("WIDE", &wide), insert(id));
            let running = tokio::spawn(async move { connection.query_drop(statements).await });
            if step == 9 {
                tokio::time::sleep(Duration::from_millis(life.random.u64(..100))).await;
                life.cluster.kill(member);
                life.cluster.start(member);
            }
            let result = running.await.unwrap();
            println!("member {member}: SET {settings}; {migration}: {result:?}");
            confirmed.extend(result.is_ok().then_some(id));
            confirmed.extend(write_everywhere(&life, round * 10 + step).await);
        }
        let journal = load.stop().await;
        confirmed.extend(write_everywhere(&life, 100 + round).await);
        let first = state(&life.cluster, 0).await;
        for member in 0..3 {
            assert_eq!(state(&life.cluster, member).await, first, "member {member}");
            let mut connection = life.connect(member).await;
            for (rows, wanted) in
                [("big WHERE phone = 'phone' AND mail = 'mail'", &confirmed), ("journal", &journal)]
            {
                let found: Vec<u64> =
                    connection.query(format!("SELECT id FROM {rows} ORDER BY id")).await.unwrap();
                assert_eq!(wanted.iter().find(|id| found.binary_search(id).is_err()), None, "{rows}");
            }
        }
        life.record(0).await;
    }
    println!("{} members were expelled", life.cluster.expulsions());
    Box::pin(life.restore_all()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_that_only_its_member_can_apply_is_never_confirmed() {
    // The row that violates the constraint is missing on the statement's member.
    const DDL: &str = "ALTER TABLE items ADD added INT AFTER id, ADD CHECK (amount > 1)";
    const WRITE: &str = "INSERT INTO items (id, added, amount) VALUES (2, 8, 2)";
    let mut life = Box::pin(Life::begin(3)).await;
    life.connect(2).await.query_drop("INSERT INTO items VALUES (1, 1)").await.unwrap();
    life.connect(2).await.query_drop("CREATE TABLE slow (id SERIAL)").await.unwrap();
    let wanted = state(&life.cluster, 0).await;
    for crashes in [true, false] {
        life.cluster.allowed_copies[2] += 1;
        let mut manager = life.cluster.connect_as_manager(2).await;
        manager.query_drop("SET wsrep_on = OFF, sql_log_bin = OFF; DELETE FROM shop.items").await.unwrap();
        // The others stay Synced, but apply nothing.
        let (mut client, mut locks) = (life.connect(2).await, Vec::new());
        for member in 0..2 {
            life.cluster.rows(member, "SELECT id FROM shop.slow").await;
            locks.push(life.cluster.connect_as_manager(member).await);
            locks[member].query_drop("FLUSH TABLES shop.slow WITH READ LOCK").await.unwrap();
        }
        client.query_drop("INSERT INTO slow VALUES (); DELETE FROM slow").await.unwrap();
        let (mut writer, mut observer) = (life.connect(2).await, life.connect(2).await);
        let altering = tokio::spawn(async move { client.query_drop(DDL).await });
        until_true("the column exists", async || {
            observer.query_drop("SELECT added FROM items").await.is_ok()
        })
        .await;
        let writing = tokio::spawn(async move { writer.query_drop(WRITE).await });
        let blocked = "SELECT 1 FROM information_schema.PROCESSLIST WHERE INFO LIKE 'INSERT%' AND TIME > 0";
        until_true("the write waits", async || observer.query_first(blocked).await.unwrap() == Some(1)).await;
        if crashes {
            life.cluster.kill(2);
            life.cluster.start(2);
        }
        for lock in locks {
            lock.disconnect().await.unwrap();
        }
        altering.await.unwrap().unwrap_err();
        writing.await.unwrap().unwrap_err();
        let is_back = async || {
            life.cluster
                .connect(2, "app", OLD.password)
                .await
                .ok()?
                .query_drop("SELECT id FROM items")
                .await
                .ok()
        };
        within(5 * WAIT_TIMEOUT, is_back).await.unwrap();
        life.synced().await;
        for member in 0..3 {
            assert_eq!(state(&life.cluster, member).await, wanted, "member {member}");
        }
    }
    assert!((0..2).all(|member| !life.cluster.log(member).contains("Inconsistency detected")));
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_waits_for_a_paused_majority_while_writes_continue() {
    let life = Box::pin(Life::begin(2)).await;
    let (mut client, mut paused) = (life.connect(0).await, life.cluster.connect_as_manager(1).await);
    paused.query_drop("FLUSH TABLES WITH READ LOCK").await.unwrap();
    client.query_drop("SET STATEMENT max_statement_time = 0.2 FOR DROP TABLE keyless").await.unwrap_err();
    let altering = tokio::spawn(async move { client.query_drop("ALTER TABLE keyless ADD added INT").await });
    life.connect(0).await.query_drop("DO SLEEP(1); INSERT INTO keyless VALUES (1, '')").await.unwrap();
    assert!(!altering.is_finished());
    paused.disconnect().await.unwrap();
    altering.await.unwrap().unwrap();
    assert_eq!(state(&life.cluster, 0).await, state(&life.cluster, 1).await);
}

fn insert(id: u64) -> String {
    format!("REPLACE INTO big (id, phone, mail) VALUES ({id}, 'phone', 'mail')")
}

/// Returns the IDs of the new rows. After the first write of each member, all earlier votes are decided. After the
/// second one, an expelled member is back.
async fn write_everywhere(life: &Life, step: u64) -> Vec<u64> {
    let ids: Vec<u64> = (0..6).map(|write| 100_000 + step * 6 + write).collect();
    for (member, id) in (0..3).cycle().zip(&ids) {
        let write = async || {
            life.cluster.recover().await;
            let mut connection = life.cluster.connect(member, "app", OLD.password).await.ok()?;
            connection.query_drop(insert(*id)).await.ok()
        };
        within(5 * WAIT_TIMEOUT, write).await.expect("the member accepts no write");
    }
    ids
}
