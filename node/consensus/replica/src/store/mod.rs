//! A member's data on disk: its identity, one log for all groups, and a snapshot and packs per group.
//!
//! Batches are numbered in increasing order. A batch and all earlier ones are durable after the next [`Store::sync`].
//! An error of either call must end the process, because the content of the disk is then unknown.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use quartet_raft::{Entry, HardState, Index, MemberId, Recovered, SnapshotMeta, Term};

use crate::blobs::Pack;
use crate::{GroupId, Pieces};

mod log;
mod open;
mod packs;
mod record;
mod replay;
mod sealed;
mod segment;
mod snapshots;
#[cfg(test)]
mod tests;

pub use log::Store;
pub(crate) use packs::read as read_packs;
pub(crate) use sealed::{FoundingPlan, read_founding, remove_founding, write_founding};
pub(crate) use snapshots::PART_BYTES;

/// The identity of a member. Stored on its volume at the first start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub id: MemberId,
    /// The member's cluster. None: the member is empty.
    pub cluster: Option<u128>,
    /// The number of Raft groups of the cluster. Never changes.
    pub groups: u16,
    /// How often this incarnation has started. Orders the commands of its clients.
    pub boots: u64,
    /// Set until all groups have their first snapshot in `cluster`.
    pub recovery: Option<Recovery>,
}

/// The decision to continue a cluster from this member alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// The first term of the new cluster.
    pub term: Term,
    /// See [`crate::StateMachine::recover`].
    pub time_us: u64,
    /// This member's address.
    pub address: String,
}

impl Identity {
    /// Creates an identity for a volume with data that cannot be read. It must not be treated as empty.
    pub(crate) fn unknown(ordinal: u16) -> Self {
        Self { id: MemberId { ordinal, incarnation: 0 }, cluster: None, groups: 0, boots: 0, recovery: None }
    }

    pub(crate) fn is_unknown(&self) -> bool {
        self.id.incarnation == 0
    }
}

/// Changes of one step, to be written in this order.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    pub number: u64,
    pub identity: Option<Identity>,
    pub records: Vec<Record>,
}

#[derive(Clone, Debug)]
pub enum Record {
    HardState {
        group: GroupId,
        state: HardState,
    },
    /// Replaces the group's log from the index of the first entry on.
    Entries {
        group: GroupId,
        entries: Vec<Entry>,
    },
    /// A received snapshot. Replaces the group's older snapshot and its log up to `meta.last`. Later entries are kept
    /// only if the log contains `meta.last` (Raft §7). Synced before the next record is written. Ignored if a newer
    /// snapshot exists.
    Snapshot {
        group: GroupId,
        meta: SnapshotMeta,
        data: Pieces,
    },
    /// This member's own snapshot. The log still has all its entries, so it is written in the background by
    /// [`Store::write_on`]. [`Written::snapshots`] shows when it is complete, and [`Written::skipped`] when there is no
    /// room for it.
    OwnSnapshot {
        group: GroupId,
        meta: SnapshotMeta,
        data: Pieces,
        packs: NewPacks,
    },
    /// A pack for a snapshot that is being received or restored. Synced before the next record is written.
    Pack {
        group: GroupId,
        number: u64,
        data: Pieces,
    },
    RemovePack {
        group: GroupId,
        number: u64,
    },
}

/// The packs that are written with an own snapshot, and before it.
#[derive(Clone, Debug, Default)]
pub struct NewPacks {
    /// The contents of the packs, with their numbers.
    pub(crate) data: Vec<(u64, Pieces)>,
    /// Size of the packs that only the previous snapshot needs.
    pub(crate) replaced_bytes: u64,
}

impl Batch {
    /// Approximate size in memory.
    pub fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.records.iter().map(Record::size_bytes).sum::<usize>()
    }

    pub fn is_empty(&self) -> bool {
        self.identity.is_none() && self.records.is_empty()
    }
}

impl Record {
    fn size_bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                // Most of the data of an own snapshot is shared with the state.
                Self::HardState { .. } | Self::OwnSnapshot { .. } | Self::RemovePack { .. } => 0,
                Self::Entries { entries, .. } => {
                    size_of_val(&entries[..]) + entries.iter().map(Entry::size_bytes).sum::<usize>()
                }
                Self::Snapshot { data, .. } | Self::Pack { data, .. } => data.len(),
            }
    }
}

