//! A source with two shards and clients, its standby, and the operator's part for both.

use std::sync::{Arc, Mutex};

use jiff::Timestamp;
use quartet_archive::point::Point;
use quartet_archive::standby::Goal;
use quartet_backup::{Folder, Restore, Target};
use quartet_client::backup::standby::{PROMOTION_FILE, Promotion, Standby};
use quartet_test_support::{pause, until};
use serde_json::json;
use tokio::task::JoinSet;

use super::{catches_up, follow, read_json, set_standby};
use crate::bucket::{Server, back_up, set_target, write};
use crate::faulty_bucket::{Fault, FaultyBucket};
use crate::shard::backups::{KIND, version};
use crate::shard::bank::{self, Bank};
use crate::shard::cluster::{Cluster, Layout, connect_as};

pub(super) struct Pair {
    pub(super) source: Cluster,
    pub(super) standby: Cluster,
    pub(super) bank: Bank,
    /// Both use the bucket through it.
    pub(super) bucket: FaultyBucket,
    server: Server,
    target: Target,
    settings: Standby,
    floor: Arc<Mutex<Option<Timestamp>>>,
    _floor_keeper: JoinSet<()>,
}

impl Pair {
    /// Returns when the standby has caught up. `instances`: of each shard of the source.
    pub(super) async fn start(instances: [usize; 2], keep: u16) -> Self {
        let layout = |shards| Layout { routers: 1, ..bank::layout(shards) };
        let (server, source) = tokio::join!(Server::start(), Cluster::start(layout(instances)));
        let bank = Bank::open(&source).await;
        let bucket = FaultyBucket::before(&server.s3).await;
        let target = Target { s3: bucket.s3.clone(), keep, ..server.target(KIND, "old") };
        set_target(source.folder.path(), &target);
        back_up(&source.routers[0].admin(), &target).await.unwrap();

        let restore = Restore { s3: bucket.s3.clone(), ..server.restore(KIND, "latest") };
        let mut standby = Cluster::new(&layout([1, 1]));
        let settings = follow(&mut standby, &restore, &version(&source).await).await;

        let floor = Arc::<Mutex<Option<Timestamp>>>::default();
        let mut floor_keeper = JoinSet::new();
        let router = standby.routers[0].admin();
        let highest = floor.clone();
        floor_keeper.spawn(async move {
            loop {
                if let Ok(report) = router.standby().await {
                    let mut highest = highest.lock().unwrap();
                    *highest = report.until.max(*highest);
                }
                pause().await;
            }
        });

        catches_up(&standby).await;
        until("there is a floor", async || *floor.lock().unwrap()).await;
        Self { source, standby, bank, bucket, server, target, settings, floor, _floor_keeper: floor_keeper }
    }

    /// The source's folder, without faults.
    pub(super) fn folder(&self) -> Folder {
        self.server.prefix().child("old")
    }

    pub(super) async fn newest_point(&self) -> Point {
        Point::newest(&self.folder()).await.unwrap().unwrap()
    }

    /// The highest time that the standby has reported.
    pub(super) fn floor(&self) -> Timestamp {
        self.floor.lock().unwrap().unwrap()
    }

    pub(super) async fn back_up(&self) {
        back_up(&self.source.routers[0].admin(), &self.target).await.unwrap();
    }

    pub(super) fn set_outage(&self, is_down: bool) {
        self.bucket.rules().always = is_down.then(|| (String::new(), Fault::Unavailable));
    }

    pub(super) async fn lose_source(&mut self) {
        self.bank.close().await;
        stop(&mut self.source);
    }

    /// Stops the first instance of this shard of the standby, and empties its volume.
    pub(super) fn lose_volume(&mut self, shard: usize) {
        let follower = &mut self.standby.shards[shard][0];
        follower.kill();
        if follower.data().exists() {
            std::fs::remove_dir_all(follower.data()).unwrap();
        }
    }

    /// Stops the standby, and empties all its volumes.
    pub(super) fn lose_all_volumes(&mut self) {
        stop(&mut self.standby);
        self.lose_volume(0);
        self.lose_volume(1);
        let router = self.standby.folder.path().join("router-0");
        if router.exists() {
            std::fs::remove_dir_all(router).unwrap();
        }
    }

    /// Starts a standby that is stopped.
    pub(super) fn wake(&mut self) {
        self.standby.routers[0].process.start();
        for shard in &mut self.standby.shards {
            shard[0].start();
        }
    }

    pub(super) fn promote(&self, is_immediate: bool) {
        let promotion = Promotion { floor: Some(self.floor()), is_immediate };
        write(&self.standby.folder.path().join(PROMOTION_FILE), &json!(promotion));
        set_standby(&self.standby, &Standby { promote: true, ..self.settings.clone() });
    }

    /// Waits until the standby serves, and checks that all shards have the transfers of one point. Returns that point, and
    /// why later ones were left behind.
    pub(super) async fn audit(self) -> (Point, Option<String>) {
        let standby = &self.standby;
        let router = standby.routers[0].admin();
        until("the standby serves", async || connect_as("app", "new", &standby.ports()).await).await;
        let report = until("the router answers", async || router.standby().await.ok()).await;

        let [first, second] = [0, 1].map(|shard| {
            let record = read_json(&standby.shards[shard][0].data().join("manager/restore.json"));
            serde_json::from_value::<Goal>(record["follower"]["goal"].clone()).unwrap()
        });
        assert!(first.is_final && first == second, "{first:?} {second:?}");
        self.bank.audit_restored(standby, first.counted.began, first.counted.at).await;
        (first.counted, report.left_behind)
    }
}

pub(super) fn stop(cluster: &mut Cluster) {
    cluster.routers[0].process.kill();
    for instance in cluster.shards.iter_mut().flatten() {
        instance.kill();
    }
}
