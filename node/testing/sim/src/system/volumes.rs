//! The members of a StorageCluster: their blocks, the faults of their volumes, and their repair.

use std::collections::BTreeMap;

use quartet_storage::naming::NodeSet;
use quartet_storage::naming::message::{Copy, Failed, Progress, WorkList};

use super::Step;
use crate::queue::Micros;

pub(super) type Key = Vec<u8>;

/// Clocks differ by up to 16 days.
const CLOCK_OFFSET_MAX_MS: u64 = 16 * 24 * 3600 * 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Block {
    Good,
    Damaged,
}

#[derive(Default)]
pub(super) struct Volume {
    /// Number of times that it was lost.
    pub(super) wipes: u8,
    pub(super) blocks: BTreeMap<Key, Block>,
    pub(super) down_until: Micros,
    /// Whether other members know its incarnation. It refuses their copies until then.
    pub(super) has_joined: bool,
    /// Work that it has done and not reported yet.
    pub(super) progress: Option<Progress>,
    /// Jumps in both directions, and stays wrong after the last fault.
    pub(super) clock_offset_ms: u64,
}

/// The volumes, by ordinal.
pub(super) struct Volumes(pub(super) Vec<Volume>);

impl Volumes {
    pub(super) fn copy_on(&self, node: u32) -> Copy {
        Copy { node, incarnation: vec![self.0[node as usize].wipes; 16] }
    }

    /// The time of day on a member.
    pub(super) fn clock_ms(&self, node: u32, now: Micros) -> u64 {
        now / 1000 + self.0[node as usize].clock_offset_ms
    }

    pub(super) fn is_good(&self, node: usize, key: &Key) -> bool {
        self.0[node].blocks.get(key) == Some(&Block::Good)
    }

    /// Stops the member, sets its clock, damages a block or loses the volume, but never the last good copy of a file that is
    /// `wanted`.
    pub(super) fn fault(&mut self, node: usize, wanted: impl Fn(&Key) -> bool, step: &mut Step<'_>) {
        let has_other = |key: &Key| (0..self.0.len()).any(|other| other != node && self.is_good(other, key));
        let keys = self.0[node].blocks.keys();
        let spare: Vec<Key> = keys.filter(|key| !wanted(key) || has_other(key)).cloned().collect();
        let volume = &mut self.0[node];
        if step.fault(10) && spare.len() == volume.blocks.len() {
            *volume = Volume { wipes: volume.wipes + 1, ..Volume::default() };
        } else if let Some(key) = step.rng.pick(&spare).filter(|_| step.fault(40)) {
            volume.blocks.insert(key.clone(), Block::Damaged);
        }
        if step.fault(30) {
            volume.clock_offset_ms = step.rng.below(CLOCK_OFFSET_MAX_MS);
        }
        if step.fault(20) {
            (volume.down_until, volume.progress) = (step.later(3_000_000), None);
        }
    }

    /// Deletes blocks and fetches copies, as `repair` of quartet-storage does.
    pub(super) fn repair(&mut self, node: u32, work: WorkList, now: Micros) {
        let mut progress =
            Progress { by: Some(self.copy_on(node)), at_ms: self.clock_ms(node, now), ..Progress::default() };
        let own = node as usize;
        for key in work.remove {
            self.0[own].blocks.remove(&key);
            progress.removed.push(key);
        }
        for file in work.copy {
            let serves = |holder: usize| self.0[holder].down_until <= now && self.is_good(holder, &file.key);
            if self.is_good(own, &file.key) || NodeSet(file.held).iter().map(usize::from).any(serves) {
                self.0[own].blocks.insert(file.key.clone(), Block::Good);
                progress.copied.push(file.key);
            } else {
                progress.failed.push(Failed { node, key: file.key, error: "no copy can be read".into() });
            }
        }
        let is_idle = progress.removed.is_empty() && progress.copied.is_empty() && progress.failed.is_empty();
        self.0[own].progress = if is_idle { None } else { Some(progress) };
    }
}
