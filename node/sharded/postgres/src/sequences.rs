//! Measures how near the sequences are to their ends. That needs a session in each database, so a request for metrics
//! only starts it, and gets the last result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use prometheus_client::registry::Registry;
use tokio::sync::{Semaphore, watch};

use crate::sql::{Local, SqlError};
use crate::statistics;

/// A measurement is followed by a pause of this many times its duration.
const PAUSE: u32 = 100;
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_mins(10);

const DATABASES: &str = "SELECT datname::text FROM pg_database WHERE datallowconn AND NOT datistemplate";
/// Reading a sequence locks it. Giving up before PostgreSQL looks for deadlocks keeps that from failing a user's DDL.
const SETTINGS: &str = "SET lock_timeout = '50ms'; SET statement_timeout = '30s'; SET jit = off";

/// The used fraction of the fullest sequence, by database.
type Used = BTreeMap<String, f64>;

#[derive(Clone)]
pub(crate) struct Sequences {
    local: Local,
    used: watch::Sender<Used>,
    /// Held during a measurement and its pause.
    turn: Arc<Semaphore>,
}

impl Sequences {
    pub(crate) fn new(local: Local) -> Self {
        Self { local, used: watch::Sender::default(), turn: Arc::new(Semaphore::new(1)) }
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        if let Ok(turn) = Arc::clone(&self.turn).try_acquire_owned() {
            let sequences = self.clone();
            tokio::spawn(async move {
                let began = Instant::now();
                if let Err(error) = sequences.measure().await {
                    tracing::debug!(error = error.text(), "cannot list the databases");
                }
                tokio::time::sleep((PAUSE * began.elapsed()).clamp(PAUSE_MIN, PAUSE_MAX)).await;
                drop(turn);
            });
        }

        let labels = |database: &str| vec![("database".to_owned(), statistics::escaped(database))];
        let samples: Vec<_> =
            self.used.borrow().iter().map(|(database, used)| (labels(database), *used)).collect();
        let help = "Used fraction of the fullest sequence";
        statistics::register(registry, "postgres_sequence_used_ratio", help, &samples);
    }

    /// A database that cannot be read keeps its last value.
    async fn measure(&self) -> Result<(), SqlError> {
        let databases = self.local.connect("postgres").await?.query(DATABASES, &[]).await?;
        let mut all = Used::new();
        for row in databases {
            let database: String = row.try_get(0)?;
            let used = self.fullest(&database).await;
            let used = used.inspect_err(|error| {
                tracing::debug!(database, error = error.text(), "cannot read sequences");
            });
            if let Some(used) = used.ok().or_else(|| self.used.borrow().get(&database).copied()) {
                all.insert(database, used);
            }
        }

        self.used.send_replace(all);
        Ok(())
    }

    /// Reads in batches, because the locks of all sequences could fill the server's table of locks.
    async fn fullest(&self, database: &str) -> Result<f64, SqlError> {
        let session = self.local.connect(database).await?;
        session.batch_execute(SETTINGS).await?;
        let batch = session.prepare(include_str!("sequences.sql")).await?;

        let mut fullest = 0.0_f64;
        let mut after = Some(0_u32);
        while let Some(oid) = after {
            let row = session.query_one(&batch, &[&oid]).await?;
            after = row.try_get(0)?;
            fullest = fullest.max(row.try_get::<_, Option<f64>>(1)?.unwrap_or_default());
        }
        Ok(fullest)
    }
}
