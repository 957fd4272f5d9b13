//! A client that inserts rows through the routers.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quartet_test_support::{pause, until};
use tokio::task::JoinHandle;

use super::cluster::connect;

#[derive(Clone)]
struct Acknowledged {
    id: i64,
    at: Instant,
    /// The primary that confirmed the row.
    instance: String,
}

pub(crate) struct Writer {
    acknowledged: Arc<Mutex<Vec<Acknowledged>>>,
    task: JoinHandle<()>,
}

impl Writer {
    pub(crate) fn start(routers: Vec<u16>) -> Self {
        let acknowledged = Arc::new(Mutex::new(Vec::new()));
        let task = tokio::spawn(write(routers, Arc::clone(&acknowledged)));
        Self { acknowledged, task }
    }

    async fn until(&self, seen: impl Fn(&[Acknowledged]) -> Option<Instant>) -> Instant {
        until("something is written", async || seen(&self.acknowledged.lock().unwrap())).await
    }

    /// Waits until more rows are acknowledged.
    pub(crate) async fn goes_on(&self) {
        let count = self.acknowledged.lock().unwrap().len();
        self.until(|all| all.get(count + 20).map(|write| write.at)).await;
    }

    /// Time from `since` to the first row that another primary confirmed.
    pub(crate) async fn next_from_another(&self, since: Instant) -> Duration {
        let first = self.until(|all| {
            let before = all.iter().rfind(|write| write.at <= since)?;
            let next = all.iter().find(|write| write.at > since && write.instance != before.instance)?;
            Some(next.at)
        });
        first.await - since
    }

    pub(crate) async fn next_after(&self, since: Instant) -> Duration {
        self.until(|all| all.iter().find(|write| write.at > since).map(|write| write.at)).await - since
    }

    pub(crate) fn longest_pause(&self) -> Duration {
        let all = self.acknowledged.lock().unwrap();
        all.windows(2).map(|pair| pair[1].at - pair[0].at).max().unwrap()
    }

    pub(crate) async fn stop(self) -> Vec<i64> {
        self.task.abort();
        let _ = self.task.await;
        self.acknowledged.lock().unwrap().iter().map(|write| write.id).collect()
    }
}

async fn write(routers: Vec<u16>, acknowledged: Arc<Mutex<Vec<Acknowledged>>>) {
    let mut session = None;
    for id in 0..i64::MAX {
        if session.is_none() {
            session = connect(&routers).await;
        }
        let Some(client) = &session else {
            pause().await;
            continue;
        };
        let insert = format!("INSERT INTO data VALUES ({id}) RETURNING current_setting('cluster_name')");
        match client.query_one(&insert, &[]).await {
            Ok(row) => {
                let write = Acknowledged { id, at: Instant::now(), instance: row.get(0) };
                acknowledged.lock().unwrap().push(write);
            }
            Err(_) => session = None,
        }
    }
}
