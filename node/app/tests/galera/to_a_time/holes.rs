//! Objects of the binary log disappear from the bucket. `QUARTET_SEED` repeats the choices of a run.

use futures::TryStreamExt;

use super::*;
use crate::bucket::{hole_after, names_object};

/// More than fits into one object.
const LARGE_WRITE: &str = "INSERT INTO other.later (body) SELECT REPEAT(UUID(), 30000) FROM other.seq_1_to_9";
const SMALL_WRITE: &str = "INSERT INTO other.later () VALUES ()";
/// Longer than a round of the search for holes. That round then waits for the bucket.
const OUTAGE: std::time::Duration = std::time::Duration::from_secs(15);

impl Life {
    /// Returns when the write is in the bucket. The recorded states do not include it.
    async fn archive_write(&self, statement: &str) {
        let mut manager = self.cluster.connect_as_manager(self.writer().await).await;
        let create = "CREATE TABLE IF NOT EXISTS other.later (id SERIAL PRIMARY KEY, body LONGBLOB)";
        for statement in [create, statement] {
            manager.query_drop(statement).await.unwrap();
        }

        let written = Some(Timestamp::now() + SignedDuration::from_secs(2));
        until("the write is archived", async || {
            manager.query_drop(SMALL_WRITE).await.ok()?;
            self.archive().await.filter(|archive| archive.until > written)
        })
        .await;
    }
}

/// The start of the piece that an object belongs to.
fn piece_of(object: &str) -> Timestamp {
    let start = object.rsplit('/').next().unwrap().split(['-', '.']).next().unwrap();
    Timestamp::from_microsecond(start.parse().unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn any_deleted_object_is_named_and_the_time_before_it_is_restored() {
    let mut life = Box::pin(Life::begin(1)).await;
    let load = life.load().await;
    let writer = life.cluster.admin(0);
    let backup = bucket::back_up(&writer, &life.target).await.unwrap();
    life.remember(load).await;
    for statement in [SMALL_WRITE, LARGE_WRITE, SMALL_WRITE] {
        life.archive_write(statement).await;
    }

    // A round has the length of twelve intervals between two points, which is a minute in a pod.
    life.proxy.reads_per_search(1).await;
    let reads = life.proxy.reads_per_search(1).await;
    println!("{reads} reads for each round");
    assert!(reads <= 6);

    let folder = life.server.prefix().child("shop-1/binlog");
    let objects: Vec<(String, u64)> = folder.list().try_collect().await.unwrap();
    let later = objects.into_iter().map(|(name, _)| name).filter(|name| piece_of(name) > life.states[0].0);
    let (chunks, pieces): (Vec<_>, Vec<_>) =
        later.partition(|name| !name.rsplit('/').next().unwrap().contains('-'));
    let mut chosen = [life.random.choice(chunks).unwrap(), life.random.choice(pieces).unwrap()];
    life.random.shuffle(&mut chosen);
    let [returned, lost] = chosen;

    let delete = async |object: &str| {
        folder.delete(vec![object.into()]).await.unwrap();
        let hole = until("the hole is found", async || hole_after(&writer, &backup).await).await;
        println!("{hole:?}");
        assert!(names_object(&hole, &folder.child(object)), "{object}");
        assert!(
            hole.until.duration_since(piece_of(object)).abs() <= SignedDuration::from_secs(1),
            "{object}"
        );
        hole
    };
    let content = folder.get(&returned).await.unwrap();
    delete(&returned).await;
    folder.put(&returned, content).await.unwrap();
    until_true("the hole is gone", async || hole_after(&writer, &backup).await.is_none()).await;
    let hole = delete(&lost).await;

    // After a new backup, the hole is still reported in the older period, and none in the newest.
    bucket::back_up(&writer, &life.target).await.unwrap();
    life.proxy.reads_per_search(1).await;
    let holes = writer.backups().await.unwrap().holes.after;
    assert_eq!((holes[&backup].object.as_str(), holes.len()), (hole.object.as_str(), 1));

    // The status has only whole seconds.
    Box::pin(life.restore_until(Some(Timestamp::from_second(hole.until.as_second()).unwrap()))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_healthy_archive_raises_nothing() {
    let mut life = Box::pin(Life::begin(3)).await;
    life.target.keep = 1;
    bucket::set_target(life.cluster.folder(), &life.target);
    let load = life.load().await;
    bucket::back_up(&life.cluster.admin(1), &life.target).await.unwrap();

    let mut faults = ["failover", "retention", "outage"];
    life.random.shuffle(&mut faults);
    for fault in faults {
        println!("{fault}");
        life.archive_write(LARGE_WRITE).await;
        let writer = life.writer().await;
        match fault {
            // The writer dies with pieces that it could not send.
            "failover" => {
                life.proxy.rules().always = Some(("binlog".into(), Fault::Unavailable));
                life.load().await.stop().await;
                life.cluster.kill(writer);
                life.proxy.rules().always = None;
                assert_ne!(life.writer().await, writer);
                life.archive().await.unwrap();
                life.cluster.start(writer);
                life.synced().await;
            }
            "retention" => {
                let member = life.cluster.admin((writer + 1) % 3);
                bucket::back_up(&member, &life.target).await.unwrap();
                assert_eq!(bucket::checked(&member).await.catalog.unwrap().backups.len(), 1);
            }
            // A gateway's 404 proves nothing either.
            _ => {
                for fault in [Fault::Page(404), Fault::Unavailable] {
                    life.proxy.rules().always = Some(("binlog".into(), fault));
                    tokio::time::sleep(OUTAGE).await;
                }
                life.proxy.rules().always = None;
            }
        }
        life.archive_write(SMALL_WRITE).await;
        life.proxy.reads_per_search(1).await;
        for member in 0..3 {
            assert!(!life.cluster.log(member).contains("the archive has a hole"), "member {member}");
        }
    }
    load.stop().await;

    // The silence is not that of a search which has stopped.
    let writer = life.cluster.admin(life.writer().await);
    let before = Timestamp::now();
    life.archive_write(SMALL_WRITE).await;
    let folder = life.server.prefix().child("shop-1/binlog");
    let objects: Vec<(String, u64)> = folder.list().try_collect().await.unwrap();
    let (object, _) = objects.into_iter().rfind(|(name, _)| piece_of(name) < before).unwrap();
    until_true("the hole is found", async || {
        // Other members send a recent piece again.
        folder.delete(vec![object.clone()]).await.unwrap();
        writer
            .backups()
            .await
            .unwrap()
            .holes
            .after
            .values()
            .any(|hole| names_object(hole, &folder.child(&object)))
    })
    .await;
}
