//! A client that updates random rows at a fixed rate, and remembers what was acknowledged.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use quartet_test_support::random;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use super::{Figure, data_bytes, finally};

/// The statements of both tests rely on it.
const ROW_BYTES: usize = 1000;
/// With [`INTERVAL`], about 5 MB/s of log: it also has the old rows, or their pages.
const UPDATED_ROWS: u16 = 100;
const INTERVAL: Duration = Duration::from_millis(40);
const INSERTED_ROWS: u16 = 4000;

/// New content for neighboring rows of the table `bulk`.
pub(crate) struct Rows {
    pub(crate) first: i32,
    pub(crate) last: i32,
    pub(crate) content: &'static [u8],
}

impl Rows {
    /// The whole table, in pieces.
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        let mut random = random();
        (0..row_count())
            .step_by(INSERTED_ROWS.into())
            .map(move |first| Self::new(first, INSERTED_ROWS, &mut random))
    }

    fn new(first: i32, count: u16, random: &mut fastrand::Rng) -> Self {
        /// Four letters, so it compresses to about a third.
        static TEXT: LazyLock<Vec<u8>> = LazyLock::new(|| {
            let mut bytes = vec![0; 32 << 20];
            fastrand::Rng::with_seed(1).fill(&mut bytes);
            bytes.iter().map(|byte| b'a' + byte % 4).collect()
        });
        let length = usize::from(count) * ROW_BYTES;
        let content = &TEXT[random.usize(..TEXT.len() - length)..][..length];
        Self { first, last: first + i32::from(count) - 1, content }
    }
}

fn row_count() -> i32 {
    (data_bytes() / ROW_BYTES as u64).try_into().unwrap()
}

pub(crate) trait Application: Send + 'static {
    /// In one transaction, updates the rows and inserts `id` into the table `data`. None unless that is acknowledged.
    fn write(&mut self, id: i64, rows: Rows) -> impl Future<Output = Option<()>> + Send;
}

struct Acknowledged {
    id: i64,
    sent: Timestamp,
    at: Instant,
}

pub(crate) struct Load {
    acknowledged: Arc<Mutex<Vec<Acknowledged>>>,
    task: JoinSet<()>,
}

impl Load {
    pub(crate) async fn start(application: impl Application) -> Self {
        Self::with_rows(application, UPDATED_ROWS).await
    }

    /// Each of 25 writes a second updates so many rows of 1 kB.
    pub(crate) async fn with_rows(mut application: impl Application, updated_rows: u16) -> Self {
        let mut load = Self { acknowledged: Arc::default(), task: JoinSet::new() };
        let acknowledged = Arc::clone(&load.acknowledged);
        load.task.spawn(async move {
            let mut random = random();
            let mut ticks = tokio::time::interval(INTERVAL);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            for id in 0..i64::MAX {
                ticks.tick().await;
                let rows = Rows::new(random.i32(0..row_count()), updated_rows, &mut random);
                let sent = Timestamp::now();
                if application.write(id, rows).await.is_some() {
                    acknowledged.lock().unwrap().push(Acknowledged { id, sent, at: Instant::now() });
                }
            }
        });
        load.goes_on().await;
        load
    }

    /// The number of acknowledged writes.
    pub(crate) fn count(&self) -> usize {
        self.acknowledged.lock().unwrap().len()
    }

    pub(crate) async fn goes_on(&self) {
        let wanted = self.count() + 25;
        finally("writes are acknowledged", async || (self.count() >= wanted).then_some(())).await;
    }

    /// `work` returns the bytes that it has copied.
    pub(crate) async fn measure(&self, work: impl Future<Output = u64>) -> Figure {
        let (first, began) = (self.count() - 1, Instant::now());
        let bytes = Box::pin(work).await;
        let time = began.elapsed();

        self.goes_on().await;
        let acknowledged = self.acknowledged.lock().unwrap();
        let pause = acknowledged[first..].windows(2).map(|pair| pair[1].at - pair[0].at).max();
        Figure { time, bytes, pause }
    }

    pub(crate) async fn stop(&mut self) {
        self.task.shutdown().await;
    }

    /// `ids` must have the first `count` acknowledged writes, and none that was sent after `time`.
    pub(crate) fn check(&self, ids: &BTreeSet<i64>, count: usize, time: Timestamp) {
        for (number, write) in self.acknowledged.lock().unwrap().iter().enumerate() {
            assert!(number >= count || ids.contains(&write.id), "write {} is lost", write.id);
            assert!(
                write.sent <= time || !ids.contains(&write.id),
                "write {} is later than {time}",
                write.id
            );
        }
    }
}
