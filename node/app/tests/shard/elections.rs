//! Sequences of faults in which the wrong choice of a primary loses confirmed writes.

use std::ops::Range;
use std::time::Duration;

use quartet_client::database::Mode;
use quartet_test_support::{Signal, until};
use quartet_topology::message::ShardOverview;
use serde_json::json;
use tokio_postgres::Client;

use super::cluster::{Cluster, Layout};
use super::instance::Instance;
use super::nothing_is_lost;

pub(super) async fn insert(session: &Client, ids: Range<i64>) -> Vec<i64> {
    for id in ids.clone() {
        session.batch_execute(&format!("INSERT INTO data VALUES ({id})")).await.unwrap();
    }
    ids.collect()
}

/// Returns the new primary.
pub(super) async fn switch_over(cluster: &Cluster) -> usize {
    let old = cluster.primary(0).await;
    assert!(cluster.shards[0][old].drain().await);
    let new =
        cluster.until(0, "no switchover", |shard| shard.primary.filter(|new| *new as usize != old)).await;
    new as usize
}

/// The instance that is chosen in a term after `term`, even if it cannot be promoted.
async fn chosen_after(cluster: &Cluster, term: u64) -> usize {
    let chosen = |shard: &ShardOverview| {
        let becoming = || shard.reason.strip_prefix("Instance ")?.split(' ').next()?.parse().ok();
        shard.primary.or_else(becoming).filter(|_| shard.term > term)
    };
    cluster.until(0, "no failover", chosen).await as usize
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_replica_with_the_newest_writes_takes_over() {
    let mut cluster = Cluster::start(Layout { shards: vec![3], ..Layout::default() }).await;
    let behind = cluster.primary(0).await;
    let primary = switch_over(&cluster).await;
    // As a pod is restarted after its switchover. Until then, writes do not wait for it.
    cluster.shards[0][behind].start();
    let both = "SELECT FROM pg_stat_replication WHERE sync_state = 'quorum' HAVING count(*) = 2";
    until("writes wait for either replica", async || {
        cluster.shards[0][primary].superuser().await?.query_one(both, &[]).await.ok()
    })
    .await;
    cluster.streaming().await;
    let (ahead, term) = (3 - primary - behind, cluster.term(0).await);
    let session = cluster.session().await;
    assert!(cluster.shards[0][behind].signal_server(Signal::STOP, "walreceiver"));
    let confirmed = insert(&session, 0..20).await;
    cluster.shards[0][primary].kill();
    cluster.shards[0][ahead].start();
    assert_eq!(chosen_after(&cluster, term).await, ahead);
    nothing_is_lost(&confirmed, &cluster.rows(0, ahead).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn by_default_a_replica_that_missed_confirmed_rows_is_not_promoted() {
    let mut cluster = Cluster::start(Layout::default()).await;
    let (primary, term) = (cluster.primary(0).await, cluster.term(0).await);
    let replica = 1 - primary;
    cluster.shards[0][replica].kill();
    let confirmed = insert(&cluster.session().await, 0..500).await;
    cluster.shards[0][primary].kill();

    cluster.shards[0][replica].start();
    let waits = |shard: &ShardOverview| {
        let report = &shard.instances[replica].report;
        let has_reported = shard.term > term && report.term == shard.term && report.promotable;
        (has_reported && shard.reason.contains("may have")).then_some(())
    };
    cluster.until(0, "it does not wait for the primary", waits).await;

    cluster.shards[0][primary].start();
    cluster.streaming().await;
    nothing_is_lost(&confirmed, &cluster.rows(0, replica).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_that_hands_over_still_waits_for_its_replica() {
    // With a delay, the primary does not wait for the replay of its last write first.
    let mut cluster =
        Cluster::start(Layout { apply_delay: Duration::from_millis(1), ..Layout::default() }).await;
    let (old, term, session) = (cluster.primary(0).await, cluster.term(0).await, cluster.session().await);
    insert(&session, 0..1).await;
    assert!(cluster.shards[0][old].signal_server(Signal::STOP, "walsender"));
    let (answer, _) =
        tokio::join!(session.batch_execute("INSERT INTO data VALUES (1)"), cluster.shards[0][old].drain());
    cluster.shards[0][old].kill();
    // If the replica has left the standby set in the meantime, only the old primary can continue.
    let is_decided = |shard: &ShardOverview| shard.primary.is_some() || !shard.synced;
    cluster.until(0, "no election", |shard| (shard.term > term && is_decided(shard)).then_some(())).await;
    cluster.shards[0][old].start();
    let confirmed: &[i64] = if answer.is_ok() { &[0, 1] } else { &[0] };
    nothing_is_lost(confirmed, &cluster.rows(0, cluster.primary(0).await).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hibernated_shard_waits_for_its_primary_unless_the_loss_is_accepted() {
    let mut cluster = Cluster::start(Layout { mode: Mode::Async, ..Layout::default() }).await;
    until("the level is raised", async || cluster.all_shards().await.filter(|all| all.level > 0)).await;
    let primary = cluster.primary(0).await;
    let replica = 1 - primary;

    let confirmed = wake_without_primary(&mut cluster, primary, 0..20).await;
    cluster.shards[0][primary].start();
    cluster.streaming().await;
    assert_eq!(cluster.primary(0).await, primary);
    nothing_is_lost(&confirmed, &cluster.rows(0, replica).await);

    wake_without_primary(&mut cluster, primary, 20..40).await;
    let url = format!("http://{}/topology/accept-loss", cluster.routers[0].http);
    let request = quartet_client::http().build().unwrap().post(url).bearer_auth("token");
    let answer = request.json(&json!({"shard": 0, "ordinal": replica})).send().await.unwrap();
    answer.error_for_status().unwrap();
    assert_eq!(cluster.primary(0).await, replica);
    assert_eq!(Vec::from_iter(cluster.rows(0, replica).await), confirmed);
}

/// Stops the replica, writes, stops the primary and the router, and starts all but the primary. Returns the written rows
/// when the shard waits.
async fn wake_without_primary(cluster: &mut Cluster, primary: usize, ids: Range<i64>) -> Vec<i64> {
    let replica = 1 - primary;
    cluster.shards[0][replica].process.signal(Signal::TERM);
    cluster.shards[0][replica].has_ended().await;
    let confirmed = insert(&cluster.session().await, ids).await;
    cluster.shards[0][primary].process.signal(Signal::TERM);
    cluster.shards[0][primary].has_ended().await;
    cluster.routers[0].process.kill();

    cluster.routers[0].process.start();
    cluster.shards[0][replica].start();
    until("the replica says how to continue", async || {
        assert_eq!(cluster.overview(0).await?.primary, None, "the replica was promoted");
        cluster.shards[0][replica].report().await?.message.filter(|text| text.contains("--accept-loss"))
    })
    .await;
    confirmed
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_received_more_than_the_new_primary_rejoins_after_a_restart() {
    let mut cluster =
        Cluster::start(Layout { shards: vec![3], mode: Mode::Async, ..Layout::default() }).await;
    let (old, term, session) = (cluster.primary(0).await, cluster.term(0).await, cluster.session().await);
    let (ahead, behind) = ((old + 1) % 3, (old + 2) % 3);
    cluster.rows(0, behind).await;
    cluster.shards[0][behind].kill();
    insert(&session, 0..20).await;
    cluster.rows(0, ahead).await;
    // A clean shutdown records its position, after which it cannot start on a timeline that lacks it.
    cluster.shards[0][ahead].process.signal(Signal::TERM);
    cluster.shards[0][ahead].has_ended().await;
    cluster.shards[0][old].kill();
    cluster.shards[0][behind].start();
    assert_eq!(chosen_after(&cluster, term).await, behind);
    cluster.primary(0).await;
    cluster.shards[0][ahead].start();
    let history = cluster.shards[0][ahead].data().join("pgdata/pg_wal/00000002.history");
    until("it learns of the new timeline", async || history.exists().then_some(())).await;
    cluster.shards[0][ahead].start();
    cluster.shards[0][old].start();
    cluster.streaming().await;
    insert(&cluster.session().await, 20..21).await;
    for instance in [old, ahead] {
        assert_eq!(cluster.rows(0, instance).await, [20].into());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_timelines_with_the_same_number_are_not_mixed() {
    let mut cluster =
        Cluster::start(Layout { shards: vec![3], mode: Mode::Async, ..Layout::default() }).await;
    // Instance 2 misses the promotion of instance 1, which instance 0 follows.
    assert_eq!(cluster.primary(0).await, 0);
    cluster.rows(0, 2).await;
    cluster.shards[0][2].kill();
    assert_eq!(switch_over(&cluster).await, 1);
    insert(&cluster.session().await, 0..3).await;
    cluster.rows(0, 0).await;
    let knows = async || {
        let saved = std::fs::read_to_string(cluster.shards[0][0].data().join("manager/memory.json")).ok()?;
        saved.contains(r#""followed":[2,"#).then_some(())
    };
    until("it has recorded the new timeline", knows).await;
    let term = cluster.term(0).await;
    cluster.shards[0][..2].iter_mut().for_each(Instance::kill);
    cluster.shards[0][2].start();
    assert_eq!(chosen_after(&cluster, term).await, 2);
    let confirmed = insert(&cluster.session().await, 10..60).await;
    for instance in &mut cluster.shards[0][..2] {
        instance.expected_copies = &["cannot be rewound"];
        instance.start();
    }
    cluster.streaming().await;
    for instance in 0..2 {
        assert_eq!(Vec::from_iter(cluster.rows(0, instance).await), confirmed);
    }
}
