//! Clients of the cache at each member. They write, delete and read the same few keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use quartet_client::cache::{Cached, Put};
use quartet_client::{ClientError, SyncClient};
use quartet_history::cache::{CacheAnswer, CacheRequest, check};

use super::record::Record;
use super::{Clients, Stop};
use crate::endpoint::Endpoint;
use crate::wait::until;
use crate::witness::Application;

const KEYS: u64 = 6;
const CLIENTS_PER_MEMBER: u64 = 3;
const PAUSE: Duration = Duration::from_millis(10);
/// Longer than the first write after an election (some seconds), but short for clients of a paused member.
const ATTEMPT_DEADLINE: Duration = Duration::from_secs(10);
const STOP_DEADLINE: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct CacheLoad {
    record: Arc<Record<CacheRequest, CacheAnswer>>,
    clients: Clients,
}

impl CacheLoad {
    pub fn start(application: Application, members: &[Endpoint]) -> Result<Self> {
        let record = Record::new(application);
        let mut clients = Clients::default();
        for (number, endpoint) in (0..).zip(members) {
            for place in 0..CLIENTS_PER_MEMBER {
                let member = endpoint.sync_client()?.timeout(ATTEMPT_DEADLINE);
                let client = Client { number, place, member, record: Arc::clone(&record) };
                clients.add(|stop| client.work(stop));
            }
        }
        Ok(Self { record, clients })
    }

    /// Waits until values written after this call have been read through this number of members.
    pub async fn wait_served(&self, members: usize, deadline: Duration) -> Result<()> {
        let since = self.record.now_us();
        until("values written and read through members", deadline, async || {
            let report = self.record.lock();
            let written = report.answered_since(since).filter_map(|(_, answer)| written(answer));
            let written: BTreeSet<u64> = written.collect();
            let read = report.answered_since(since).filter(|(_, answer)| {
                matches!(answer, CacheAnswer::Found { version, .. } if written.contains(version))
            });
            let through: BTreeSet<u32> = read.map(|(operation, _)| operation.client).collect();
            ensure!(through.len() >= members, "read through members {through:?}");
            Ok(())
        })
        .await
    }

    /// The number of reads that found a value, and of acknowledged writes.
    pub fn counts(&self) -> (usize, usize) {
        let report = self.record.lock();
        let answers = || report.answered_since(0).map(|(_, answer)| answer);
        let found = answers().filter(|answer| matches!(answer, CacheAnswer::Found { .. })).count();
        (found, answers().filter_map(written).count())
    }

    /// Stops all clients after their current request and checks the responses.
    pub async fn stop(mut self) -> Result<()> {
        self.clients.stop(STOP_DEADLINE).await?;
        check(&self.record.lock().history)?;
        Ok(())
    }
}

fn written(answer: &CacheAnswer) -> Option<u64> {
    if let CacheAnswer::Written { version } = answer { Some(*version) } else { None }
}

struct Client {
    /// The number of the client's member.
    number: u32,
    /// The client's number among those of its member.
    place: u64,
    member: SyncClient,
    record: Arc<Record<CacheRequest, CacheAnswer>>,
}

impl Client {
    async fn work(self, stop: Stop) -> Result<()> {
        let mut round = self.place;
        while !stop.is_requested() {
            round += 1;
            let key = format!("cached-{}", round % KEYS);
            // Every value is written only once.
            let value = (round << 32) + u64::from(self.number) * CLIENTS_PER_MEMBER + self.place;
            let request = match round % 20 {
                0 => CacheRequest::Delete { key },
                1 | 8 | 15 => CacheRequest::Put { key, value },
                _ => CacheRequest::Get { key },
            };
            // No retries.
            let (record, retry_deadline) = (&self.record, Duration::ZERO);
            record
                .perform(self.number, retry_deadline, request, |request| ask(self.member.clone(), request))
                .await?;
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }
}

async fn ask(member: SyncClient, request: CacheRequest) -> Result<CacheAnswer, ClientError> {
    Ok(match request {
        CacheRequest::Put { key, value } => {
            let written = member.cache_put(&Put::text(key, value.to_string())).await?;
            CacheAnswer::Written { version: written.version }
        }
        CacheRequest::Delete { key } => {
            CacheAnswer::Written { version: member.cache_delete(&key).await?.version }
        }
        CacheRequest::Get { key } => match member.cache_get(&key).await? {
            Some(Cached { value, version, .. }) => {
                let value = value.and_then(|text| text.parse().ok()).unwrap_or(0);
                CacheAnswer::Found { value, version }
            }
            None => CacheAnswer::Missing,
        },
    })
}
