//! Raises the level of each partition, and keeps a new cluster from being ready before that.

use std::sync::atomic::Ordering;
use std::time::Duration;

use prost::Message as _;
use quartet_member::Levels;
use quartet_replica::wire::VERSION;

use super::Service;
use crate::partition::{Command, LEVEL, RELEASED_LEVEL, command};

const LEVELS: Levels = Levels {
    released: RELEASED_LEVEL,
    current: LEVEL,
    command: |level| Command { kind: Some(command::Kind::Level(level)) }.encode_to_vec().into(),
};
const POLL: Duration = Duration::from_millis(200);
/// How long a member that has joined a cluster without its level delays its readiness.
const LEVEL_WAIT: Duration = Duration::from_secs(10);

impl Service {
    pub(super) async fn raise_levels(&self) {
        LEVELS.raise(&self.replicated.shell, |partition| self.level(partition.0)).await;
    }

    /// A new cluster gets its queues and lists a moment after its first election. The wait has a limit, because the level of
    /// this version needs all members, and one of them may be down.
    pub(super) async fn await_level(&self) {
        self.awaits_level.store(true, Ordering::Relaxed);
        while self.replicated.shell.groups().is_none() {
            tokio::time::sleep(POLL).await;
        }

        tokio::time::sleep(LEVEL_WAIT).await;
        self.awaits_level.store(false, Ordering::Relaxed);
    }

    pub(super) fn is_awaiting_level(&self) -> bool {
        let shell = &self.replicated.shell;
        // During an upgrade, the next member restarts only after this one is ready.
        let has_older_member = shell.versions().values().any(|version| *version < VERSION);
        let awaited = if has_older_member { RELEASED_LEVEL } else { LEVEL };

        let partitions = shell.groups().unwrap_or_default();
        self.awaits_level.load(Ordering::Relaxed) && (0..partitions).any(|id| self.level(id) < awaited)
    }

    fn level(&self, partition: u16) -> u32 {
        self.gauges.get(usize::from(partition)).map_or(0, |gauges| gauges.level())
    }
}
