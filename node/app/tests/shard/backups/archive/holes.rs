//! Objects of WAL disappear from the bucket. `QUARTET_SEED` repeats the choices of a run.

use quartet_backup::Restore;
use quartet_client::backup::holes::Hole;
use quartet_test_support::until_true;

use super::*;
use crate::bucket::{hole_after, names_object};

impl Setup {
    /// Chooses the router for the checks, as the operator does, and waits for its first search.
    async fn search(&self) -> MemberClient {
        let router = self.cluster.routers[0].admin();
        let has_searched = async || !router.checked_backups(true).await.unwrap().holes.is_pending;
        until_true("the router has searched for holes", has_searched).await;
        router
    }

    async fn wal_objects(&self) -> BTreeSet<String> {
        self.archived().await.into_iter().filter(|name| !name.starts_with("points/")).collect()
    }

    async fn fail_over(&mut self) {
        let lost = self.cluster.fail_over(0).await;
        self.cluster.shards[0][lost].start();
        self.cluster.streaming().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_deleted_object_is_named_and_the_time_before_it_is_restored() {
    let mut random = random();
    let mut setup = Setup::start(Layout::default()).await;
    setup.target.keep = 2;
    set_target(setup.cluster.folder.path(), &setup.target);
    let router = setup.search().await;
    let backup = checked(&router).await.catalog.unwrap().backups.remove(0).name;
    next_point(&setup.cluster).await;
    let earlier = setup.wal_objects().await;

    // When each row was sent, and when it was confirmed.
    let mut times = Vec::new();
    for step in 0..4 {
        if step == 2 {
            switch_over(&setup.cluster).await;
            setup.cluster.streaming().await;
        }
        let sent = Timestamp::now();
        setup.write(random.usize(..3)).await;
        times.push((sent, Timestamp::now()));
        next_point(&setup.cluster).await;
    }
    let mut objects = Vec::from_iter(&setup.wal_objects().await - &earlier);
    random.shuffle(&mut objects);
    objects.truncate(sized(3, objects.len()));

    let mut lost = None::<(String, Vec<u8>, Hole)>;
    for object in objects {
        if let Some((object, content, _)) = lost.take() {
            setup.folder().put(&object, content).await.unwrap();
            until_true("the hole is gone", async || hole_after(&router, &backup).await.is_none()).await;
        }
        let content = setup.folder().get(&object).await.unwrap().into();
        setup.folder().delete(vec![object.clone()]).await.unwrap();
        let hole = until("the hole is found", async || hole_after(&router, &backup).await).await;
        println!("{hole:?}");
        assert!(names_object(&hole, &setup.folder().child(&object)), "{object}");
        lost = Some((object, content, hole));
    }
    let (_, _, hole) = lost.unwrap();

    // After a new backup, another search still finds the hole in the older period, and none in the newest.
    setup.back_up(0).await;
    router.checked_backups(false).await.unwrap();
    setup.search().await;
    let found = until("the older hole is found", async || hole_after(&router, &backup).await).await;
    assert_eq!((&found, router.backups().await.unwrap().holes.after.len()), (&hole, 1));

    // The status has only whole seconds.
    let time = Timestamp::from_second(hole.until.as_second()).unwrap();
    let restore = Restore { time: Some(time), ..setup.server.restore(KIND, "latest") };
    let layout = Layout { shards: vec![1], ..Layout::default() };
    let mut new = waiting(&layout, &restore, &version(&setup.cluster).await);
    assert_eq!(begin(&mut new, &restore).await.unwrap().backup, backup);
    let restored = rows(&new).await;
    let confirmed = times.iter().filter(|(_, confirmed)| *confirmed < time).count();
    let sent = times.iter().filter(|(sent, _)| *sent < time).count();
    assert!((confirmed..=sent).contains(&restored.len()), "{restored:?} at {time}: {times:?}");
    assert_eq!(setup.restored_rows().await, setup.written);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_healthy_archive_raises_nothing_and_costs_few_requests() {
    let mut random = random();
    let mut setup = Setup::start(Layout { mode: Mode::Sync, ..Layout::default() }).await;
    setup.target.keep = 2;
    set_target(setup.cluster.folder.path(), &setup.target);
    let router = setup.search().await;

    let mut faults = ["failover", "retention", "outage"].repeat(sized(1, 3));
    random.shuffle(&mut faults);
    for fault in faults {
        println!("{fault}");
        setup.write(random.usize(1..4)).await;
        match fault {
            "failover" => setup.fail_over().await,
            "retention" => {
                let before = setup.wal_objects().await;
                setup.back_up(0).await;
                setup.back_up(0).await;
                backdate_expiry(&setup.folder(), 60).await;
                setup.back_up(0).await;
                assert!(!setup.wal_objects().await.is_superset(&before), "retention has removed no WAL");
            }
            _ => {
                // A gateway's 404 proves nothing either.
                for fault in [Fault::Page(404), Fault::Unavailable] {
                    setup.bucket.rules().always = Some((String::new(), fault));
                    setup.write(1).await;
                    setup.bucket.reads_per_search(1).await;
                }
                assert_eq!(setup.start_bucket().await, None);
            }
        }
        setup.write(1).await;
        next_point(&setup.cluster).await;
        setup.bucket.reads_per_search(2).await;
    }

    // A round has the length of the interval between two points, which is 55 s in a pod.
    let reads = setup.bucket.reads_per_search(5).await;
    println!("{reads} reads for each round, with the one of the router for its next point");
    assert!(reads <= 10);
    assert!(router.backups().await.unwrap().holes.after.is_empty());
    assert!(!setup.cluster.routers[0].process.output().contains("the archive has a hole"));
}
