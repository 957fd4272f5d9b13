//! Limits that are used up, and clients that block others.

use std::time::Duration;

use quartet_client::findings::FindingKind::{ConnectionsExhausted, RequestsFailing, SessionsBlocked};
use quartet_test_support::until_true;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio::task::{JoinHandle, JoinSet};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::{all, cleared, found};
use crate::shard::cluster::{Cluster, Layout, connect};
use crate::shard::instance::Instance;

/// Each fails only its own client.
const MISTAKES: [&str; 6] = [
    "DO $$ BEGIN RAISE data_corrupted; END $$",
    "DO $$ BEGIN RAISE io_error; END $$",
    "DO $$ BEGIN RAISE internal_error; END $$",
    "SELECT rolpassword FROM pg_authid",
    "SELECT repeat('x', 2000000000)",
    "SELECT FROM missing",
];

fn layout(instances: usize) -> Layout {
    let mut layout = Layout { shards: vec![instances], ..Layout::default() };
    layout.parameters.insert("max_connections".into(), "80".into());
    layout
}

/// Opens sessions until one is refused.
async fn fill(port: u16) -> Vec<Client> {
    let mut sessions = Vec::new();
    while let Some(session) = connect(&[port]).await {
        sessions.push(session);
    }
    sessions
}

async fn use_up_slots_and_prepared_transactions(primary: &Instance) {
    let member = primary.member();
    let session = primary.superuser().await.unwrap();
    for (limit, take, give_back) in [
        (
            "max_replication_slots (128)",
            "SELECT pg_create_physical_replication_slot('own_#')",
            "SELECT pg_drop_replication_slot('own_#')",
        ),
        (
            "max_prepared_transactions (200)",
            "BEGIN; PREPARE TRANSACTION 'own_#'",
            "ROLLBACK PREPARED 'own_#'",
        ),
    ] {
        let mut taken = 0;
        while session.batch_execute(&take.replace('#', &taken.to_string())).await.is_ok() {
            taken += 1;
        }
        found(&member, ConnectionsExhausted, limit).await;

        for number in 0..taken {
            session.batch_execute(&give_back.replace('#', &number.to_string())).await.unwrap();
        }
        cleared(&member).await;
    }
}

async fn use_up_connections_and_senders(cluster: &Cluster, ordinal: usize) {
    let instance = &cluster.shards[0][ordinal];
    let member = instance.member();
    until_true("the replica has the database", async || instance.serves().await).await;
    let sessions = fill(instance.port).await;
    let finding = found(&member, ConnectionsExhausted, "max_connections (80)").await;
    assert!(finding.remedy.unwrap().contains("spec.parameters.max_connections"));
    drop(sessions);
    cleared(&member).await;

    let socket = cluster.folder.path().join(format!("run-0-{ordinal}/.s.PGSQL.{}", instance.port));
    let login = b"\0\x03\0\0user\0quartet\0database\0app\0replication\0database\0\0";
    let mut streams = Vec::new();
    for _ in 0..quartet_archive::moves::STREAMS {
        let mut stream = UnixStream::connect(&socket).await.unwrap();
        stream.write_u32(u32::try_from(login.len() + 4).unwrap()).await.unwrap();
        stream.write_all(login).await.unwrap();
        stream.readable().await.unwrap();
        streams.push(stream);
    }
    found(&member, ConnectionsExhausted, "max_wal_senders (128)").await;
    drop(streams);
    cleared(&member).await;
}

