//! `mode: sync`: the standbys that must acknowledge writes.
//!
//! A set is recorded before the primary uses it. Older sets are deleted only after the primary has reported that every
//! write so far is on a member of the new one. So every acknowledged write is on the last primary and on a member of
//! one of the recorded sets, and `elect` knows which instances must report.

use crate::elect::is_reporting;
use crate::message::{Id, StandbySet};
use crate::state::Shard;

/// A standby that has been disconnected or silent for longer is removed from the set. Until then, writes wait for it.
pub(crate) const GRACE_MS: u64 = 2000;

impl Shard {
    /// After a change of the primary: no standby is known to have all its data.
    pub(crate) fn forget_standbys(&mut self) {
        let revision = self.revision() + 1;
        self.standbys = vec![StandbySet { revision, members: Vec::new() }];
    }

    pub(crate) fn revision(&self) -> u64 {
        self.standbys.last().map_or(0, |set| set.revision)
    }

    /// `synced`: revision of the set that covers every write so far.
    pub(crate) fn update_standbys(&mut self, now: u64, synced: u64) {
        if synced <= self.revision() {
            self.standbys.retain(|set| set.revision >= synced);
        }
        let wanted = if self.sync { self.streaming(now) } else { Vec::new() };
        if self.standbys.last().is_some_and(|set| set.members == wanted) {
            return;
        }
        let revision = self.revision() + 1;
        self.standbys.retain(|set| set.members != wanted);
        self.standbys.push(StandbySet { revision, members: wanted });
    }

    /// Whether a standby of the set in use has no room for more data.
    pub(crate) fn awaits_full_standby(&self) -> bool {
        let mut members = self.standbys.last().into_iter().flat_map(|set| &set.members);
        members.any(|id| self.instance(*id).is_some_and(|instance| instance.report.full))
    }

    fn streaming(&self, now: u64) -> Vec<Id> {
        let streams = self.instances.values().filter(|instance| {
            let leaves = instance.report.leaving && is_reporting(instance, now);
            instance.streamed > 0 && instance.streamed + GRACE_MS >= now && !leaves
        });
        streams.map(|instance| instance.report.id).collect()
    }
}
