//! Keeps the blocks of a deleted or replaced object until its downloads have ended.
//!
//! A download pins its blocks, and then checks that they still exist. So their deletion follows the pin, and every
//! member that asks before it removes a block learns of the pin.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use uuid::Uuid;

/// The number of downloads on this member, by block.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pins(Arc<Mutex<BTreeMap<Uuid, usize>>>);

/// Released when dropped.
pub(crate) struct Pinned {
    pins: Pins,
    keys: Vec<Uuid>,
}

impl Pins {
    pub(crate) fn pin(&self, keys: Vec<Uuid>) -> Pinned {
        let mut counts = self.counts();
        for key in &keys {
            *counts.entry(*key).or_default() += 1;
        }
        Pinned { pins: self.clone(), keys }
    }

    pub(crate) fn among(&self, keys: &[Uuid]) -> Vec<Uuid> {
        let counts = self.counts();
        keys.iter().copied().filter(|key| counts.contains_key(key)).collect()
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<Uuid, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Pinned {
    fn drop(&mut self) {
        let mut counts = self.pins.counts();
        for key in &self.keys {
            if let Some(count @ 2..) = counts.remove(key) {
                counts.insert(*key, count - 1);
            }
        }
    }
}
