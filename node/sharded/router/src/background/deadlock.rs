//! Finds deadlocks across shards. Each shard sees only its own part of such a cycle.
//!
//! Every router tells the others which server processes belong to its waiting sessions, and joins the waits of all
//! primaries. It ends only a statement of its own: that of the youngest transaction in a cycle that it has seen twice.
//! A statement that can begin again counts as the youngest, so that no client fails.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::control::interrupts::{Interrupt, ServerProcess, Sessions};
use crate::shards::Shards;
use crate::shards::router_messages::{Message, Waiter};

/// PostgreSQL's default `deadlock_timeout`. By then it has ended a deadlock on one shard.
const SUSPECT_AFTER: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_millis(250);
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long another router's message counts.
const KNOWN_FOR: Duration = Duration::from_secs(3);

const WAITS: &str = "SELECT DISTINCT pid, unnest(pg_blocking_pids(pid)) FROM pg_locks WHERE NOT granted";

#[derive(Default)]
pub(crate) struct Waiters(Mutex<HashMap<u32, (Instant, Waiter)>>);

impl Waiters {
    pub(crate) fn record(&self, waiter: Waiter) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, (heard, _)| heard.elapsed() < KNOWN_FOR);
        all.insert(waiter.id, (Instant::now(), waiter));
    }

    fn all(&self) -> Vec<Waiter> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.values().map(|(_, waiter)| waiter.clone()).collect()
    }
}

/// Runs as long as the router.
pub(crate) async fn watch(shards: &Shards, sessions: &Sessions, known: &Waiters) {
    let mut suspects = BTreeSet::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let (mut busy, earlier) = (sessions.busy_for(SUSPECT_AFTER), std::mem::take(&mut suspects));
        if busy.is_empty() {
            continue;
        }
        let waits = waits(shards).await;
        busy.retain(|(_, activity)| waits.iter().any(|(waiting, _)| activity.backends.contains(waiting)));
        let mut own = Vec::new();
        for (handle, activity) in &busy {
            let began_us = if activity.can_retry { i64::MAX } else { activity.began_us };
            let waiter = Waiter { id: handle.key.0, began_us, backends: activity.backends.clone() };
            known.record(waiter.clone());
            shards.broadcast(&Message::Waiting(waiter.clone())).await;
            own.push(waiter);
        }
        let waiters = known.all();
        for ((handle, activity), waiter) in busy.iter().zip(&own) {
            let suspect = (waiter.id, activity.busy_since);
            if !is_youngest_of_cycle(waiter, &waiters, &waits) {
                continue;
            }
            if earlier.contains(&suspect) && handle.activity().busy_since == activity.busy_since {
                handle.interrupts.raise(Interrupt::Deadlock);
            }
            suspects.insert(suspect);
        }
    }
}

/// Who waits for whom, on the shards that respond.
async fn waits(shards: &Shards) -> Vec<(ServerProcess, ServerProcess)> {
    let of_shard = async |shard: u16| {
        let target = shards.topology.primary(shard)?;
        let rows = async { shards.at("postgres", &target).await?.query(WAITS).await };
        let rows = tokio::time::timeout(QUERY_TIMEOUT, rows).await.ok()?.ok()?;
        let wait = |row: &Vec<String>| {
            Some(((shard, row.first()?.parse().ok()?), (shard, row.get(1)?.parse().ok()?)))
        };
        Some(rows.iter().filter_map(wait).collect::<Vec<_>>())
    };
    futures::future::join_all((0..shards.count()).map(of_shard))
        .await
        .into_iter()
        .flatten()
        .flatten()
        .collect()
}

/// Whether the session waits for itself, through older sessions and processes that belong to no known one.
fn is_youngest_of_cycle(
    session: &Waiter,
    waiters: &[Waiter],
    waits: &[(ServerProcess, ServerProcess)],
) -> bool {
    let (mut open, mut seen) = (session.backends.clone(), BTreeSet::new());
    while let Some(backend) = open.pop() {
        for (_, holder) in waits.iter().filter(|(waiting, _)| *waiting == backend) {
            if session.backends.contains(holder) {
                return true;
            }
            if !seen.insert(*holder) {
                continue;
            }
            match waiters.iter().find(|waiter| waiter.backends.contains(holder)) {
                Some(other) if (other.began_us, other.id) > (session.began_us, session.id) => {}
                Some(other) => open.extend(&other.backends),
                None => open.push(*holder),
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    proptest! {
        #![proptest_config(Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

        /// Session `n` has the process `n` on each of three shards, and waits on one shard for one other session.
        #[test]
        fn each_cycle_loses_exactly_its_youngest(waits in prop::collection::vec(prop::option::of((0..3_u16, 0..8_u32)), 8)) {
            let next = |id: u32| waits[id as usize].filter(|(_, holder)| *holder != id);
            let waiters: Vec<Waiter> = (0..8)
                .map(|id| Waiter { id, began_us: id.into(), backends: (0..3).map(|shard| (shard, id)).collect() })
                .collect();
            let edges: Vec<_> = (0..8).filter_map(|id| next(id).map(|(shard, holder)| ((shard, id), (shard, holder)))).collect();
            for waiter in &waiters {
                let path: Vec<u32> = std::iter::successors(Some(waiter.id), |id| Some(next(*id)?.1)).skip(1).take(8).collect();
                let expected = path.iter().max() == Some(&waiter.id);
                prop_assert_eq!(is_youngest_of_cycle(waiter, &waiters, &edges), expected);
            }
        }
    }
}