/// The data found on disk.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Opened {
    pub identity: Option<Identity>,
    /// Empty while the volume belongs to no cluster, even if an interrupted creation of a cluster has written logs.
    pub groups: BTreeMap<GroupId, OpenedGroup>,
    /// Durable data is missing or changed. The rest must not be used.
    pub damage: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct OpenedGroup {
    pub recovered: Recovered,
    /// The data of `recovered.snapshot`. Empty if there is none.
    pub snapshot: Bytes,
    /// Oldest first. The snapshot may not need all of them.
    pub packs: Vec<Pack>,
}

/// The state of the disk after a write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// Groups whose old entries prevent the removal of segments. They should take a snapshot.
    pub pinning: Vec<GroupId>,
    /// Groups that prevent the removal of any complete segment.
    pub holding: Vec<GroupId>,
    /// The last index of each group's newest snapshot.
    pub snapshots: BTreeMap<GroupId, Index>,
    /// The last index of each group's latest own snapshot that was not written, because the volume had no room.
    pub skipped: BTreeMap<GroupId, Index>,
    /// Less space than the reserve is free. Commands that can make the state larger should be refused.
    pub short_of_space: bool,
    /// None: not measured.
    pub space: Option<Space>,
}

/// The space of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    pub total_bytes: u64,
    /// Free space, with what the store can give back: the next segment, and an own snapshot that is not complete.
    pub usable_bytes: u64,
    /// The part of `usable_bytes` that is kept for the log.
    pub reserve_bytes: u64,
}

impl Space {
    /// The largest state for this volume. There is room for the old and the new snapshots together, and for the log.
    pub fn state_bytes_max(self) -> u64 {
        self.total_bytes / 10 * 3
    }

    /// Whether a snapshot can be written, and leaves room for the log when it has replaced the old one.
    pub(crate) fn fits(self, new_bytes: u64, old_bytes: u64) -> bool {
        let growth = new_bytes.saturating_sub(old_bytes);
        new_bytes <= self.usable_bytes
            && (growth <= self.reserve_bytes / 64 || growth + self.reserve_bytes / 2 <= self.usable_bytes)
    }

    pub(crate) fn without(self, bytes: u64) -> Self {
        Self { usable_bytes: self.usable_bytes.saturating_sub(bytes), ..self }
    }
}

#[derive(Clone, Debug)]
pub struct StoreSettings {
    /// Size of a segment of the log; at least [`StoreSettings::SEGMENT_BYTES_MIN`].
    pub segment_bytes: u64,
    /// A group should take a snapshot when its entries prevent the removal of more segments than this.
    pub segments_kept: usize,
    /// Free space reserved for commands that must work on an almost full disk.
    pub reserve_bytes: u64,
}

impl StoreSettings {
    /// Each segment starts with the hard states of all groups. This has room for 64 groups.
    pub const SEGMENT_BYTES_MIN: u64 = 16 << 10;

    /// Default settings for a volume of this size.
    pub fn for_volume(total_bytes: u64) -> Self {
        let segment_bytes = (total_bytes / 64).clamp(1 << 20, 64 << 20);
        let reserve_bytes = (4 * segment_bytes).max((total_bytes / 20).min(512 << 20));
        Self { segment_bytes, segments_kept: 4, reserve_bytes }
    }

    /// Limits the log to a small part of the state, because it is also in memory.
    #[must_use]
    pub fn for_state(self, state_bytes_max: u64) -> Self {
        Self { segment_bytes: self.segment_bytes.min((state_bytes_max / 20).max(1 << 20)), ..self }
    }
}

/// After any of these errors, the store must not be used any more.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("cannot {operation} {name}")]
    Io { operation: &'static str, name: String, source: io::Error },
    #[error("the disk is damaged: {0}")]
    Damaged(String),
}

impl StoreError {
    fn io(operation: &'static str, name: &str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { operation, name: name.to_owned(), source }
    }
}
