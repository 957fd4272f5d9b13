//! `keepFor`, `fullEvery` and manual backups, with generated histories.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use quartet_client::backup::{LATEST, schedule};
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
    take_on(None, prefix, started, completed).await
}

async fn take_on(base: Option<&Reader>, prefix: &Folder, started: i64, completed: i64) -> Reader {
    let mut writer = begin(prefix, "a", started, b"data").await;
    if let Some(base) = base {
        writer.set_base(base);
    }
    writer.complete(json!({})).await.unwrap();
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

/// Manual backups come in bursts, also shortly before a scheduled one, and faster than they are verified.
#[tokio::test]
async fn manual_backups_never_remove_the_last_scheduled_ones() {
    for seed in 0..20 {
        let (mut random, prefix) = (fastrand::Rng::with_seed(seed), Folder::in_memory());
        let (cluster, keep) = (prefix.child("a"), random.u16(1..5));
        let times = random.choice(["0 3 * * *", "0 3,4 * * *", "30 22 * * 1-5", "@weekly"]).unwrap();
        let next_time = |second: i64| schedule::after(times, time(second)).unwrap().as_second();
        let retention = Retention::new(keep, None, time(0)).scheduled(Some(times));

        let (mut due, mut scheduled) = (next_time(0), Vec::new());
        for _ in 0..8 {
            let (first, end) = (due + random.i64(0..60), next_time(due));
            let mut starts = vec![first];
            starts.extend((0..random.usize(..9)).map(|_| random.i64(first + 1..end)));
            starts.sort_unstable();
            starts.dedup();
            scheduled.push(name("a", first));
            due = end;

            for started in starts {
                take(&prefix, started, started).await;
                let listed = entries(&cluster).await;
                for backup in retention.unverified(&listed).into_iter().filter(|_| random.bool()) {
                    backup.mark_verified().await.unwrap();
                }
                retention.prune(&cluster, &mut entries(&cluster).await).await.unwrap();

                let names = catalog::names(&cluster).await.unwrap();
                let mut wanted = scheduled.iter().rev().take(keep.into());
                assert!(wanted.all(|backup| names.contains(backup)), "seed {seed}: {names:?}");
            }
        }

        while let Some(backup) = retention.unverified(&entries(&cluster).await).first() {
            backup.mark_verified().await.unwrap();
        }
        retention.prune(&cluster, &mut entries(&cluster).await).await.unwrap();
        let left = entries(&cluster).await;
        let verified = left.iter().filter_map(|entry| entry.good()?.verified()).count();
        assert!(verified == left.len() && verified <= usize::from(2 * keep), "seed {seed}: {verified}");
    }
}

#[tokio::test]
async fn a_weekly_full_backup_keeps_its_day_and_only_two_stay() {
    let (mut random, prefix) = (fastrand::Rng::with_seed(0), Folder::in_memory());
    let cluster = prefix.child("a");
    for day in 0..60 {
        let now = day * 24 * HOUR + random.i64(0..120);
        let base = catalog::next_base(&cluster, Duration::from_hours(168), time(now)).await.unwrap();
        assert_eq!(base.is_none(), day % 7 == 0, "day {day}");

        take_on(base.as_ref(), &prefix, now, now).await.mark_verified().await.unwrap();
        let retention = Retention::new(2, None, time(now)).differential(true);
        retention.prune(&cluster, &mut entries(&cluster).await).await.unwrap();
    }

    let day = |backup: &Reader| backup.manifest().summary.started_at.as_second() / (24 * HOUR);
    assert_eq!(catalog::list(&cluster).await.unwrap().iter().map(day).collect::<Vec<_>>(), [59, 58, 56, 49]);
}

/// Any backup can be damaged, deleted or in doubt at any time, and `fullEvery` comes and goes.
#[tokio::test]
async fn a_listed_backup_has_its_base_and_two_verified_full_backups_stay() {
    let verified_full = |listed: &[Entry]| {
        let full = listed.iter().filter(|entry| entry.base().is_none());
        full.filter_map(|entry| entry.good()?.verified()).count()
    };
    for seed in 0..25 {
        let (mut random, prefix) = (fastrand::Rng::with_seed(seed), Folder::in_memory());
        let (cluster, keep) = (prefix.child("a"), random.u16(1..4));
        let keep_for = random.bool().then_some(Duration::from_hours(4));
        let full_every = Duration::from_hours(random.u64(2..7));
        for now in (0..25).map(|hour| hour * HOUR) {
            let is_on = random.u8(..6) > 0;
            let base = catalog::next_base(&cluster, full_every, time(now)).await.unwrap().filter(|_| is_on);
            take_on(base.as_ref(), &prefix, now, now).await;
            let good = catalog::list(&cluster).await.unwrap();
            assert_eq!(good[0].manifest().summary.name, name("a", now), "seed {seed}: its base is damaged");

            let victim = random.choice(good).unwrap();
            match random.u8(..16) {
                0 => victim.mark_damaged("a page").await.unwrap(),
                1 => cluster.child(&victim.manifest().summary.name).clear().await.unwrap(),
                2 => victim.verify_again().await.unwrap(),
                3 => drop(begin(&prefix, "a", now + 1, b"data").await),
                _ => {}
            }

            let retention = Retention::new(keep, keep_for, time(now)).differential(is_on);
            let mut listed = entries(&cluster).await;
            let (full_before, expired) = (verified_full(&listed), retention.expired(&listed));
            retention.prune(&cluster, &mut listed).await.unwrap();
            assert!(!is_on || verified_full(&listed) >= full_before.min(2), "seed {seed}");

            let good = |name: &str| listed.iter().find(|entry| entry.name == name).and_then(Entry::good);
            for entry in &listed {
                let Some(base) = entry.base() else { continue };
                assert!(expired.iter().all(|name| name != base), "seed {seed}");
                assert!(entry.good().is_none() || good(base).is_some(), "seed {seed}");
            }
            for backup in retention.unverified(&listed).into_iter().filter(|_| random.u8(..4) > 0) {
                let base = backup.manifest().base();
                assert!(base.is_none_or(|base| good(base).unwrap().verified().is_some()), "seed {seed}");
                backup.mark_verified().await.unwrap();
            }
        }
    }
}
