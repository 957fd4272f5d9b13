//! When the archive of WAL continues, and how long its expired parts stay. `QUARTET_SEED` repeats the steps of a run.

mod holes;

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use quartet_backup::{Folder, Target};
use quartet_client::admin::MemberClient;
use quartet_client::database::Mode;
use quartet_test_support::{random, sized, until};
use quartet_topology::message::ShardOverview;
use serde_json::{Value, json};

use super::{KIND, archive, begin, next_point, objects, rows, version, waiting};
use crate::bucket::{Server, back_up, checked, set_target};
use crate::faulty_bucket::{Fault, FaultyBucket};
use crate::shard::cluster::{Cluster, Layout};
use crate::shard::elections::switch_over;

/// Changes the record in the cluster's folder as if everything had expired so much earlier.
pub(super) async fn backdate_expiry(cluster: &Folder, minutes: i64) {
    let mut entries: Vec<Value> =
        serde_json::from_slice(&cluster.get("expired.json").await.unwrap()).unwrap();
    for entry in &mut entries {
        let since: Timestamp = entry["since"].as_str().unwrap().parse().unwrap();
        entry["since"] = json!(since - SignedDuration::from_mins(minutes));
    }
    cluster.put("expired.json", json!(entries).to_string()).await.unwrap();
}

/// Chooses the router for the checks, as the operator does. The first time, that begins a round of retention.
pub(super) async fn run_retention(router: &MemberClient) {
    router.checked_backups(true).await.unwrap();
    assert_eq!(checked(router).await.checks.retention_error, None);
}

/// One shard that keeps one backup.
struct Setup {
    cluster: Cluster,
    server: Server,
    bucket: FaultyBucket,
    target: Target,
    /// The keys of the rows.
    written: Vec<i64>,
}

impl Setup {
    /// Takes the first backup.
    async fn start(layout: Layout) -> Self {
        let (server, cluster) = tokio::join!(Server::start(), Cluster::start(layout));
        let bucket = FaultyBucket::before(&server.s3).await;
        let target = Target { s3: bucket.s3.clone(), keep: 1, ..server.target(KIND, "old") };
        set_target(cluster.folder.path(), &target);

        let setup = Self { cluster, server, bucket, target, written: Vec::new() };
        setup.back_up(0).await;
        setup
    }

    async fn back_up(&self, router: usize) {
        back_up(&self.cluster.routers[router].admin(), &self.target).await.unwrap();
    }

    fn folder(&self) -> Folder {
        self.server.prefix().child("old")
    }

    /// The objects of points and of WAL.
    async fn archived(&self) -> BTreeSet<String> {
        let names = objects(&self.folder()).await.into_keys();
        names.filter(|name| name.starts_with("points/") || name.starts_with("pgbackrest/archive/")).collect()
    }

    /// Adds a row, and then completes so many segments of WAL.
    async fn write(&mut self, segments: usize) {
        let id = self.written.last().map_or(0, |last| last + 1);
        let insert = format!("INSERT INTO data VALUES ({id}) ON CONFLICT DO NOTHING");
        until("a row is written", async || self.cluster.session().await.batch_execute(&insert).await.ok())
            .await;
        self.written.push(id);

        let primary = self.cluster.shards[0][self.cluster.primary(0).await].superuser().await.unwrap();
        for _ in 0..segments {
            primary
                .batch_execute("SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal()")
                .await
                .unwrap();
        }
    }

    async fn primary_has_counted(&self, metric: &str) {
        let primary = &self.cluster.shards[0][self.cluster.primary(0).await];
        until(metric, async || primary.metric(metric).await.filter(|count| *count > 0.0)).await;
    }

    fn stop_bucket(&self) {
        self.bucket.rules().always = Some((String::new(), Fault::Unavailable));
    }

    /// Returns the router's report of a gap, or None when it has made a new point.
    async fn start_bucket(&self) -> Option<String> {
        let started = Some(Timestamp::now());
        self.bucket.rules().always = None;
        until("there is a new point or a gap", async || {
            let report = archive(&self.cluster).await;
            let has_gap = report.needs_backup_after.is_some();
            (has_gap || report.until > started).then(|| report.problem.filter(|_| has_gap))
        })
        .await
    }

