use quartet_backup::{Error, Folder};
use quartet_client::database::Lsn;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::*;
use crate::Stanza;
use crate::point::Mark;

const SHARDS: usize = 3;

/// `series`: the second in which its stanza was created.
fn point(second: i64, series: i64, position: u64) -> Point {
    let at = Timestamp::from_second(second).unwrap();
    let stanza = Stanza::new(0, Timestamp::from_second(series).unwrap());
    Point {
        began: at,
        at,
        name: position.to_string(),
        shards: vec![Mark { stanza, timeline: 1, position: Lsn(position), snapshot: position.to_string() }],
        sharding: Vec::new(),
        reference_tables: Vec::new(),
    }
}

#[test]
fn shards_end_at_one_stored_point_despite_late_messages_and_lost_volumes() {
    let fresh = || Follower::new(point(0, 0, 0), false);
    let mut advanced = 0;
    for seed in 0..200 {
        let mut draws = 0_u64..;
        let mut below = |bound: usize| {
            let hash = xxh3_64_with_seed(&draws.next().unwrap().to_le_bytes(), seed);
            usize::try_from(hash % bound as u64).unwrap()
        };
        let mut followers = vec![fresh(); SHARDS];
        let mut heard = vec![None; SHARDS];
        let mut rounds = Vec::new();
        let loses_volumes = seed % 2 == 1;

        for step in 1..600 {
            let shard = below(SHARDS);
            let before = followers[shard].goal.clone();
            match below(10) {
                0 => followers[0].propose(point(step, 0, step.cast_unsigned())),
                1 | 2 => followers[shard].stored.extend(before.points().map(|point| point.at)),
                3..=5 => {
                    heard[shard] = (below(8) > 0).then(|| followers[shard].clone());
                    rounds.extend(Round::of(&heard, |_| step > 500));
                }
                // No request lasts as long as the replacement of a volume.
                6 if loses_volumes && below(20) == 0 => {
                    followers[shard] = fresh();
                    heard.fill(None);
                    rounds.clear();
                    continue;
                }
                _ => {
                    if let Some(round) = rounds.iter().nth_back(below(12)) {
                        followers[shard].apply(shard, round);
                    }
                }
            }

            assert!(before.leads_to(&followers[shard].goal), "seed {seed}");
            let newest = followers.iter().map(|follower| follower.goal.counted.at).max().unwrap();
            for Follower { goal, stored } in &followers {
                assert!(!goal.is_final || goal.counted.at == newest, "seed {seed}");
                let has_it = stored.contains(&newest) && goal.points().any(|point| point.at == newest);
                assert!(has_it || loses_volumes || newest.is_zero(), "seed {seed}");
            }
        }

        for shard in 0..SHARDS {
            let all: Vec<_> = followers.iter().cloned().map(Some).collect();
            followers[shard].apply(shard, &Round::of(&all, |_| true).unwrap());
            assert!(
                followers[shard].goal.is_final && followers[shard].goal == followers[0].goal,
                "seed {seed}"
            );
        }
        advanced += usize::from(!followers[0].goal.counted.at.is_zero());
    }
    assert!(advanced > 150, "{advanced}");
}

#[test]
fn volumes_of_different_archives_are_not_promoted() {
    let followers = [0, 1].map(|series| Some(Follower::new(point(5, series, 5), false)));
    assert!(!Round::of(&followers, |_| true).unwrap().promote);
}

#[tokio::test]
async fn a_standby_takes_bounded_steps_to_the_end_of_its_series() {
    let cluster = Folder::in_memory();
    let mut last = point(1, 0, 10);
    assert!(matches!(next_point(&cluster, &last, 25).await, Err(Error::Failed(_))));
    for (second, position) in [(2, 5), (3, 20), (4, 30), (5, 100), (6, 200), (7, 210), (8, 220)] {
        point(second, 0, position).store(&cluster).await.unwrap();
    }

    let mut steps = Vec::new();
    while let Some(next) = next_point(&cluster, &last, 25).await.unwrap() {
        steps.push(next.at.as_second());
        last = next;
    }
    assert_eq!(steps, [3, 4, 5, 6, 8]);

    let mut idle = point(9, 0, 215);
    idle.shards[0].snapshot.clone_from(&last.shards[0].snapshot);
    idle.store(&cluster).await.unwrap();
    point(10, 10, 300).store(&cluster).await.unwrap();
    let end = next_point(&cluster, &last, 25).await.unwrap().unwrap();
    assert_eq!(end, point(9, 0, 220));
    assert!(matches!(next_point(&cluster, &end, 25).await, Err(Error::Unusable(_))));
}
