//! Raises `ReplicaStalled`. A follower learns nothing of the entries that do not reach it, so it asks the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quartet_findings::{Finding, FindingKind, Findings};
use quartet_raft::{Index, Role};
use quartet_replica::GroupId;
use quartet_replica::engine::Vitals;
use quartet_replica::runtime::Handle;
use tokio::time::Instant;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const STALLED_AFTER: Duration = Duration::from_mins(2);

pub(super) async fn watch(findings: &Findings, replica: &Handle, word: &str) {
    let mut stalls = Stalls::default();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let report = replica.report().await;
        let vitals = replica.vitals().await;

        let followed = report.groups.iter().filter(|group| group.role != Role::Leader);
        let resting = stalls.update(followed.map(|group| (group.group, group.applied)).collect(), &vitals);
        let leaders = join_all(resting.iter().map(|group| replica.leaders_position(*group))).await;
        for (group, leader) in resting.into_iter().zip(leaders) {
            stalls.compare(group, leader, Instant::now());
        }

        let finding = stalls.first(Instant::now()).map(|group| {
            let part =
                if report.groups.len() > 1 { format!(" in {word} {}", group.0) } else { String::new() };
            let cause = format!("it has applied nothing{part} for two minutes, although the leader is ahead");
            Finding::new(FindingKind::ReplicaStalled, cause)
        });
        findings.set("replica", finding);
    }
}

#[derive(Default)]
struct Stalls {
    /// The groups that this member does not lead, at the last check.
    applied: BTreeMap<GroupId, Index>,
    received_bytes: u64,
    /// Since when a leader is known to be ahead of `applied`.
    behind_since: BTreeMap<GroupId, Instant>,
}

impl Stalls {
    /// Returns the groups that have not moved since the last check, and are not yet known to be behind.
    fn update(&mut self, applied: BTreeMap<GroupId, Index>, vitals: &Vitals) -> Vec<GroupId> {
        // The snapshots of all groups share one connection, so each of them makes the others wait.
        let is_copying = vitals.is_installing || vitals.received_bytes > self.received_bytes;
        let rests = |group: &GroupId| !is_copying && applied.get(group) == self.applied.get(group);
        self.behind_since.retain(|group, _| rests(group));

        let is_open = |group: &GroupId| rests(group) && !self.behind_since.contains_key(group);
        let resting = applied.keys().copied().filter(is_open).collect();

        self.applied = applied;
        self.received_bytes = vitals.received_bytes;
        resting
    }

    /// `leader`: the position of the group's leader, if it has answered.
    fn compare(&mut self, group: GroupId, leader: Option<Index>, now: Instant) {
        if leader > self.applied.get(&group).copied() {
            self.behind_since.insert(group, now);
        }
    }

    fn first(&self, now: Instant) -> Option<GroupId> {
        let mut behind = self.behind_since.iter();
        behind
            .find(|(_, since)| now.saturating_duration_since(**since) >= STALLED_AFTER)
            .map(|(group, _)| *group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(3);

    /// The checks of five minutes that find a stall. `state` gives, for each check, this member's position, that of the
    /// leader, and the received bytes of snapshots.
    fn stalled(state: impl Fn(u64) -> (u64, Option<u64>, u64)) -> Vec<u64> {
        let mut stalls = Stalls::default();
        let mut now = Instant::now();
        let mut found = Vec::new();
        for check in 0..30 {
            let (applied, leader, received_bytes) = state(check);
            let vitals = Vitals { received_bytes, ..Vitals::default() };
            for group in stalls.update([(GROUP, Index(applied))].into(), &vitals) {
                stalls.compare(group, leader.map(Index), now);
            }

            found.extend(stalls.first(now).map(|_| check));
            now += CHECK_INTERVAL;
        }
        found
    }

    #[test]
    fn a_member_has_stalled_from_two_minutes_behind_its_leader_until_it_moves() {
        assert_eq!(stalled(|check| (5 + check / 20, Some(9), 0)), (13..20).collect::<Vec<_>>());
        assert_eq!(stalled(|_| (5, Some(9), 1000)), (13..30).collect::<Vec<_>>(), "a transfer has stopped");
    }

    #[test]
    fn a_member_that_is_idle_or_slow_or_receives_a_snapshot_has_not_stalled() {
        assert_eq!(stalled(|_| (5, Some(5), 0)), [0; 0], "idle");
        assert_eq!(stalled(|check| (5, Some(5 + check / 20), 0)), [0; 0], "idle until lately");
        assert_eq!(stalled(|_| (5, None, 0)), [0; 0], "no leader");
        assert_eq!(stalled(|check| (check / 10, Some(1000), 0)), [0; 0], "slow");
        assert_eq!(stalled(|check| (5, Some(1000), check / 10)), [0; 0], "a slow transfer");
    }
}
