//! Members report exactly the tables whose rows differ. Tables and changes are generated; `SELECT *` is the oracle.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use fastrand::Rng;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};
use quartet_client::galera::{CHECK_PORT, MemberState};
use quartet_client::manager::ManagerClient;
use quartet_security::Mode;
use quartet_test_support::{pause, random, within};

use super::OLD;
use super::member::{Cluster, Shape};

/// A comparison mostly pauses.
const WAIT_TIMEOUT: Duration = Duration::from_mins(10);
/// Types of key columns, each with a value for the number `#`.
const KEYS: [(&str, &str); 11] = [
    ("INT", "CAST(# AS SIGNED) - 7000"),
    ("BIGINT UNSIGNED", "18446744073709551615 - #"),
    ("DECIMAL(40, 20)", "1234567890123456789 + # * 0.00000000000000000001"),
    ("VARCHAR(40)", r"CONCAT(ELT(1 + # % 4, 'a', 'B', '😀', '\'\\'), #)"),
    ("CHAR(40) CHARSET latin1 COLLATE latin1_german2_ci", "CONCAT(ELT(1 + # % 3, 'ä', 'Ö', 'ß'), #)"),
    ("BINARY(16)", "UNHEX(MD5(#))"),
    ("UUID", "INSERT(INSERT(MD5(#), 13, 1, '1'), 17, 1, '8')"),
    ("DATE", "DATE '2000-01-01' + INTERVAL # DAY"),
    ("TIME", "SEC_TO_TIME(CAST(# AS SIGNED) * 100 - 700000)"),
    ("DATETIME(6)", "DATE '2000-01-01' + INTERVAL # MICROSECOND"),
    ("TIMESTAMP", "DATE '2000-01-01' + INTERVAL # HOUR"),
];
/// Such tables are compared whole only if they are small.
const UNORDERED: [&str; 4] = ["KEY (n)", "PRIMARY KEY (n DESC)", "PRIMARY KEY (e, n)", "PRIMARY KEY (s(8))"];
const CHANGES: [&str; 10] = [
    "ADD c TEXT DEFAULT (n / 3)",
    "ADD c DOUBLE DEFAULT (1 / 7)",
    "ADD c DATETIME(6) DEFAULT NOW(6)",
    "ADD c DATETIME DEFAULT NOW()",
    "ADD c TIMESTAMP DEFAULT NOW()",
    "ADD c TEXT DEFAULT 'same'",
    "ADD c INT DEFAULT (n + 1)",
    "ADD c BLOB DEFAULT POINT(n, 1)",
    "MODIFY `at` TIMESTAMP NULL",
    "ADD SYSTEM VERSIONING",
];

#[tokio::test(flavor = "multi_thread")]
async fn members_name_the_tables_whose_rows_differ_until_they_are_repaired() {
    let mut cluster = Cluster::new(Shape { members: 2, sst: "rsync", tls: Mode::Off }, &OLD).await;
    cluster.start(0);
    cluster.grant(MemberState::Empty).await;
    cluster.reaches(0, MemberState::Synced).await;
    cluster.start(1);
    cluster.settle().await;
    let url = format!("http://{}:{CHECK_PORT}/checksums", cluster.addresses[0]);
    assert_eq!(quartet_client::http().build().unwrap().post(url).send().await.unwrap().status(), 401);
    let mut members = [cluster.connect_as_manager(0).await, cluster.connect_as_manager(1).await];
    for member in &mut members {
        member
            .query_drop(
                "USE shop; SET wsrep_sync_wait = 7, time_zone = '+09:00', div_precision_increment = 0",
            )
            .await
            .unwrap();
    }
    let written = "INSERT INTO items SELECT seq, 0 FROM seq_1_to_3; CREATE TABLE busy LIKE items; \
                   INSERT INTO busy SELECT * FROM items";
    members[0].query_drop(written).await.unwrap();
    members[0].query_drop(on_one_member("busy", "UPDATE busy SET amount = 7 WHERE id = 3")).await.unwrap();
    let mut client = cluster.connect(0, "app", OLD.password).await.unwrap();
    // Rows change back and forth. `items` is equal, and compared again and again. One row of `busy` differs.
    let load = async {
        for step in 0..u64::MAX {
            let change = if step % 200 == 0 {
                "ALTER TABLE items FORCE"
            } else {
                "UPDATE items SET amount = 1 - amount; UPDATE busy SET amount = 1 - amount WHERE id < 3"
            };
            client.query_drop(change).await.unwrap();
            pause().await;
        }
    };
    tokio::select! {
        () = load => unreachable!(),
        () = Box::pin(change_and_repair(&cluster, &mut members)) => {}
    }
}

