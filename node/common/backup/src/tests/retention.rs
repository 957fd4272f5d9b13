//! `keepFor`, with generated histories.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use quartet_client::backup::LATEST;
use serde_json::{Value, json};

use super::{begin, found, name};
use crate::inventory::{self, Entry};
use crate::parts::{MANIFEST, sealed, unsealed};
use crate::retention::Retention;
use crate::{Folder, Reader, catalog};

const HOUR: i64 = 3600;

fn time(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

async fn take(prefix: &Folder, started: i64, completed: i64) -> Reader {
    begin(prefix, "a", started, b"data").await.complete(json!({})).await.unwrap();
    let folder = prefix.child("a").child(&name("a", started));
    let mut manifest: Value =
        serde_json::from_str(unsealed(&folder.get(MANIFEST).await.unwrap()).unwrap()).unwrap();
    manifest["completedAt"] = json!(time(completed));
    folder.put(MANIFEST, sealed(&manifest.to_string())).await.unwrap();
    catalog::open(prefix, &name("a", started)).await.unwrap()
}

async fn entries(cluster: &Folder) -> Vec<Entry> {
    inventory::take(cluster, &catalog::names(cluster).await.unwrap()).await.unwrap()
}

/// Backups come in bursts and after long pauses. Some take long, are abandoned or damaged, or wait for their verification.
#[tokio::test]
async fn every_time_within_the_period_stays_restorable_and_older_backups_go() {
    for seed in 0..60 {
        let (mut random, prefix) = (fastrand::Rng::with_seed(seed), Folder::in_memory());
        let (cluster, keep, period) = (prefix.child("a"), random.u16(1..4), random.i64(1..40) * HOUR);
        // When each verified backup was complete.
        let (mut now, mut verified) = (100 * HOUR, BTreeMap::new());
        for _ in 0..25 {
            let started = now + random.choice([1, 1, HOUR, 9 * HOUR, period]).unwrap();
            now = started + random.choice([0, 60, 3 * HOUR]).unwrap();
            match random.u8(..8) {
                0 => drop(begin(&prefix, "a", started, b"data").await),
                1 => take(&prefix, started, now).await.mark_damaged("a page").await.unwrap(),
                _ => drop(take(&prefix, started, now).await),
            }

            let retention = Retention::new(keep, Some(Duration::from_secs(period.unsigned_abs())), time(now));
            let listed = entries(&cluster).await;
            for backup in retention.unverified(&listed).into_iter().filter(|_| random.bool()) {
                backup.mark_verified().await.unwrap();
                let summary = &backup.manifest().summary;
                verified.insert(summary.name.clone(), summary.completed_at.as_second());
            }

            let mut listed = entries(&cluster).await;
            let by_count = Retention::new(keep, None, time(now)).expired(&listed);
            assert!(retention.expired(&listed).iter().all(|name| by_count.contains(name)), "seed {seed}");
            retention.prune(&cluster, &mut listed).await.unwrap();

            let names = catalog::names(&cluster).await.unwrap();
            let base_of =
                |at: i64| verified.iter().rfind(|(_, completed)| **completed <= at).map(|(name, _)| name);
            for at in [now - period, now - random.i64(0..period), now] {
                assert!(base_of(at).is_none_or(|base| names.contains(base)), "seed {seed}: {at}");
            }
            let last_by_count = verified.keys().rev().nth(usize::from(keep) - 1);
            if let Some((by_time, by_count)) = base_of(now - period).zip(last_by_count) {
                assert_eq!(names.last(), Some(by_time.min(by_count)), "seed {seed}");
            }
        }
    }
}

#[tokio::test]
async fn all_backups_of_the_period_are_verified_and_found_also_if_they_are_many() {
    let prefix = Folder::in_memory();
    let cluster = prefix.child("a");
    for hour in 0..320 {
        take(&prefix, hour * HOUR, hour * HOUR + 60).await;
    }
    catalog::open(&prefix, &name("a", 19 * HOUR)).await.unwrap().mark_verified().await.unwrap();

    let retention = Retention::new(100, Some(Duration::from_hours(300)), time(320 * HOUR));
    let mut batches = Vec::new();
    for _ in 0..4 {
        let listed = entries(&cluster).await;
        let batch = retention.unverified(&listed);
        batches.push(batch.len());
        for backup in batch {
            backup.mark_verified().await.unwrap();
        }
    }
    assert_eq!(batches, [100, 100, 100, 0]);

    retention.prune(&cluster, &mut entries(&cluster).await).await.unwrap();
    assert_eq!(catalog::list(&cluster).await.unwrap().len(), 301);
    assert_eq!(found(&prefix, LATEST, Some(time(20 * HOUR))).await, name("a", 19 * HOUR));
}