    /// Restores the newest point.
    async fn restored_rows(&self) -> Vec<i64> {
        let restore = self.server.restore(KIND, "latest");
        let layout = Layout { shards: vec![1], ..Layout::default() };
        let mut new = waiting(&layout, &restore, &version(&self.cluster).await);
        begin(&mut new, &restore).await.unwrap();
        rows(&new).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn it_continues_after_several_switchovers_during_an_outage_of_the_bucket() {
    let mut random = random();
    let mut setup = Setup::start(Layout::default()).await;

    // The last primary is once the one that has archived before the outage, and once the other.
    for switchovers in [2, random.usize(1..=sized(1, 3)) * 2 + 1] {
        setup.stop_bucket();
        for _ in 0..switchovers {
            setup.write(random.usize(..3)).await;
            switch_over(&setup.cluster).await;
            setup.cluster.streaming().await;
        }
        setup.write(0).await;
        setup.primary_has_counted("postgres_wal_archive_failures_total").await;
        assert_eq!(setup.start_bucket().await, None, "after {switchovers} switchovers");
    }

    next_point(&setup.cluster).await;
    setup.primary_has_counted("postgres_wal_archived_total").await;
    assert_eq!(setup.restored_rows().await, setup.written);
}

#[tokio::test(flavor = "multi_thread")]
async fn it_does_not_continue_on_another_timeline_with_the_same_number() {
    let mut setup = Setup::start(Layout { shards: vec![3], mode: Mode::Async, ..Layout::default() }).await;

    // Instance 2 misses the timeline 2 of instance 1, which is archived.
    setup.cluster.shards[0][2].kill();
    assert_eq!(switch_over(&setup.cluster).await, 1);
    setup.write(0).await;
    next_point(&setup.cluster).await;
    let archived_rows = setup.written.clone();

    // It writes a longer timeline 2, so only the writer tells them apart.
    setup.stop_bucket();
    setup.cluster.shards[0][0].kill();
    setup.cluster.shards[0][1].kill();
    setup.cluster.shards[0][2].start();
    setup.cluster.until(0, "no failover", |shard| shard.primary.filter(|new| *new == 2)).await;
    setup.write(8).await;

    // It becomes the primary again, and still has all its WAL.
    std::fs::remove_dir_all(setup.cluster.shards[0][0].data()).unwrap();
    setup.cluster.shards[0][0].start();
    for successor in [0, 2] {
        let can_lead = |shard: &ShardOverview| {
            let instance = &shard.instances[successor];
            (instance.streaming && instance.report.promotable).then_some(())
        };
        setup.cluster.until(0, "the successor does not stream", can_lead).await;
        assert_eq!(switch_over(&setup.cluster).await, successor);
    }

    let gap = setup.start_bucket().await.expect("the archive has continued");
    assert!(gap.contains("is missing"), "{gap}");
    assert_eq!(setup.restored_rows().await, archived_rows);
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_wal_points_and_stanzas_stay_for_an_hour() {
    let mut setup = Setup::start(Layout { routers: 3, shards: vec![1], ..Layout::default() }).await;
    setup.write(1).await;
    next_point(&setup.cluster).await;
    let of_first_stanza = setup.archived().await;

    // The shard begins another stanza, whose first backup is then replaced.
    setup.cluster.shards[0][0].kill();
    setup.folder().delete(vec!["shards/0.json".into()]).await.unwrap();
    setup.cluster.shards[0][0].start();
    setup.write(1).await;
    let before = setup.archived().await;
    setup.back_up(0).await;
    let of_second_backup = &setup.archived().await - &before;
    setup.back_up(0).await;
    assert!(setup.archived().await.is_superset(&(&before | &of_second_backup)));

    // Another router goes on, 50 minutes later.
    backdate_expiry(&setup.folder(), 50).await;
    setup.write(1).await;
    let of_third_backup = newest_point_and_segment(&setup.archived().await);
    setup.back_up(1).await;
    assert!(setup.archived().await.is_superset(&(&before | &of_second_backup)));

    // The removal needs no further backup.
    backdate_expiry(&setup.folder(), 10).await;
    run_retention(&setup.cluster.routers[1].admin()).await;
    let left = setup.archived().await;
    assert!(left.is_disjoint(&of_first_stanza), "{left:?}");
    assert!(left.is_disjoint(&newest_point_and_segment(&of_second_backup)), "{left:?}");
    assert!(left.is_superset(&of_third_backup), "{left:?}");

    backdate_expiry(&setup.folder(), 50).await;
    run_retention(&setup.cluster.routers[2].admin()).await;
    assert!(setup.archived().await.is_disjoint(&of_third_backup));
    assert_eq!(setup.restored_rows().await, setup.written);
}

fn newest_point_and_segment(names: &BTreeSet<String>) -> BTreeSet<String> {
    let newest = |part: &str| {
        let found = names.iter().filter(|name| name.contains(part));
        found.max_by_key(|name| name.rsplit('/').next()).unwrap().clone()
    };
    [newest("points/"), newest("/0000000100000000/")].into()
}
