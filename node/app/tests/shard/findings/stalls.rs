//! A replica that answers and replays nothing, and a process that hangs.

use quartet_client::database::InstanceState;
use quartet_client::findings::FindingKind::{ReplicaStalled, ReplicationHeldUp, RequestsFailing};
use quartet_test_support::{Signal, signal, until, until_true};

use super::{all, cleared, found};
use crate::shard::cluster::{Cluster, Layout};
use crate::shard::users::edit;

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_replica_and_the_commits_that_wait_for_it_are_reported_but_no_delayed_one() {
    let mut cluster = Cluster::start(Layout { shards: vec![2, 2], ..Layout::default() }).await;

    // The replica of shard 1 stops replaying first.
    edit(&cluster, "database-1.json", |settings| settings["applyDelayMs"] = 600_000.into());
    let other = cluster.primary(1).await;
    let is_delayed =
        async || cluster.shards[1][1 - other].metric("postgres_apply_delay_seconds").await > Some(0.0);
    until_true("the delay applies", is_delayed).await;
    cluster.shards[1][other].superuser().await.unwrap().batch_execute("SELECT txid_current()").await.unwrap();

    let primary = cluster.primary(0).await;
    let replica = &cluster.shards[0][1 - primary];
    let on_replica = until("the replica has the database", async || replica.superuser().await).await;
    let session = cluster.shards[0][primary].superuser().await.unwrap();
    let process =
        on_replica.query_one("SELECT pg_backend_pid(), pg_wal_replay_pause()::text", &[]).await.unwrap();
    signal(process.get::<_, i32>(0).cast_unsigned(), Signal::STOP);
    let commit = tokio::spawn(async move {
        session.batch_execute("SET synchronous_commit = remote_apply").await?;
        session.batch_execute("INSERT INTO data VALUES (1)").await
    });

    let pod = format!("store-shard-0-{}", 1 - primary);
    found(&cluster.shards[0][primary].member(), ReplicationHeldUp, &pod).await;
    found(&replica.member(), RequestsFailing, "a process of PostgreSQL").await;
    found(&replica.member(), ReplicaStalled, "replay is paused").await;
    let report = replica.report().await.unwrap();
    assert_eq!((report.state, report.message), (InstanceState::Standby, None));
    assert!(replica.is_ready().await);

    let delayed = cluster.shards[1][1 - other].report().await.unwrap();
    assert!(delayed.replayed < delayed.received);
    for instance in &cluster.shards[1] {
        assert_eq!(all(&instance.member()).await, []);
    }

    cluster.shards[0][1 - primary].start();
    commit.await.unwrap().unwrap();
    assert_eq!(cluster.rows(0, 1 - primary).await, [1].into());
    for instance in &cluster.shards[0] {
        cleared(&instance.member()).await;
    }
}
