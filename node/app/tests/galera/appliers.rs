//! Several appliers share their syncs, and keep the members equal.

use futures::future::join_all;
use mysql_async::prelude::Queryable;
use quartet_security::Mode;
use quartet_test_support::{random, sized};

use super::member::{Cluster, Shape, Spec};
use super::{OLD, checksums};

const CLIENTS: u32 = 16;
const SPEC: Spec = Spec {
    init_sql: "CREATE TABLE plain (id INT PRIMARY KEY); CREATE TABLE keyless (n INT); \
        CREATE TABLE parent (id INT PRIMARY KEY, name INT UNIQUE); \
        CREATE TABLE child (id SERIAL PRIMARY KEY, parent INT REFERENCES parent (id) ON DELETE CASCADE ON UPDATE CASCADE)",
    ..OLD
};
/// They depend on each other in every way. `#` and `$` are small random numbers.
const WRITES: [&str; 9] = [
    "REPLACE INTO parent VALUES (#, $)",
    "INSERT INTO parent VALUES (#, $) ON DUPLICATE KEY UPDATE name = NULL",
    "UPDATE IGNORE parent SET id = # WHERE name = $",
    "DELETE FROM parent WHERE name = $",
    "INSERT INTO child (parent) SELECT id FROM parent WHERE id BETWEEN # AND $",
    "UPDATE child SET parent = # WHERE parent = $",
    "INSERT INTO keyless VALUES (#)",
    "DELETE FROM keyless WHERE n = #",
    "ALTER TABLE child COMMENT '#'",
];
/// A changed row, a duplicate, a deadlock and a missing parent.
const CONFLICTS: [u16; 4] = [1020, 1062, 1213, 1452];
/// Galera can abort an `ALTER` before it is sent, if other DDL changes the table (MDEV-32938).
const INTERRUPTED: u16 = 1317;

#[tokio::test(flavor = "multi_thread")]
async fn appliers_share_syncs_and_keep_the_order_of_dependent_writes() {
    let mut cluster = Cluster::new(Shape { members: 2, sst: "rsync", tls: Mode::Off }, &SPEC).await;
    cluster.archives = true;
    cluster.start_all().await;

    // The wait stands for a slow sync, during which further commits can join.
    cluster.rows(1, "SET GLOBAL binlog_commit_wait_count = 8, GLOBAL binlog_commit_wait_usec = 200000").await;
    let syncs = async || -> u32 {
        let query = "SELECT VARIABLE_VALUE FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = 'BINLOG_GROUP_COMMITS'";
        cluster.rows(1, "SELECT COUNT(*) FROM shop.plain").await;
        cluster.rows(1, query).await.concat().parse().unwrap()
    };
    let before = syncs().await;
    let inserts =
        |client| (0..20).map(|row| format!("INSERT INTO plain VALUES ({})", 100 * client + row)).collect();
    join_all((0..CLIENTS).map(|client| run(&cluster, inserts(client)))).await;
    let shared = syncs().await - before;
    println!("{shared} syncs for {} commits", CLIENTS * 20);
    assert!(3 * shared <= CLIENTS * 20);

    cluster.rows(1, "SET GLOBAL binlog_commit_wait_usec = 2000").await;
    let mut random = random();
    let mut write = |_| {
        let write = WRITES[random.usize(..WRITES.len())];
        let write = if write.starts_with("ALTER") && random.u8(..20) > 0 { WRITES[0] } else { write };
        write.replace('#', &random.u8(..30).to_string()).replace('$', &random.u8(..30).to_string())
    };
    let scripts: Vec<_> = (0..CLIENTS).map(|_| (0..sized(150, 3000)).map(&mut write).collect()).collect();
    join_all(scripts.into_iter().map(|script| run(&cluster, script))).await;

    let mut tables = Vec::new();
    for member in 0..2 {
        assert_eq!(cluster.rows(member, "SELECT COUNT(*) FROM shop.plain").await, ["320"]);
        let mut connection = cluster.connect_as_manager(member).await;
        tables.push(checksums(&mut connection, "shop.parent, shop.child, shop.keyless").await);
    }
    assert_eq!(tables[0], tables[1]);
    assert_eq!(cluster.expulsions(), 0);
}

async fn run(cluster: &Cluster, statements: Vec<String>) {
    let mut client = cluster.connect(0, "app", SPEC.password).await.unwrap();
    for statement in statements {
        match client.query_drop(&statement).await {
            Err(mysql_async::Error::Server(error)) if CONFLICTS.contains(&error.code) => {}
            Err(mysql_async::Error::Server(error))
                if error.code == INTERRUPTED && statement.starts_with("ALTER") => {}
            done => done.expect(&statement),
        }
    }
}
