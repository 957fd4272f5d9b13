//! A healthy SyncCluster or StorageCluster logs little.

use std::time::Duration;

use quartet_test_support::{Cluster, Process, sized, within};

const START_LINES_MAX: usize = 200;
/// Leaders may still move to their preferred members.
const IDLE_LINES_MAX: usize = 40;

async fn check(role: &str) {
    let cluster = Cluster::start(&[role]).await;
    let logs = || cluster.members.iter().map(Process::output);
    let started: Vec<usize> = logs().map(|log| log.lines().count()).collect();

    let noisy = within(Duration::from_secs(sized(2, 60)), async || {
        // Probes must not be logged either.
        cluster.ready_members().await;
        logs().zip(&started).find(|(log, started)| log.lines().count() > *started + IDLE_LINES_MAX)
    });
    assert_eq!(noisy.await, None);

    for (log, started) in logs().zip(&started) {
        println!("{role}: {started} lines until it was ready, {} in all", log.lines().count());
        assert!(log.lines().count() < START_LINES_MAX && !log.contains("ERROR"), "{log}");
    }
}

#[tokio::test]
async fn a_start_logs_no_errors_and_an_idle_member_next_to_nothing() {
    tokio::join!(check("sync"), check("storage"));
}
