//! Delays the new transactions of a database for a moment, so that DDL can lock its tables on all shards.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// It replaces the session's earlier hold, so one without a duration ends that.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Hold {
    pub(crate) database: String,
    /// The process ID of the session with the DDL.
    pub(crate) session: u32,
    pub(crate) duration: Duration,
}

/// Each hold with its end. It ends by itself, because its router may fail.
#[derive(Default)]
pub(crate) struct Holds(watch::Sender<Vec<(Hold, Instant)>>);

impl Holds {
    pub(crate) fn record(&self, hold: Hold) {
        let now = Instant::now();
        let end = now + hold.duration;
        self.0.send_modify(|all| {
            all.retain(|(other, _)| other.session != hold.session);
            all.push((hold, end));
            all.retain(|(_, end)| *end > now);
        });
    }

    /// `None` if the database is not held.
    pub(crate) fn end(&self, database: &str) -> Option<Instant> {
        let all = self.0.borrow();
        let ends = all.iter().filter(|(hold, _)| hold.database == database).map(|(_, end)| *end);
        ends.max().filter(|end| *end > Instant::now())
    }

    pub(crate) async fn until_ended(&self, database: &str) {
        let mut changes = self.0.subscribe();
        while let Some(end) = self.end(database) {
            timeout_at(end, changes.changed()).await.ok();
        }
    }
}
