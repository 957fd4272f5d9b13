use std::sync::atomic::{AtomicUsize, Ordering};

use jiff::Timestamp;
use serde_json::{Value, json};

use super::*;
use crate::{Restore, Writer};

const HOURS_PER_DAY: i64 = 24;
const INTERVAL: Duration = Duration::from_mins(1);

/// An archive with one object for each hour, and a backup each midnight.
#[derive(Default)]
struct Hourly {
    steps: Arc<AtomicUsize>,
}

struct DayWalk {
    cluster: Folder,
    first: i64,
    hour: i64,
    steps: Arc<AtomicUsize>,
    /// Retention removes this backup during the step that finds a hole.
    expires: Option<String>,
}

#[async_trait]
impl Source for Hourly {
    async fn back_up(&self, _: &mut Writer) -> Result<Value, Error> {
        Ok(Value::Null)
    }

    async fn choose(&self, _: &Reader, _: &Restore) -> Result<Option<String>, Error> {
        Ok(None)
    }

    fn walk(&self, backup: &Reader) -> Result<Option<Box<dyn ArchiveWalk>>, Error> {
        let (first, expires) = backup.manifest().details()?;
        let steps = Arc::clone(&self.steps);
        Ok(Some(Box::new(DayWalk { cluster: backup.cluster().clone(), first, hour: first, steps, expires })))
    }
}

#[async_trait]
impl ArchiveWalk for DayWalk {
    async fn step(&mut self, _: Option<&Manifest>) -> Result<WalkStep, Error> {
        self.steps.fetch_add(1, Ordering::Relaxed);
        let hour = self.hour;
        let is_missing = self.cluster.get(&hour.to_string()).await.is_err();
        self.hour += 1;
        if !is_missing && self.hour < self.first + HOURS_PER_DAY {
            return Ok(WalkStep::Continues);
        }

        if is_missing && let Some(name) = &self.expires {
            self.cluster.child(name).clear().await?;
        }
        self.hour = self.first;
        Ok(WalkStep::Ended(is_missing.then(|| hole(hour))))
    }
}

fn hole(hour: i64) -> Hole {
    Hole { object: hour.to_string(), until: Timestamp::from_second(hour * 3600).unwrap() }
}

fn name(day: i64) -> String {
    quartet_client::backup::name("shop", hole(day * HOURS_PER_DAY).until)
}

async fn archive(days: i64, is_expiring: bool) -> Folder {
    let cluster = Folder::in_memory().child("shop");
    for day in 0..days {
        let backup = Writer::begin(cluster.clone(), "any", &name(day)).await.unwrap();
        backup.complete(json!([day * HOURS_PER_DAY, is_expiring.then(|| name(day))])).await.unwrap();
    }
    for hour in 0..days * HOURS_PER_DAY {
        cluster.put(&hour.to_string(), "").await.unwrap();
    }
    cluster
}

fn start(source: Hourly, cluster: &Folder) -> watch::Receiver<Holes> {
    let (sender, report) = watch::channel(Holes::default());
    tokio::spawn(HoleFinder::new(Arc::new(source), cluster.clone()).run(INTERVAL, sender));
    report
}

#[tokio::test(start_paused = true)]
async fn each_hole_is_found_and_forgotten_with_five_steps_a_round() {
    let mut random = fastrand::Rng::with_seed(1);
    let cluster = archive(7, false).await;
    let source = Hourly::default();
    let steps = Arc::clone(&source.steps);
    let mut report = start(source, &cluster);
    report.changed().await.unwrap();

    for _ in 0..30 {
        let day = if random.bool() { 6 } else { random.i64(0..6) };
        let hour = day * HOURS_PER_DAY + random.i64(0..HOURS_PER_DAY);
        let rounds_max = if day == 6 { 6 } else { 6 * HOURS_PER_DAY };

        cluster.delete(vec![hour.to_string()]).await.unwrap();
        for wanted in [BTreeMap::from([(name(day), hole(hour))]), BTreeMap::new()] {
            let mut rounds = 0;
            while report.borrow().after != wanted {
                steps.store(0, Ordering::Relaxed);
                report.changed().await.unwrap();
                rounds += 1;
                assert!(rounds <= rounds_max && steps.load(Ordering::Relaxed) <= 5, "hour {hour}");
            }
            cluster.put(&hour.to_string(), "").await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_report_has_the_newest_hole_unless_retention_has_made_it() {
    for is_expiring in [false, true] {
        let cluster = archive(2, is_expiring).await;
        cluster.delete(vec!["47".into()]).await.unwrap();

        let mut report = start(Hourly::default(), &cluster);
        report.changed().await.unwrap();
        assert_eq!(report.borrow().after.get(&name(1)), (!is_expiring).then_some(&hole(47)));
    }
}
