//! Failures of PostgreSQL instances and routers, with real processes.
//!
//! Needs Debian's packages `postgresql` and `pgbackrest`.

mod backups;
mod bank;
mod cluster;
mod commits;
mod dashboard;
mod elections;
mod faults;
mod findings;
mod instance;
mod journal;
mod logs;
mod moves;
mod operation;
mod overload;
#[cfg(feature = "long")]
mod parameters;
mod pauses;
mod postgis;
mod rebuild;
mod recovery;
mod rewinds;
mod rights;
mod sequences;
mod space;
mod streams;
mod switchovers;
mod tls;
mod transfers;
mod users;
mod volumes;
mod writer;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use cluster::{Cluster, Layout};
use quartet_client::database::Mode;
use quartet_client::journal::JournalReport;
use quartet_test_support::Signal;

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_primary_is_replaced_without_losing_rows() {
    let mut cluster =
        Cluster::start(Layout { apply_delay: Duration::from_secs(2), ..Layout::default() }).await;
    let writer = cluster.writer().await;
    let (old, term) = (cluster.primary(0).await, cluster.term(0).await);
    cluster.shards[0][old].kill_server();
    let gap = writer.next_after(Instant::now()).await;
    println!("its server alone is killed: the next write was acknowledged after {gap:?}");
    assert_eq!(cluster.term(0).await, term, "its manager starts it again");
    cluster.streaming().await;

    let killed = Instant::now();
    cluster.shards[0][old].kill();
    let gap = writer.next_from_another(killed).await;
    println!("killed: the next write was acknowledged after {gap:?}");
    assert_ne!(cluster.primary(0).await, old);

    cluster.shards[0][old].start();
    cluster.streaming().await;
    writer.goes_on().await;
    // The first instance becomes the primary again, and must have all acknowledged rows.
    let (other, stopped_at) = (cluster.primary(0).await, Instant::now());
    cluster.shards[0][other].process.signal(Signal::TERM);
    let gap = writer.next_from_another(stopped_at).await;
    println!("stopped the primary: the next write was acknowledged after {gap:?}");
    cluster.shards[0][other].has_ended().await;
    assert_eq!(cluster.primary(0).await, old);
    let acknowledged = writer.stop().await;
    let rows = cluster.rows(0, old).await;
    nothing_is_lost(&acknowledged, &rows);
    findings::assert_none(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_manager_loses_its_lease() {
    let mut cluster = Cluster::start(Layout { routers: 3, mode: Mode::Async, ..Layout::default() }).await;
    let writer = cluster.writer().await;
    let (term, lost) = (cluster.term(0).await, Instant::now());
    cluster.lose_leader().await;
    let gap = writer.next_after(lost + Duration::from_millis(50)).await;
    println!("the topology's leader is lost: the next write was acknowledged after {gap:?}");
    // Longer than a lease.
    writer.next_after(lost + Duration::from_secs(3)).await;
    assert_eq!(cluster.term(0).await, term, "its loss ends no primary");

    let (old, paused) = (cluster.primary(0).await, Instant::now());
    cluster.shards[0][old].process.signal(Signal::STOP);
    let gap = writer.next_from_another(paused).await;
    println!("paused: the next write at another primary was acknowledged after {gap:?}");
    assert_ne!(cluster.primary(0).await, old);
    assert!(cluster.shards[0][old].serves().await, "nobody could stop its PostgreSQL");
    cluster.shards[0][old].process.signal(Signal::CONT);
    // It kills its PostgreSQL, discards writes that only it has, and follows the new primary.
    cluster.streaming().await;
    assert_eq!(cluster.shards[0][old].journal().await, JournalReport::default(), "no crash, and no copy");
    writer.goes_on().await;
    // An instance with an empty volume copies the primary.
    cluster.wipe(0, old).await;
    cluster.shards[0][old].start();
    writer.goes_on().await;
    cluster.streaming().await;

    let (old, stopped_at) = (cluster.primary(0).await, Instant::now());
    assert!(cluster.shards[0][old].drain().await);
    let gap = writer.next_from_another(stopped_at).await;
    println!("drained: the next write at another primary was acknowledged after {gap:?}");
    cluster.streaming().await;
    writer.stop().await;
    assert_eq!(cluster.rows(0, 0).await, cluster.rows(0, 1).await);
    findings::assert_none(&cluster).await;
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_accepts_no_connections_is_restarted_and_no_other() {
    let cluster = Cluster::start(Layout::default()).await;
    let writer = cluster.writer().await;
    let primary = cluster.primary(0).await;
    let (hung, healthy) = (&cluster.shards[0][primary], &cluster.shards[0][1 - primary]);
    let (at_hung, at_healthy) = (hung.superuser().await.unwrap(), healthy.superuser().await.unwrap());
    // Only the main process keeps its arguments.
    assert!(hung.signal_server(Signal::STOP, "config_file="));
    let has_ended = async || at_hung.is_closed().then_some(());
    quartet_test_support::within(Duration::from_mins(5), has_ended).await.expect("the server is not killed");
    writer.next_after(Instant::now()).await;
    cluster.streaming().await;
    at_healthy.batch_execute("SELECT").await.unwrap();
    let acknowledged = writer.stop().await;
    nothing_is_lost(&acknowledged, &cluster.rows(0, cluster.primary(0).await).await);
}

fn nothing_is_lost(acknowledged: &[i64], rows: &BTreeSet<i64>) {
    let (count, lost) = (acknowledged.len(), acknowledged.iter().filter(|id| !rows.contains(id)));
    let lost: Vec<_> = lost.collect();
    println!("{count} rows were acknowledged");
    assert!(lost.is_empty(), "of {count} acknowledged rows, these are lost: {lost:?}");
}
