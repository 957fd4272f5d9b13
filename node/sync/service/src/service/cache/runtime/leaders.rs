//! Tells the cache who leads its partitions, and confirms this member's leaderships.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quartet_cache::Cache;
use quartet_raft::{Index, MemberId, Role, Standing};
use quartet_replica::GroupId;

use super::{CONFIRM_AGAIN, Runtime, clock, new_cache};

/// A later confirmation would be of no use.
const CONFIRM_TIMEOUT: Duration = quartet_cache::LEASE_MAX;

impl Runtime {
    /// Whether a stop would lose values, or end a transaction halfway.
    pub(in crate::service) fn is_handing_over(&self) -> bool {
        self.update_leaders();
        let is_handing_over = self.0.state().cache.is_handing_over(clock::now());
        is_handing_over || (self.0.shell.is_draining() && self.has_locked_recently())
    }

    /// Confirms the leadership with a linearizable read, which needs a quorum. It counts only if this member is still
    /// the leader in the same term afterwards, since then it answered the read itself.
    pub(super) fn confirm(&self, partition: u32, term: u64) {
        let this = self.clone();
        tokio::spawn(async move {
            let since = clock::now();
            let Ok(group) = u16::try_from(partition).map(GroupId) else { return };
            let answer = this.0.shell.query(group, Bytes::new(), CONFIRM_TIMEOUT).await;
            let standings = this.0.shell.standings();
            let leads = standings
                .borrow()
                .get(&group)
                .is_some_and(|standing| standing.role == Role::Leader && standing.term.0 == term);
            let confirmed = answer.is_ok() && leads && this.0.log.open(partition, term).await;
            if !confirmed {
                tokio::time::sleep(CONFIRM_AGAIN).await;
            }
            this.step(|cache, now| cache.confirmed(now, partition, term, confirmed.then_some(since)));
        });
    }

    /// Reports changes of leadership to the cache, and wakes it at its deadlines.
    pub(in crate::service) async fn work(self) {
        let mut standings = self.0.shell.standings();
        standings.mark_changed();
        let mut follows = true;
        loop {
            let wakes_at = {
                let mut state = self.0.state();
                state.wakes_at = state.cache.deadline();
                state.wakes_at
            };
            // Without a deadline it sleeps until it is notified.
            let left = wakes_at.map_or(Duration::MAX, |at| at.saturating_sub(clock::now()));
            tokio::select! {
                changed = standings.changed(), if follows => match changed {
                    Ok(()) => self.update_leaders(),
                    // The member has stopped.
                    Err(_) => follows = false,
                },
                () = self.0.rescheduled.notified() => {}
                () = tokio::time::sleep(left) => self.step(Cache::tick),
            }
        }
    }

    fn update_leaders(&self) {
        let mut state = self.0.state();
        let own = self.0.shell.id();
        if state.cache.own() != own {
            // The member's data was reset, and it is a new member now.
            state.cache = new_cache(own, self.0.limits, &self.0.log, &self.0.declared);
            self.0.log.forget();
            state.waiting.clear();
            state.standings.clear();
        }
        let standings = self.0.shell.standings().borrow().clone();
        let now = clock::now();
        let before = std::mem::replace(&mut state.standings, standings.clone());
        for group in before.keys().filter(|group| !standings.contains_key(group)) {
            state.cache.update_leader(now, u32::from(group.0), None);
        }
        let mut leads_new_term = false;
        for (group, standing) in
            standings.iter().filter(|(group, standing)| before.get(group) != Some(standing))
        {
            leads_new_term |= standing.role == Role::Leader;
            state.cache.update_leader(now, u32::from(group.0), leader(standing));
        }
        self.run_effects(state);
        if before != standings {
            self.remind_all_lists();
        }
        if leads_new_term {
            tokio::spawn(self.clone().take_over());
        }
    }

    /// Starts the new homes of this member.
    async fn take_over(self) {
        let report = self.0.shell.report().await;
        // A member that has crashed is not connected, so no home waits for its values.
        let connected: BTreeSet<_> = self.0.shell.versions().into_keys().collect();
        self.step(|cache, now| {
            for group in report.groups.iter().filter(|group| group.role == Role::Leader) {
                let (partition, term) = (u32::from(group.group.0), group.term.0);
                cache.set_cluster_size(report.groups.len(), group.configuration.voters.len());
                cache.inherit(now, partition, term, group.previous_term.0, connected.clone());
                // If the members have never changed, all members that may hold lines of earlier homes are known. When all
                // of them respond, the new home does not have to wait for old leases to expire.
                if group.configuration_index == FIRST_CONFIGURATION {
                    cache.clear(now, partition, term, group.configuration.members());
                }
            }
        });
    }
}

/// Log index of the first configuration.
const FIRST_CONFIGURATION: Index = Index(1);

/// A learner must not hold lines, because later leaders may not know it.
fn leader(standing: &Standing) -> Option<(u64, MemberId)> {
    standing.leader.filter(|_| standing.role != Role::Learner).map(|leader| (standing.term.0, leader))
}
