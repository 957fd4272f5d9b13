use std::fmt::Write;

use jiff::Timestamp;
use quartet_backup::Writer;
use quartet_client::database::Lsn;
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::*;
use crate::{Base, Stanza};

struct Random {
    seed: u64,
    drawn: u64,
}

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.drawn += 1;
        xxh3_64_with_seed(&self.drawn.to_le_bytes(), self.seed) % end
    }
}

/// The points of a database with failovers and idle times, the first of which is that of a backup.
struct Generated {
    cluster: Folder,
    points: Vec<Point>,
    /// Each object of WAL after the backup, with the index of the first point that needs it.
    objects: Vec<(String, usize)>,
}

impl Generated {
    async fn new(shards: u32, random: &mut Random) -> Self {
        let first = |shard| Mark {
            stanza: Stanza::new(shard, Timestamp::UNIX_EPOCH),
            timeline: 1,
            position: Lsn(230 * SEGMENT_BYTES + 100),
            snapshot: String::new(),
        };
        let mut marks: Vec<Mark> = (0..shards).map(first).collect();
        let mut histories = vec![String::new(); marks.len()];
        let cluster = Folder::in_memory().child("store");
        let mut generated = Self { cluster, points: vec![point(0, &marks)], objects: Vec::new() };

        for index in 1..20 {
            for (shard, (mark, history)) in marks.iter_mut().zip(&mut histories).enumerate() {
                let start = segments_before(mark);
                let end = start + random.below(6);
                if end == start {
                    continue;
                }
                if random.below(6) == 0 {
                    let switch =
                        Lsn(start * SEGMENT_BYTES + random.below((end - start) * 2) * SEGMENT_BYTES / 2);
                    writeln!(history, "{}\t{switch}\tno recovery target specified", mark.timeline).unwrap();
                    mark.timeline += 1;
                    let name = format!("{shard}/{}", history_name(mark.timeline).unwrap());
                    generated.add(name, history, index).await;
                }
                for number in start..end {
                    let name = History::parse(mark.timeline, history).segment(number * SEGMENT_BYTES);
                    generated.add(format!("{shard}/{}/{name}-abc.zst", &name[..16]), "", index).await;
                }
                mark.position = Lsn(end * SEGMENT_BYTES - 100);
            }
            generated.points.push(point(index, &marks));
            generated.points[index].store(&generated.cluster).await.unwrap();
        }
        generated
    }

    async fn add(&mut self, name: String, content: &str, needed_from: usize) {
        self.cluster.put(&name, content.to_owned()).await.unwrap();
        self.objects.push((name, needed_from));
    }

    async fn backup(&self, point: &Point) -> Manifest {
        let shards = vec![Base { label: "a".into(), bytes: 0 }; point.shards.len()];
        let details = Details { version: "15".into(), shards, point: point.clone() };
        let name = quartet_client::backup::name("store", point.at);
        let writer = Writer::begin(self.cluster.clone(), "shardeddatabase", &name).await.unwrap();
        writer.complete(json!(details)).await.unwrap().manifest().clone()
    }

    async fn walk(&self) -> WalWalk {
        let mut walk = WalWalk::new(self.cluster.clone(), &self.backup(&self.points[0]).await).unwrap();
        let shards = 0..self.points[0].shards.len();
        walk.folders = shards.map(|shard| (shard, self.cluster.child(&shard.to_string()))).collect();
        walk
    }
}

fn point(minute: usize, marks: &[Mark]) -> Point {
    let at = Timestamp::from_second(60 * i64::try_from(minute).unwrap()).unwrap();
    let (sharding, reference_tables) = (Vec::new(), Vec::new());
    Point { began: at, at, name: minute.to_string(), shards: marks.to_vec(), sharding, reference_tables }
}

async fn first_hole(walk: &mut WalWalk, next: Option<&Manifest>) -> Option<Hole> {
    for _ in 0..50 {
        if let WalkStep::Ended(hole) = walk.step(next).await.unwrap() {
            return hole;
        }
    }
    panic!("the walk does not end");
}

#[tokio::test]
async fn a_walk_ends_at_the_last_point_before_any_deleted_segments() {
    for seed in 0..60 {
        let mut random = Random { seed, drawn: 0 };
        let generated = Generated::new(1 + u32::try_from(seed % 3).unwrap(), &mut random).await;
        // The period ends at the newest point, at a backup, or where a backup of another series follows.
        let (next, last) = match random.below(3) {
            0 => (None, 19),
            1 => (Some(generated.backup(&generated.points[12]).await), 12),
            _ => {
                let mut other = point(30, &generated.points[0].shards);
                other.shards[0].stanza = Stanza::new(0, other.at);
                (Some(generated.backup(&other).await), 19)
            }
        };
        let mut walk = generated.walk().await;
        assert_eq!(first_hole(&mut walk, next.as_ref()).await, None, "seed {seed}");

        let segments: Vec<_> = generated.objects.iter().filter(|(name, _)| name.contains('-')).collect();
        let mut deleted = Vec::new();
        for _ in 0..4 {
            let segment = segments[usize::try_from(random.below(segments.len() as u64)).unwrap()];
            generated.cluster.delete(vec![segment.0.clone()]).await.unwrap();
            deleted.push(segment);

            let first_lost = deleted.iter().map(|(_, index)| *index).min().filter(|index| *index <= last);
            let hole = first_hole(&mut walk, next.as_ref()).await;
            let until = first_lost.map(|index| generated.points[index - 1].at);
            assert_eq!(hole.as_ref().map(|hole| hole.until), until, "seed {seed}: {deleted:?}");
            let is_named = |hole: Hole| {
                let object = hole.object.replace('*', "abc.zst");
                deleted.iter().any(|(name, index)| object.ends_with(name) && Some(*index) == first_lost)
            };
            assert!(hole.is_none_or(is_named), "seed {seed}");
        }

        for (name, _) in deleted {
            generated.cluster.put(name, "").await.unwrap();
        }
        assert_eq!(first_hole(&mut walk, next.as_ref()).await, None, "seed {seed}");
    }
}

#[tokio::test]
async fn a_walk_ends_before_the_timeline_whose_history_is_deleted() {
    for seed in 0..20 {
        let generated = Generated::new(2, &mut Random { seed, drawn: 0 }).await;
        let (name, index) = generated.objects.iter().rfind(|(name, _)| name.contains("history")).unwrap();
        generated.cluster.delete(vec![name.clone()]).await.unwrap();

        let hole =
            Hole { object: generated.cluster.child(name).to_string(), until: generated.points[index - 1].at };
        assert_eq!(first_hole(&mut generated.walk().await, None).await, Some(hole), "seed {seed}");
    }
}
