//! Leases under delays, and what routers and managers report about a shard.

use quartet_client::database::LEASE_PARAMETER;
use quartet_test_support::{Signal, free_port, until_true};
use quartet_topology::LEASE_MS;

use super::cluster::{Cluster, Layout};
use super::users::edit;

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_grows_after_an_expiry_and_a_configured_one_outlasts_a_pause() {
    let cluster = Cluster::start(Layout { shards: vec![1], ..Layout::default() }).await;
    let manager = &cluster.shards[0][0].process;
    let asked = cluster
        .until(0, "it asks for no length", |it| Some(it.instances[0].report.lease_ms).filter(|ms| *ms > 0))
        .await;
    manager.signal(Signal::STOP);
    cluster.until(0, "the lease does not expire", |it| it.primary.is_none().then_some(())).await;
    manager.signal(Signal::CONT);
    cluster
        .until(0, "the lease does not grow", |it| (it.lease_ms > asked.min(8 * LEASE_MS)).then_some(()))
        .await;

    edit(&cluster, "database-0.json", |settings| settings["parameters"][LEASE_PARAMETER] = "120000".into());
    let term =
        cluster.until(0, "the setting has no effect", |it| (it.lease_ms > 100_000).then_some(it.term)).await;
    let session = cluster.session().await;
    manager.signal(Signal::STOP);
    cluster.until(0, "it still reports", |it| (it.instances[0].heard_ms_ago > LEASE_MS).then_some(())).await;
    session.batch_execute("INSERT INTO data VALUES (1)").await.unwrap();
    assert_eq!(cluster.term(0).await, term);
}

#[tokio::test(flavor = "multi_thread")]
async fn statistics_show_a_blocked_session_and_a_router_reports_a_primary_that_it_cannot_reach() {
    let mut cluster = Cluster::start(Layout { shards: vec![1], ..Layout::default() }).await;
    let (holder, waiter, router) =
        (cluster.session().await, cluster.session().await, cluster.routers[0].admin());
    holder.batch_execute("BEGIN; LOCK data").await.unwrap();
    tokio::spawn(async move { waiter.batch_execute("TABLE data").await });
    let instance = &mut cluster.shards[0][0];
    instance.superuser().await.unwrap().batch_execute("CHECKPOINT").await.unwrap();
    for name in [
        "postgres_lock_waits",
        "postgres_longest_lock_wait_seconds",
        "postgres_oldest_transaction_seconds",
        "postgres_transaction_id_age",
        "postgres_lease_seconds",
        r#"postgres_connections{database="app",state="idle_in_transaction"}"#,
        r#"postgres_transactions_total{database="app",result="commit"}"#,
        r#"postgres_database_size_bytes{database="app"}"#,
        r#"postgres_checkpoints_total{trigger="requested"}"#,
        r#"postgres_checkpoint_seconds_total{phase="write"}"#,
    ] {
        until_true(name, async || instance.metric(name).await > Some(0.0)).await;
    }
    until_true("the router serves", async || {
        router.reachability().await.is_ok_and(|it| it.problem.is_none())
    })
    .await;
    instance.advertised = free_port();
    instance.start();
    until_true("the router names the shard", async || {
        router
            .reachability()
            .await
            .ok()
            .and_then(|it| it.problem)
            .is_some_and(|it| it.contains("cannot connect to shard 0"))
    })
    .await;
}