async fn change_and_repair(cluster: &Cluster, members: &mut [Conn; 2]) {
    let (random, mut tables) = (&mut random(), Vec::new());
    for number in 0..7 {
        let name = format!("{}{number}", random.choice(["u", "T é.", "`'%"]).unwrap());
        let rows = create(&mut members[0], &quoted(&name), random).await;
        tables.push((name, rows));
    }
    // A difference that shows when the members know all these tables.
    members[0].query_drop(on_one_member("t0", "INSERT INTO t0 VALUES (1)")).await.unwrap();
    let marker = BTreeSet::from(["shop.t0".to_owned()]);
    reported(cluster, &BTreeSet::new(), &marker).await;
    members[0].query_drop("DROP TABLE t0").await.unwrap();

    let mut differing = BTreeSet::new();
    for (name, rows) in &tables {
        let (table, n) = (quoted(name), random.u32(1..=*rows));
        let alone = |change| on_one_member(&table, &format!("{change} WHERE n = {n}"));
        let change = match random.u8(..4) {
            0 => alone(format!("UPDATE {table} SET v = ''")),
            1 => alone(format!("DELETE FROM {table}")),
            _ => format!("ALTER TABLE {table} {}", random.choice(CHANGES).unwrap()),
        };
        println!("{change}");
        members[random.usize(..2)].query_drop(change).await.unwrap();
        if !is_equal(members, &table).await {
            differing.insert(format!("shop.{name}"));
        }
    }
    reported(cluster, &marker, &differing).await;

    for name in &differing {
        let table = quoted(&name["shop.".len()..]);
        let repair = format!(
            "CREATE TABLE copy LIKE {table}; INSERT INTO copy SELECT * FROM {table}; \
             TRUNCATE {table}; INSERT INTO {table} SELECT * FROM copy; DROP TABLE copy"
        );
        members[0].query_drop(repair).await.unwrap();
        assert!(is_equal(members, &table).await, "{table}");
    }
    reported(cluster, &differing, &BTreeSet::new()).await;
}

/// Makes a change that is not replicated, and then DDL, after which the table is compared.
fn on_one_member(table: &str, change: &str) -> String {
    format!("SET wsrep_on = OFF; {change}; SET wsrep_on = ON; ALTER TABLE {table} COMMENT 'c'")
}

fn quoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Returns the number of rows.
async fn create(member: &mut Conn, table: &str, random: &mut Rng) -> u32 {
    let [(first_type, first), (second_type, second)] = [(); 2].map(|()| random.choice(KEYS).unwrap());
    let (key, partitions, rows) = match random.u8(..5) {
        0 => (random.choice(UNORDERED).unwrap(), "", random.u32(1..5000)),
        1 => ("PRIMARY KEY (a, n)", "PARTITION BY HASH (n) PARTITIONS 3", 3150),
        2 => ("PRIMARY KEY (a, b)", "", random.u32(1..8000)),
        _ => ("PRIMARY KEY (b)", "", random.u32(1..8000)),
    };
    let (first, second) = (first.replace('#', "(seq % 3)"), second.replace('#', "seq"));
    let create = format!(
        "CREATE TABLE {table} (a {first_type}, b {second_type}, n INT, e ENUM('z', 'a'), s TEXT, `at` DATETIME, v BLOB, \
         {key}) {partitions}; \
         INSERT INTO {table} SELECT {first}, {second}, seq, 1 + seq % 2, seq, NOW(), NULL FROM seq_1_to_{rows}"
    );
    println!("{create}");
    member.query_drop(create).await.unwrap();
    rows
}

async fn is_equal([first, second]: &mut [Conn; 2], table: &str) -> bool {
    let all = format!("SELECT * FROM {table} ORDER BY n");
    first.query_map(&all, Row::unwrap).await.unwrap() == second.query_map(&all, Row::unwrap).await.unwrap()
}

/// Waits until `after` and `busy` are reported, and all other tables are found equal.
async fn reported(cluster: &Cluster, before: &BTreeSet<String>, after: &BTreeSet<String>) {
    let (manager, start, mut found) = (ManagerClient::new(cluster.admin(1)), Instant::now(), BTreeSet::new());
    let after = &(after | &["shop.busy".to_owned()].into());
    let http = quartet_client::http().build().unwrap();
    let metrics = format!("http://{}:{CHECK_PORT}/metrics", cluster.addresses[1]);
    let unverified = format!("\ngalera_tables_unverified {}\n", after.len());
    let done = within(WAIT_TIMEOUT, async || {
        found = manager.report().await.ok()?.differing_tables.into_iter().collect();
        assert!(found.is_subset(&(before | after)), "{found:?} is reported, but only {after:?} differ");
        let text = http.get(&metrics).send().await.ok()?.text().await.ok()?;
        (found == *after && text.contains(&unverified)).then_some(())
    });
    assert!(done.await.is_some(), "{found:?} is reported, but {after:?} differ");
    println!("{after:?} after {:.1?}", start.elapsed());
}
