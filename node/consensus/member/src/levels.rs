//! Raises the *level* of each log, which says what commands and rules it may use from that entry on.
//!
//! A member of the last release would skip a command that it does not know, and its state would diverge. So a level that is
//! new in this version is logged only when all members are known to have this version.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quartet_raft::{MemberId, Role};
use quartet_replica::GroupId;
use quartet_replica::wire::VERSION;

use crate::Shell;

/// The longest delay between the upgrade of the last member and the first use of new commands.
const POLL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(5);

/// The levels of one state machine.
#[derive(Clone, Copy, Debug)]
pub struct Levels {
    /// The level of the last release. It is logged at once, because older members are refused.
    pub released: u32,
    /// The level of this version.
    pub current: u32,
    /// Encodes the command that raises a log to a level.
    pub command: fn(u32) -> Bytes,
}

impl Levels {
    /// Returns when all groups have the current level. Each leader raises its own groups.
    ///
    /// `applied` gives the level that this member has applied in a group, or 0 if the role cannot tell.
    pub async fn raise(self, shell: &Shell, applied: impl Fn(GroupId) -> u32) {
        let mut common = BTreeMap::<GroupId, CommonVersion>::new();
        let mut logged = BTreeMap::<GroupId, u32>::new();
        loop {
            tokio::time::sleep(POLL).await;
            let report = shell.report().await;
            let versions = shell.versions();

            let mut is_done = !report.groups.is_empty();
            for group in &report.groups {
                let id = group.group;
                let reached = applied(id).max(logged.get(&id).copied().unwrap_or(0));
                is_done &= reached >= self.current;

                let oldest = common.entry(id).or_default().observe(
                    report.id,
                    group.configuration.members(),
                    &versions,
                );
                let level = if oldest >= VERSION { self.current } else { self.released };
                // After a failure, the next round tries again.
                if group.role == Role::Leader
                    && reached < level
                    && shell.execute(id, (self.command)(level), None, TIMEOUT).await.is_ok()
                {
                    logged.insert(id, level);
                }
            }
            if is_done {
                return;
            }
        }
    }
}

/// The version that all members of a group have. Every member keeps track of it, because any of them may become the leader.
///
/// The proof is one moment at which all of them were connected. It still counts after a member has gone, because a member of
/// a new cluster may fail before the first election.
#[derive(Debug, Default)]
struct CommonVersion {
    proven: BTreeMap<MemberId, u16>,
}

impl CommonVersion {
    /// Returns the oldest version among the `members` other than `own`, or 0 without proof.
    fn observe(
        &mut self,
        own: MemberId,
        members: impl IntoIterator<Item = MemberId>,
        connected: &BTreeMap<MemberId, u16>,
    ) -> u16 {
        let others: Vec<_> = members.into_iter().filter(|id| *id != own).collect();
        if others.iter().all(|id| connected.contains_key(id)) {
            self.proven.clone_from(connected);
        }

        // A member may have returned to an older version.
        self.proven.retain(|id, proven| connected.get(id).is_none_or(|current| current >= proven));
        others.iter().map(|id| self.proven.get(id).copied().unwrap_or(0)).min().unwrap_or(u16::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result after these versions of the two other members. 0: not connected.
    fn after(moments: &[[u16; 2]]) -> u16 {
        let members = [0, 1, 2].map(|ordinal| MemberId { ordinal, incarnation: 1 });
        let mut common = CommonVersion::default();
        moments.iter().fold(0, |_, versions| {
            let connected = members.into_iter().zip(*versions).filter(|(_, version)| *version > 0).collect();
            common.observe(members[2], members, &connected)
        })
    }

    #[test]
    fn a_version_counts_if_all_had_it_at_once_and_nobody_went_back() {
        assert_eq!(after(&[[8, 7]]), 7);
        assert_eq!(after(&[[8, 8], [8, 0]]), 8);
        assert_eq!(after(&[[8, 0], [0, 8]]), 0);
        assert_eq!(after(&[[8, 7], [0, 8]]), 7);
        assert_eq!(after(&[[8, 8], [0, 7], [8, 0]]), 0);
    }
}
