use futures::TryStreamExt;
use jiff::SignedDuration;
use quartet_backup::Folder;
use quartet_test_support::random;

use super::*;
use crate::backup::archive::point::Point;
use crate::backup::archive::store::Window;

/// Pieces over several hours, some of them with chunks. Returns their points.
async fn fill(store: &Store, random: &mut fastrand::Rng) -> Vec<Timestamp> {
    let mut points = vec![Timestamp::from_second(3000).unwrap()];
    for number in 0..200 {
        let pause = SignedDuration::from_millis(if random.bool() { random.i64(1..900) } else { 55_000 });
        let to = Point { at: points[number] + pause, cut: -1 };
        let events: Vec<u8> = (0..random.usize(..400)).map(|_| random.u8(..)).collect();
        store.put(points[number], to, Vec::new(), &events[..], &mut Window(2)).await.unwrap();
        points.push(to.at);
    }
    points
}

async fn first_hole(walk: &mut PieceWalk) -> Option<Hole> {
    loop {
        if let WalkStep::Ended(hole) = walk.step(None).await.unwrap() {
            return hole;
        }
    }
}

#[tokio::test]
async fn any_deleted_object_is_named_with_a_time_that_can_be_restored() {
    let mut random = random();
    let cluster = Folder::in_memory();
    let store = Store::new(&cluster, "10.11");
    let points = fill(&store, &mut random).await;
    let (_writer, sent) = watch::channel(Some(points[0]..=points[200]));
    let new_walk = || PieceWalk::new(store.clone(), points[0], points[0], sent.clone());
    let mut walk = new_walk();
    let objects: Vec<(String, u64)> = cluster.list().try_collect().await.unwrap();

    for (name, _) in random.choose_multiple(objects, 60) {
        let content = cluster.get(&name).await.unwrap();
        cluster.delete(vec![name.clone()]).await.unwrap();
        if random.bool() {
            walk = new_walk();
        }

        let hole = first_hole(&mut walk).await.unwrap();
        assert!(cluster.child(&name).to_string().starts_with(hole.object.trim_end_matches('*')), "{name}");
        let micros = name.rsplit('/').next().unwrap().split(['-', '.']).next().unwrap();
        let lost = Timestamp::from_microsecond(micros.parse().unwrap()).unwrap();
        let shown = Timestamp::from_second(hole.until.as_second()).unwrap();
        let restored = store.choose(points[0], Some(shown)).await.unwrap();
        assert!(restored <= lost && lost <= hole.until, "{name}: {restored}, {hole:?}");

        cluster.put(&name, content).await.unwrap();
        assert_eq!(first_hole(&mut walk).await, None, "{name}");
    }
}

#[tokio::test]
async fn a_piece_that_was_never_in_the_bucket_is_no_hole() {
    let cluster = Folder::in_memory();
    let store = Store::new(&cluster, "10.11");
    let at = |second| Timestamp::from_second(second).unwrap();
    for (from, to) in [(10, 20), (30, 40)] {
        store
            .put(at(from), Point { at: at(to), cut: -1 }, Vec::new(), &[7][..], &mut Window(1))
            .await
            .unwrap();
    }

    // The writer follows a backup from before the gap, or from after it.
    for sent in [None, Some(at(10)..=at(20)), Some(at(30)..=at(40))] {
        let mut walk = PieceWalk::new(store.clone(), at(10), at(10), watch::channel(sent).1);
        assert_eq!(first_hole(&mut walk).await, None);
    }
}
