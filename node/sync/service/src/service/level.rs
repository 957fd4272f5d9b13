//! Raises the level of each partition, and keeps a new cluster from being ready before that.

use std::sync::atomic::Ordering;
use std::time::Duration;

use prost::Message as _;
use quartet_member::Levels;

use super::Service;
use crate::partition::{Command, LEVEL, RELEASED_LEVEL, command};

const LEVELS: Levels = Levels {
    released: RELEASED_LEVEL,
    current: LEVEL,
    command: |level| Command { kind: Some(command::Kind::Level(level)) }.encode_to_vec().into(),
};
const POLL: Duration = Duration::from_millis(200);
/// How long a member that has joined a cluster without queues delays its readiness.
const QUEUES_WAIT: Duration = Duration::from_secs(10);

impl Service {
    pub(super) async fn raise_levels(&self) {
        LEVELS.raise(&self.replicated.shell, |partition| self.level(partition.0)).await;
    }

    /// A new cluster gets its queues a moment after its first election. The wait has a limit, so that it never hides
    /// another reason why a member is not ready.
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

    fn level(&self, partition: u16) -> u32 {
        self.gauges.get(usize::from(partition)).map_or(0, |gauges| gauges.level())
    }
}
