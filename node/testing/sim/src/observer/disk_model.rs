//! Models what a member's disk must contain, and what it may contain after a crash.

use std::collections::{BTreeMap, VecDeque};

use quartet_raft::{Entry, Index, Term};
use quartet_replica::GroupId;
use quartet_replica::store::Record;

use crate::model::{GroupModel, VolumeModel};

/// A member's disk, derived from its batches.
#[derive(Default)]
pub(super) struct DiskModel {
    pub(super) written: VolumeModel,
    pub(super) durable: VolumeModel,
    pub(super) unsynced: VecDeque<(u64, Vec<Record>)>,
    /// Number of the last synced batch.
    pub(super) synced: u64,
    /// The state that later durable records prove to be durable.
    pub(super) proven: VolumeModel,
    /// Synced batches after `proven`.
    pub(super) unproven: VecDeque<(u64, Vec<Record>)>,
    /// For each written batch, the last batch that was synced by then.
    pub(super) synced_when_written: BTreeMap<u64, u64>,
    /// `proven` and later records of earlier runs, as long as no record of this run is durable.
    pub(super) past: Vec<(VolumeModel, Vec<Record>)>,
    /// Where the log was replaced: the term, and the first replaced index. Acknowledgments to earlier leaders do not
    /// count from there on.
    pub(super) truncations: BTreeMap<GroupId, Vec<(Term, Index)>>,
}

impl DiskModel {
    /// Whether `found` consists of the proven state and some of the later records, in order.
    pub(super) fn may_have_lost_its_tail(&self, group: GroupId, found: &GroupModel) -> bool {
        let since = self.unproven.iter().chain(&self.unsynced).flat_map(|(_, records)| records);
        is_reachable(group, &self.proven, since, found)
            || self.past.iter().any(|(proven, since)| is_reachable(group, proven, since.iter(), found))
    }

    /// Describes the error if `found` is not the durable state plus a prefix of the unsynced records.
    pub(super) fn mismatch(
        &self,
        group: GroupId,
        durable: &GroupModel,
        found: &GroupModel,
    ) -> Option<String> {
        let mut base = VolumeModel::default();
        base.groups.insert(group, durable.clone());
        if is_reachable(group, &base, self.unsynced.iter().flat_map(|(_, records)| records), found) {
            return None;
        }
        Some(format!(
            "synced up to {:?} with {:?} and snapshot {:?}, found {:?} with {:?} and snapshot {:?}",
            durable.last(),
            durable.hard_state,
            durable.snapshot.last,
            found.last(),
            found.hard_state,
            found.snapshot.last,
        ))
    }
}

/// Whether a prefix of the records leads from `base` to `found`.
fn is_reachable<'a>(
    group: GroupId,
    base: &VolumeModel,
    since: impl Iterator<Item = &'a Record>,
    found: &GroupModel,
) -> bool {
    let mut candidate = VolumeModel::default();
    candidate.groups.insert(group, base.groups.get(&group).cloned().unwrap_or_default());
    let mut records = since.filter(|record| record_group(record) == group);
    loop {
        if candidate.groups.get(&group).is_some_and(|stored| matches(stored, found)) {
            return true;
        }
        let Some(record) = records.next() else { return false };
        candidate.apply(record);
    }
}

fn record_group(record: &Record) -> GroupId {
    match record {
        Record::HardState { group, .. }
        | Record::Entries { group, .. }
        | Record::Pack { group, .. }
        | Record::RemovePack { group, .. }
        | Record::Snapshot { group, .. }
        | Record::OwnSnapshot { group, .. } => *group,
    }
}

/// A snapshot is synced separately, so it may be on the disk before earlier records of the log.
fn matches(stored: &GroupModel, found: &GroupModel) -> bool {
    let from = found.snapshot.last.index;
    if found.hard_state != stored.hard_state || from < stored.snapshot.last.index {
        return false;
    }
    let after: Vec<&Entry> = stored.entries.iter().filter(|entry| entry.index > from).collect();
    let follows = stored.term_at(from) == Some(found.snapshot.last.term);
    found.entries.iter().eq(after.iter().copied().filter(|_| follows))
}