/// On a replica, because a primary would be replaced.
async fn use_up_locks(replica: &Instance) {
    let session = replica.superuser().await.unwrap();
    let locks = "SELECT count(pg_advisory_lock(key)) FROM generate_series(1, 1000000) AS key";
    let take = async {
        // Other sessions give back a few.
        loop {
            assert_eq!(
                session.batch_execute(locks).await.unwrap_err().code(),
                Some(&SqlState::OUT_OF_MEMORY)
            );
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    let member = replica.member();
    tokio::select! {
        () = take => {}
        _ = found(&member, ConnectionsExhausted, "max_locks_per_transaction") => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_limit_that_is_used_up_is_named_until_it_has_room_again() {
    let mut cluster = Cluster::new(&layout(3));
    cluster.routers[0].process.command.env("QUARTET_MAX_CONNECTIONS", "4");
    cluster.start_all().await;
    let primary = cluster.primary(0).await;
    let router = cluster.routers[0].admin();

    let clients = async {
        let sessions = (cluster.session().await, fill(cluster.routers[0].port).await);
        found(&router, ConnectionsExhausted, "limit of 4 clients").await;
        drop(sessions);
        cleared(&router).await;
    };
    let locks = async {
        let replica = &cluster.shards[0][(primary + 2) % 3];
        until_true("the replica has the database", async || replica.serves().await).await;
        use_up_locks(replica).await;
        cleared(&replica.member()).await;
    };
    tokio::join!(
        clients,
        locks,
        use_up_slots_and_prepared_transactions(&cluster.shards[0][primary]),
        use_up_connections_and_senders(&cluster, (primary + 1) % 3),
    );
}

async fn in_background(cluster: &Cluster, sql: &'static str) -> JoinHandle<bool> {
    let session = cluster.session().await;
    tokio::spawn(async move { session.batch_execute(sql).await.is_ok() })
}

async fn leak(cluster: &Cluster, sql: &str) -> Client {
    let session = cluster.session().await;
    session.batch_execute(&format!("BEGIN; {sql}")).await.unwrap();
    session
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_transactions_that_block_others_are_reported_but_no_migration_and_no_mistake() {
    let init_sql = "CREATE TABLE data (); CREATE TABLE migrated (); CREATE TABLE direct ()";
    // The pool has 12 places.
    let cluster = Cluster::start(Layout { init_sql, ..layout(1) }).await;
    let instance = &cluster.shards[0][0];
    let router = cluster.routers[0].admin();
    let administrator = cluster.session().await;
    let mut tasks = JoinSet::new();

    let mistaken = cluster.session().await;
    tasks.spawn(async move {
        for sql in MISTAKES.iter().cycle() {
            mistaken.batch_execute(sql).await.unwrap_err();
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    });
    let migration = leak(&cluster, "LOCK migrated").await;
    tasks.spawn(async move { migration.batch_execute("SELECT pg_sleep(3600)").await.unwrap() });
    let direct = instance.superuser().await.unwrap();
    direct.batch_execute("BEGIN; LOCK direct").await.unwrap();
    let mut leaked = Vec::new();
    for sql in ["SELECT 1", "SELECT 1", "SELECT 1", "SELECT 1", "SELECT 1", "LOCK data"] {
        leaked.push(leak(&cluster, sql).await);
    }
    let behind_migration = in_background(&cluster, "TABLE migrated").await;
    let behind_direct = in_background(&cluster, "TABLE direct").await;
    let behind_leak = in_background(&cluster, "TABLE data").await;

    let lock = found(&router, RequestsFailing, "an idle transaction of the user app").await;
    assert_eq!(all(&router).await, [lock], "the pool still has room");
    found(&instance.member(), RequestsFailing, "an idle transaction of the user quartet").await;

    leaked.extend([leak(&cluster, "SELECT 1").await, leak(&cluster, "SELECT 1").await]);
    let refused = administrator.batch_execute("BEGIN; SELECT 1").await.unwrap_err();
    assert_eq!(refused.code(), Some(&SqlState::TOO_MANY_CONNECTIONS));
    found(&router, ConnectionsExhausted, "of the 12 places").await;

    let end = "SELECT pg_terminate_backend(pid) FROM quartet.activity \
        WHERE state = 'idle in transaction' AND usename = current_user AND state_change < now() - interval '30 s'";
    cluster.session().await.batch_execute(end).await.unwrap();
    direct.batch_execute("SELECT pg_terminate_backend(pg_backend_pid())").await.unwrap_err();
    assert!(behind_leak.await.unwrap() && behind_direct.await.unwrap());
    cleared(&router).await;
    until_true("only the migration blocks others", async || {
        all(&instance.member()).await.iter().all(|finding| finding.kind == SessionsBlocked)
    })
    .await;
    assert!(!behind_migration.is_finished() && tasks.try_join_next().is_none());
}

/// Returns when the statement runs or waits.
async fn begun(cluster: &Cluster, observer: &Client, sql: &'static str) -> JoinHandle<bool> {
    let statement = in_background(cluster, sql).await;
    let waits =
        "SELECT FROM pg_stat_activity WHERE wait_event_type IN ('Lock', 'Timeout') AND strpos(query, $1) > 0";
    let word = sql.rsplit(' ').next().unwrap();
    until_true(sql, async || !observer.query(waits, &[&word]).await.unwrap().is_empty()).await;
    statement
}

/// The harmless waits begin first in a database of their own, so a finding about them would come first.
#[tokio::test(flavor = "multi_thread")]
async fn readers_behind_a_migration_behind_a_report_are_reported_but_no_intended_wait() {
    let init_sql = "CREATE TABLE data (); CREATE TABLE indexed (id int); CREATE TABLE hot AS SELECT 0 AS n";
    let (blocked, busy) = tokio::join!(
        Cluster::start(Layout { init_sql, ..layout(1) }),
        Cluster::start(Layout { init_sql, ..layout(1) })
    );

    let observer = busy.shards[0][0].superuser().await.unwrap();
    let leader =
        "SELECT pg_advisory_lock(1); INSERT INTO indexed VALUES (1); SELECT pg_sleep(3600) AS leader";
    let mut intended = Vec::new();
    for sql in [leader, "SELECT pg_advisory_lock(1) AS follower", "CREATE INDEX CONCURRENTLY ON indexed (id)"]
    {
        intended.push(begun(&busy, &observer, sql).await);
    }
    let mut hot_row = JoinSet::new();
    for _ in 0..3 {
        let session = busy.session().await;
        hot_row.spawn(async move {
            let update = "BEGIN; UPDATE hot SET n = n + 1; SELECT pg_sleep(1); COMMIT";
            while session.batch_execute(update).await.is_ok() {}
        });
    }

    let instance = &blocked.shards[0][0];
    let observer = instance.superuser().await.unwrap();
    let report =
        begun(&blocked, &observer, "SELECT (SELECT count(*) FROM data), pg_sleep(3600) AS report").await;
    let migration = begun(&blocked, &observer, "ALTER TABLE data ADD migrated_column int4").await;
    let mut readers = Vec::new();
    for _ in 0..16 {
        readers.push(in_background(&blocked, "TABLE data").await);
    }

    found(&instance.member(), SessionsBlocked, "a transaction of the user app in the database app").await;
    super::assert_none(&busy).await;
    assert!(!intended.iter().any(JoinHandle::is_finished) && hot_row.try_join_next().is_none());

    let end = "SELECT pg_terminate_backend(pid) FROM quartet.activity WHERE cardinality(blocked_by) = 0 \
        AND xact_start < now() - interval '1 min' \
        AND pid IN (SELECT unnest(blocked_by) FROM quartet.activity WHERE wait_event <> 'advisory')";
    blocked.session().await.batch_execute(end).await.unwrap();
    assert!(!report.await.unwrap() && migration.await.unwrap());
    cleared(&instance.member()).await;
}
