//! Detects deadlocks of locks and cancels one wait of each: see [`crate::lock::deadlock`].
//!
//! Only the leader of the first partition does this, and only while requests wait, so that no two members cancel two
//! waits of the same cycle. A partition is skipped if its leader's version does not support the query. Its waits end by
//! their timeouts.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use quartet_replica::GroupId;
use tokio::time::Instant;

use super::Service;
use super::locks::lock_answer;
use super::replicated::TIMEOUT;
use crate::lock::deadlock::{Cycle, WaitGraph};
use crate::lock::{self, Contended, Contention, answer, command};
use crate::partition::query;

/// Pause between two checks. A slow check is followed by a longer pause.
const PAUSE: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(1);
const PAUSE_PER_CHECK: u32 = 4;
const DETECTOR: GroupId = GroupId(0);

impl Service {
    pub(super) async fn end_deadlocks(&self) {
        let mut pause = PAUSE;
        loop {
            tokio::time::sleep(pause).await;
            let began = Instant::now();
            if self.replicated.shell.leads(DETECTOR) {
                self.end_deadlocks_once().await;
            }
            pause = (PAUSE_PER_CHECK * began.elapsed()).clamp(PAUSE, PAUSE_MAX);
        }
    }

    async fn end_deadlocks_once(&self) {
        // This member's own copies show this without network traffic.
        let has_waiters = |group: &usize| self.gauges[*group].locks_waiting.load(Ordering::Relaxed) > 0;
        let groups = (0..self.gauges.len()).filter(has_waiters).filter_map(|group| u16::try_from(group).ok());
        let groups: Vec<u16> = groups.collect();
        if groups.is_empty() {
            return;
        }
        // Only waiters that also hold a lock can be part of a cycle.
        let held = self.contended(&groups, Vec::new()).await.into_iter().flat_map(|(_, held)| held.resources);
        let holders: BTreeSet<_> = held.flat_map(|held| held.holders).map(|held| held.owner).collect();
        if holders.is_empty() {
            return;
        }
        let cycles = WaitGraph::new(self.contended(&groups, holders.into_iter().collect()).await).cycles();
        if cycles.is_empty() {
            return;
        }
        let owners: BTreeSet<_> = cycles.iter().flat_map(|cycle| cycle.owners.iter().cloned()).collect();
        let later = WaitGraph::new(self.contended(&groups, owners.into_iter().collect()).await);
        let real = cycles.into_iter().filter(|cycle| cycle.is_in(&later));
        join_all(real.map(|cycle| self.end(cycle))).await;
    }

    async fn contended(&self, groups: &[u16], owners: Vec<String>) -> Vec<(u16, Contended)> {
        let query = lock::Query { contention: Some(Contention { owners }), ..lock::Query::default() };
        let answers = join_all(groups.iter().map(|group| {
            let query = query::Kind::Lock(query.clone());
            async move { (*group, self.replicated.query(GroupId(*group), query).await) }
        }));
        let contended =
            answers.await.into_iter().filter_map(|(group, answer)| match lock_answer(answer.ok()?).ok()? {
                answer::Kind::Contended(contended) => Some((group, contended)),
                _ => None,
            });
        contended.collect()
    }

    /// Errors are ignored: the next check finds the cycle again.
    async fn end(&self, Cycle { owners, group, resource, requests, .. }: Cycle) {
        tracing::info!(?owners, resource, "deadlock detected: cancelling the wait of the first owner");
        for request in requests.into_iter().filter(|request| !request.is_empty()) {
            let cancel = lock::CancelWait { resource: resource.clone(), request, cycle: owners.clone() };
            let cancel = command::Kind::CancelWait(cancel);
            let _ = self.replicated.lock(GroupId(group), cancel, None, TIMEOUT).await;
        }
    }
}
