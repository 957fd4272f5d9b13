//! Measures how long each partition is unavailable, with requests at a steady rate.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::endpoint::Endpoint;
use crate::sync_cluster::{exclusive, name_in};
use crate::wait::until;

/// Maximum number of waiting requests per partition.
const PENDING_MAX: usize = 512;
const ANSWERS_MAX: usize = 5_000_000;
const ATTEMPT_DEADLINE: Duration = Duration::from_secs(10);
const TTL: Duration = Duration::from_mins(10);

#[derive(Clone, Copy, Debug)]
struct Answer {
    partition: u16,
    sent: Instant,
    answered: Instant,
}

/// Stops when dropped.
#[derive(Debug)]
pub struct Prober {
    partitions: u16,
    answers: Arc<Mutex<Vec<Answer>>>,
    _tasks: JoinSet<()>,
}

impl Prober {
    /// Sends requests to these members in turn, one per `pace` for each partition. Each request acquires a lock again
    /// for its owner, which is replicated and written to disk like any other command.
    pub fn start(members: &[Endpoint], partitions: u16, pace: Duration) -> Result<Self> {
        ensure!(!members.is_empty(), "no members to probe");
        let clients = members.iter().map(|member| Ok(member.sync_client()?.timeout(ATTEMPT_DEADLINE)));
        let clients = clients.collect::<Result<Vec<_>>>()?;
        Ok(Self::with(partitions, pace, move |partition, turn| {
            let client = clients[turn % clients.len()].clone();
            async move {
                let acquire = exclusive(&name_in(partition, partitions, "probe"), "prober", TTL);
                client.acquire(&acquire).await.is_ok()
            }
        }))
    }

    /// Uses another request. `ask` gets the partition and the number of the request, and returns whether it succeeded.
    pub fn with<F: Future<Output = bool> + Send + 'static>(
        partitions: u16,
        pace: Duration,
        ask: impl Fn(u16, usize) -> F + Clone + Send + 'static,
    ) -> Self {
        let (answers, mut tasks) = (Arc::default(), JoinSet::new());
        for partition in 0..partitions {
            tasks.spawn(probe(partition, ask.clone(), pace, Arc::clone(&answers)));
        }
        Self { partitions, answers, _tasks: tasks }
    }

    /// Waits until every partition has responded to a request sent after this call.
    pub async fn wait_all_respond(&self, deadline: Duration) -> Result<()> {
        let since = Instant::now();
        until("a response of every partition", deadline, async || {
            let recent: BTreeSet<u16> =
                lock(&self.answers).iter().filter(|a| a.sent >= since).map(|a| a.partition).collect();
            ensure!(recent.len() == usize::from(self.partitions), "answered: {recent:?}");
            Ok(())
        })
        .await
    }

    /// The longest time without a response since then, by partition.
    pub fn outages(&self, since: Instant) -> BTreeMap<u16, Duration> {
        let mut answers = lock(&self.answers).clone();
        answers.sort_by_key(|answer| answer.answered);
        outages(&answers, self.partitions, since, Instant::now())
    }
}

fn outages(answers: &[Answer], partitions: u16, since: Instant, until: Instant) -> BTreeMap<u16, Duration> {
    let longest = |partition| {
        let times = answers.iter().filter(|a| a.partition == partition && a.answered >= since);
        let times = std::iter::once(since).chain(times.map(|a| a.answered)).chain([until]);
        let times: Vec<_> = times.collect();
        times.windows(2).map(|pair| pair[1].saturating_duration_since(pair[0])).max().unwrap_or_default()
    };
    (0..partitions).map(|partition| (partition, longest(partition))).collect()
}

async fn probe<F: Future<Output = bool> + Send>(
    partition: u16,
    ask: impl Fn(u16, usize) -> F + Send,
    pace: Duration,
    answers: Arc<Mutex<Vec<Answer>>>,
) {
    let mut ticks = tokio::time::interval(pace);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut pending = FuturesUnordered::new();
    let mut turn = 0;
    loop {
        tokio::select! {
            _ = ticks.tick(), if pending.len() < PENDING_MAX => {
                let (sent, asked) = (Instant::now(), ask(partition, turn));
                turn += 1;
                pending.push(async move { (sent, asked.await) });
            }
            Some((sent, done)) = pending.next() => {
                let mut recorded = lock(&answers);
                if done && recorded.len() < ANSWERS_MAX {
                    recorded.push(Answer { partition, sent, answered: Instant::now() });
                }
            }
        }
    }
}

fn lock(answers: &Mutex<Vec<Answer>>) -> MutexGuard<'_, Vec<Answer>> {
    answers.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_measured_between_responses_and_to_both_ends() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let answer = |ms| Answer { partition: 0, sent: at(ms), answered: at(ms) };
        let longest = |answers: &[Answer]| outages(answers, 1, at(100), at(1000))[&0].as_millis();
        assert_eq!(longest(&[]), 900);
        assert_eq!(longest(&[answer(50), answer(150), answer(500), answer(900)]), 400);
        assert_eq!(longest(&[answer(150), answer(300)]), 700);
    }
}
