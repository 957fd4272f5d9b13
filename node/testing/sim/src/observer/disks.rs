//! Checks what members find on their disks after a restart.

use quartet_raft::{Index, MemberId, Term};
use quartet_replica::GroupId;
use quartet_replica::store::{Opened, Written};
use xxhash_rust::xxh3::xxh3_64;

use super::disk_model::DiskModel;
use super::{Observer, Verdict, violation};
use crate::invariant::{Invariant, Violation};
use crate::model::VolumeModel;

/// What a member recovered from a volume with a flipped bit, if it detected no damage.
pub(crate) enum Undetected {
    /// All data.
    Harmless,
    /// The last synced data is missing. No later record proves that it was synced.
    Tail,
}

impl Observer {
    /// Checks a member that detected no damage although a bit was flipped.
    pub(crate) fn undetected(&self, id: MemberId, opened: &Opened) -> Result<Undetected, Violation> {
        let Some(disk) = self.disks.get(&id) else { return Ok(Undetected::Harmless) };
        let found = VolumeModel::from_opened(opened);
        let mut undetected = Undetected::Harmless;
        for (group, held) in &disk.durable.groups {
            let found = found.groups.get(group).cloned().unwrap_or_default();
            if disk.mismatch(*group, held, &found).is_some() {
                if !disk.may_have_lost_its_tail(*group, &found) {
                    let detail = format!("{id} group {} did not detect a flipped bit", group.0);
                    return Err(Violation::new(Invariant::Durability, detail));
                }
                undetected = Undetected::Tail;
            }
        }
        Ok(undetected)
    }

    /// Checks what a member recovered before it starts: all synced data, and a prefix of the rest.
    pub(crate) fn started(&mut self, id: MemberId, opened: &Opened) -> Verdict {
        if let Some(damage) = &opened.damage {
            return violation(
                Invariant::Recovery,
                format!("{id} reports damage after a normal crash: {damage}"),
            );
        }
        let disk = self.disks.entry(id).or_default();
        let found = VolumeModel::from_opened(opened);
        for (group, found) in &found.groups {
            let index = found.snapshot.last.index;
            if index > Index(0) && self.snapshot_digests.get(&(*group, index)) != Some(&xxh3_64(&found.data))
            {
                let detail = format!("{id} group {} recovered a wrong snapshot at {index:?}", group.0);
                return violation(Invariant::Durability, detail);
            }
        }
        for (group, held) in &disk.durable.groups {
            let found = found.groups.get(group).cloned().unwrap_or_default();
            if let Some(detail) = disk.mismatch(*group, held, &found) {
                return violation(Invariant::Durability, format!("{id} group {}: {detail}", group.0));
            }
        }
        // A single voter elects itself immediately. If its disk lost the term after that, it may reuse the term. No
        // other member has seen what it wrote in it.
        let lost = |group: &GroupId, term: &Term| {
            found.groups.get(group).is_none_or(|stored| stored.hard_state.term < *term)
        };
        self.entries
            .retain(|(group, _, term), (_, sole_writer)| *sole_writer != Some(id) || !lost(group, term));
        let leaders = &self.leaders;
        self.term_starts
            .retain(|at, start| start.of != id || leaders.contains_key(at) || !lost(&at.0, &at.1));
        let before = std::mem::take(disk);
        let late = before.unproven.into_iter().chain(before.unsynced);
        let mut past = before.past;
        past.push((before.proven, late.flat_map(|(_, records)| records).collect()));
        *disk = DiskModel {
            written: found.clone(),
            proven: found.clone(),
            durable: found,
            past,
            ..DiskModel::default()
        };
        Ok(())
    }

    pub(crate) fn synced(&mut self, id: MemberId, batch: u64, written: &Written) {
        let Some(disk) = self.disks.get_mut(&id) else { return };
        for (group, index) in &written.skipped {
            for model in [&mut disk.written, &mut disk.durable, &mut disk.proven] {
                model.groups.entry(*group).or_default().skipped.insert(*index);
            }
        }
        while let Some((number, records)) = disk.unsynced.pop_front_if(|(number, _)| *number <= batch) {
            for record in &records {
                disk.durable.apply(record);
            }
            let before = disk.synced_when_written.remove(&number).unwrap_or(0);
            // The identity has its own file, which proves nothing about the log.
            if !records.is_empty() {
                disk.past.clear();
                while let Some((_, proven)) = disk.unproven.pop_front_if(|(number, _)| *number <= before) {
                    for record in &proven {
                        disk.proven.apply(record);
                    }
                }
            }
            disk.unproven.push_back((number, records));
        }
        disk.synced = batch.max(disk.synced);
    }

    /// The batch was passed to the store: from now on it may be on the disk.
    pub(crate) fn record_written(&mut self, id: MemberId, batch: u64) {
        if let Some(disk) = self.disks.get_mut(&id) {
            disk.synced_when_written.insert(batch, disk.synced);
        }
    }
}
