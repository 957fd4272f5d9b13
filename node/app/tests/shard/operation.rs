//! Passwords, replicas that are silent or read from, and routers that stop.

use std::time::Instant;

use quartet_client::database::Mode;
use quartet_test_support::{Signal, WAIT_TIMEOUT, until};
use tokio_postgres::Client;

use super::cluster::{Cluster, Layout, connect, connect_as};

#[tokio::test(flavor = "multi_thread")]
async fn passwords_follow_their_secrets_and_are_not_written_again() {
    let mut cluster =
        Cluster::start(Layout { shards: vec![1], mode: Mode::Async, ..Layout::default() }).await;
    let port = [cluster.shards[0][0].port];
    let verifier = async |cluster: &Cluster, user: &str| -> String {
        let session = until("the server answers", async || cluster.shards[0][0].superuser().await).await;
        session
            .query_one("SELECT rolpassword FROM pg_authid WHERE rolname = $1", &[&user])
            .await
            .unwrap()
            .get(0)
    };
    let unchanged = verifier(&cluster, "quartet").await;
    cluster.shards[0][0].start();
    let session = until("the server answers", async || connect(&port).await).await;
    session.batch_execute("ALTER ROLE app PASSWORD 'other'").await.unwrap();
    until("the password of the Secret works again", async || connect(&port).await).await;
    assert!(connect_as("app", "other", &port).await.is_none());

    std::fs::write(cluster.folder.path().join("passwords/app"), "rotated").unwrap();
    until("the new password works", async || connect_as("app", "rotated", &port).await).await;
    assert_eq!(verifier(&cluster, "quartet").await, unchanged);
}

async fn count(session: &Client) -> i64 {
    session.query_one("SELECT count(*) FROM data", &[]).await.unwrap().get(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_keeps_the_rows_that_it_reads_and_blocks_no_writes_when_silent() {
    let cluster = Cluster::start(Layout::default()).await;
    let (primary, session) = (cluster.primary(0).await, cluster.session().await);
    let (replica, on_primary) = (1 - primary, cluster.shards[0][primary].superuser().await.unwrap());
    session.batch_execute("INSERT INTO data VALUES (1), (2)").await.unwrap();
    cluster.rows(0, replica).await;
    let reader = cluster.shards[0][replica].superuser().await.unwrap();
    reader.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ").await.unwrap();
    assert_eq!(count(&reader).await, 2);
    let feedback = "SELECT FROM pg_stat_replication WHERE backend_xmin IS NOT NULL";
    until("the primary knows the reader", async || on_primary.query_one(feedback, &[]).await.ok()).await;
    session.batch_execute("DELETE FROM data WHERE id = 1").await.unwrap();
    on_primary.batch_execute("VACUUM data").await.unwrap();
    session.batch_execute("INSERT INTO data VALUES (3), (4)").await.unwrap();
    assert_eq!((cluster.rows(0, replica).await, count(&reader).await), ([2, 3, 4].into(), 2));

    assert!(cluster.shards[0][replica].signal_server(Signal::STOP, "walreceiver"));
    let silent = Instant::now();
    let insert = tokio::time::timeout(WAIT_TIMEOUT, session.batch_execute("INSERT INTO data VALUES (5)"));
    insert.await.unwrap().unwrap();
    println!("a silent replica blocked a write for {:.1?}", silent.elapsed());
    assert!(!cluster.overview(0).await.unwrap().synced, "the replica may not take over");
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn a_router_accepts_clients_until_its_service_can_have_dropped_it() {
    let cluster =
        Cluster::start(Layout { routers: 3, shards: vec![1], mode: Mode::Async, ..Layout::default() }).await;
    let router = &cluster.routers[0];
    let open = cluster.session().await;
    open.batch_execute("BEGIN; INSERT INTO data VALUES (1)").await.unwrap();
    router.process.signal(Signal::TERM);
    let is_ready = async || {
        quartet_client::http()
            .build()
            .unwrap()
            .get(format!("http://{}/readyz", router.http))
            .send()
            .await
            .is_ok_and(|it| it.status().is_success())
    };
    until("the router is not ready", async || (!is_ready().await).then_some(())).await;
    assert!(connect(&[router.port]).await.is_some());
    until("the router accepts no clients", async || connect(&[router.port]).await.is_none().then_some(()))
        .await;
    open.batch_execute("COMMIT").await.unwrap();
}
