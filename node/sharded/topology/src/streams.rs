//! `keepChangeStreams`: whether a new primary has every change that a consumer has seen.
//!
//! The primary lets consumers wait for all standbys that can be elected. A standby leaves that set here first, and counts as
//! *ahead* of the consumers only after the primary has reported so. Streams continue only on a standby that was ahead, so
//! they are safe whichever instance is elected. No election depends on them.

use std::collections::BTreeSet;

use crate::message::{Id, Report, StandbySet};
use crate::state::Shard;

impl Shard {
    /// `primary`: the report of the primary that serves.
    pub(crate) fn update_streams(&mut self, now: u64, primary: &Report) {
        let Some(reported) = primary.streams.as_ref().filter(|streams| streams.is_wanted) else {
            self.streams = None;
            return;
        };

        self.streams.get_or_insert_default();
        self.await_electable(now);
        let Some(mut streams) = self.streams.take() else { return };
        if reported.covered == streams.awaited.revision {
            streams.ahead.clone_from(&streams.awaited.members);
        }

        let has_copies = |id: &Id| {
            let own = self.instance(*id).and_then(|instance| instance.report.streams.as_ref());
            own.is_some_and(|own| own.slots_hash == reported.slots_hash)
        };
        streams.are_copied = streams.ahead == streams.awaited.members && streams.ahead.iter().all(has_copies);
        self.streams = Some(streams);
    }

    /// Call it before `id` is recorded as the last primary.
    pub(crate) fn hand_over_streams(&mut self, id: Id) {
        let has_all_wal = self.instance(id).is_some_and(|instance| self.has_last_checkpoint(instance));
        let Some(streams) = self.streams.as_mut().filter(|_| self.last != Some(id)) else { return };

        streams.are_copied = false;
        streams.are_ended = self.forced.is_some() || !(has_all_wal || streams.ahead.contains(&id));
        if streams.are_ended {
            streams.ended_in = self.term;
            streams.ahead.clear();
        }
    }

    pub(crate) fn await_electable(&mut self, now: u64) {
        let members = self.electable();
        let Some(streams) = &mut self.streams else { return };
        if streams.awaited.members == members && streams.awaited.revision > 0 {
            return;
        }

        streams.ahead.retain(|id| members.contains(id));
        // A counter would repeat its values after the streams were turned off and on.
        let revision = now.max(streams.awaited.revision + 1);
        streams.awaited = StandbySet { revision, members };
    }

    /// The standbys that could replace the primary if it failed now. Sorted.
    fn electable(&self) -> Vec<Id> {
        let electable: BTreeSet<Id> = if self.sync {
            self.standbys.iter().flat_map(|set| set.members.iter().copied()).collect()
        } else {
            let connected = self.instances.values().filter(|instance| self.was_connected(instance));
            connected.map(|instance| instance.report.id).collect()
        };
        electable.into_iter().collect()
    }
}
