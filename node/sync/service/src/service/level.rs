//! Allows new kinds of commands in the log of a partition once every member supports them.
//!
//! During a rolling upgrade, a member of an older version would skip a command that it does not support, and its state
//! would diverge.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quartet_member::CommonVersion;
use quartet_raft::Role;

use super::Service;
use super::replicated::TIMEOUT;
use crate::partition::{LATER_LEVEL_VERSIONS, LEVEL, LEVEL_VERSIONS, command};

/// Longest delay between the upgrade of the last member and the first use of new commands.
const POLL: Duration = Duration::from_millis(200);
/// How long a member that has joined a cluster without queues delays its readiness.
const QUEUES_WAIT: Duration = Duration::from_secs(10);
/// The first wire version that knows [`quartet_queue::Withheld`].
const WITHHELD_VERSION: u16 = 6;
/// The first wire version that hands over cached values, reads bundled messages of the cache, and has channels.
pub(super) const HANDOVER_VERSION: u16 = 7;

impl Service {
    /// This is no level, because it changes neither the log nor the state: members can return to an older version.
    pub(super) async fn allow_withholding(&self) {
        let (shell, mut last_seen) = (&self.replicated.shell, BTreeMap::<_, u16>::new());
        loop {
            let has_joined = shell.standings().borrow().values().any(|standing| standing.leader.is_some());
            last_seen.extend(shell.versions().into_iter().map(|(id, version)| (id.ordinal, version)));
            let is_known = has_joined && last_seen.values().all(|version| *version >= WITHHELD_VERSION);
            for gauges in &self.gauges {
                gauges.may_withhold.store(is_known, Ordering::Relaxed);
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns when all partitions have reached the level. Each leader raises its own partitions.
    pub(super) async fn raise_levels(&self) {
        let mut common = BTreeMap::<_, CommonVersion>::new();
        while !self.are_levels_raised() {
            tokio::time::sleep(POLL).await;
            let (report, versions) = (self.replicated.shell.report().await, self.replicated.shell.versions());
            for group in &report.groups {
                let common = common.entry(group.group).or_default();
                let oldest = common.observe(report.id, group.configuration.members(), &versions);
                let mut levels = LEVEL_VERSIONS.iter().chain(&LATER_LEVEL_VERSIONS);
                let level = levels.rfind(|(_, version)| *version <= oldest).map_or(0, |(level, _)| *level);

                if group.role == Role::Leader && self.level(group.group.0) < u64::from(level) {
                    // Retried in the next round if it fails.
                    let _ = self
                        .replicated
                        .execute(group.group, command::Kind::Level(level), None, TIMEOUT)
                        .await;
                }
            }
        }
    }

    /// A new cluster gets its queues a moment after its first election, and only while all members are connected. If it
    /// were ready before, the loss of a member could leave it ready, but without queues until that member returns.
    ///
    /// The wait has a limit, because a cluster with a member of the first version gets no queues before its upgrade ends.
    pub(super) async fn await_queues(&self) {
        self.awaits_queues.store(true, Ordering::Relaxed);
        while self.replicated.shell.groups().is_none() {
            tokio::time::sleep(POLL).await;
        }

        tokio::time::sleep(QUEUES_WAIT).await;
        self.awaits_queues.store(false, Ordering::Relaxed);
    }

    pub(super) fn is_awaiting_queues(&self) -> bool {
        let partitions = self.replicated.shell.groups().unwrap_or_default();
        self.awaits_queues.load(Ordering::Relaxed) && (0..partitions).any(|id| self.level(id) == 0)
    }

    fn are_levels_raised(&self) -> bool {
        let partitions = self.replicated.shell.groups();
        partitions.is_some_and(|partitions| (0..partitions).all(|id| self.level(id) >= u64::from(LEVEL)))
    }

    fn level(&self, partition: u16) -> u64 {
        self.gauges.get(usize::from(partition)).map_or(0, |gauges| gauges.level.load(Ordering::Relaxed))
    }
}
