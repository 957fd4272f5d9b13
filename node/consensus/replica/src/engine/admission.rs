//! Refuses growth before the state outgrows the volume or the memory.
//!
//! The state of all groups together has a *capacity* on the volume, and one in memory, where blobs on disk do not count.
//! A backlog may use most of each. The rest is kept for everything else, such as locks and idempotency keys, even if the
//! backlog is larger than its share. The leader of a group decides by its own copy before it writes a command to the log,
//! so members need not agree on the capacity.
//!
//! A command is applied with its idempotency key, or refused. Commands that free resources have a reserve for their
//! keys, in bytes and in the table of keys.

use bytes::Bytes;

use super::Engine;
use super::envelope::{CommandId, Envelope};
use super::group::{Group, PendingCommand, Requester};
use crate::GroupId;
use crate::blobs::Blobs;
use crate::state_machine::{Size, StateMachine};
use crate::store::Space;
use crate::wire::Failure;

/// The part of the capacity that a backlog cannot use: one in this many bytes.
const KEPT_FROM_BACKLOG: u64 = 16;
/// One in this many places of the table of idempotency keys is kept for commands that free resources.
const KEYS_KEPT: usize = 16;

/// What a member can still take.
#[derive(Clone, Copy)]
struct Admissible {
    /// A command that adds to the backlog fits.
    backlog: bool,
    /// A command that adds anything else fits.
    other: bool,
    /// The idempotency key of a command that frees resources fits.
    key: bool,
}

impl<S: StateMachine> Engine<S> {
    /// Limit for the state of all groups in bytes, if the share of blobs on disk stays the same.
    pub(super) fn capacity_bytes(&self) -> u64 {
        let all = self.size().bytes();
        let in_memory = self.total(Group::memory_size).bytes();
        let by_memory = u128::from(self.settings.state_bytes_max) * u128::from(all.max(1));
        let by_memory = u64::try_from(by_memory / u128::from(in_memory.max(1))).unwrap_or(u64::MAX);
        self.volume_capacity_bytes().min(by_memory)
    }

    pub(super) fn memory_capacity_bytes(&self) -> u64 {
        self.volume_capacity_bytes().min(self.settings.state_bytes_max)
    }

    fn volume_capacity_bytes(&self) -> u64 {
        self.space.map_or(u64::MAX, Space::state_bytes_max)
    }

    pub(super) fn size(&self) -> Size {
        self.total(Group::size)
    }

    fn total(&self, size: impl Fn(&Group<S>) -> Size) -> Size {
        self.groups.values().map(size).fold(Size::default(), |sum, size| Size {
            backlog_bytes: sum.backlog_bytes + size.backlog_bytes,
            other_bytes: sum.other_bytes + size.other_bytes,
        })
    }

    /// Adds an encoded envelope to the next proposal of a group that this member leads, if there is room.
    pub(super) fn submit(
        &mut self,
        group: GroupId,
        requester: Requester,
        command_id: CommandId,
        entry: Bytes,
    ) -> Result<(), Failure> {
        self.admit(group, &entry)?;
        let group = self.groups.get_mut(&group).ok_or(Failure::Unavailable)?;
        group.enqueue(PendingCommand { requester, command_id, entry });
        Ok(())
    }

    /// Fails with `NoSpace` if the bytes of the command do not fit, and with `Full` if the table of keys has no place.
    fn admit(&mut self, group: GroupId, entry: &Bytes) -> Result<(), Failure> {
        let admissible = self.admissible(entry.len() as u64);
        let group = self.groups.get(&group).ok_or(Failure::Unavailable)?;
        let keys = group.keys_at_most();
        let keys_max = group.keys_max();
        let has_few_keys = keys < keys_max - keys_max / KEYS_KEPT;

        // Usually any command fits, so this one need not be decoded.
        if admissible.backlog && admissible.other && has_few_keys && !self.short_of_space {
            return Ok(());
        }

        let envelope = Envelope::decode(entry.clone()).ok_or(Failure::Unavailable)?;
        // A repeated request gets its first answer.
        if group.once.knows(&envelope) {
            return Ok(());
        }

        let has_key = envelope.key.is_some();
        let may_grow = group.machine.may_grow(&envelope.command);
        let fits_capacity = if may_grow {
            let fits = if group.machine.adds_backlog(&envelope.command) {
                admissible.backlog
            } else {
                admissible.other
            };
            fits && !self.short_of_space
        } else {
            !has_key || admissible.key || !group.knows_earlier_terms()
        };
        let fits_table = if may_grow { has_few_keys } else { keys < keys_max };
        if fits_capacity && (fits_table || !has_key) {
            return Ok(());
        }

        self.refused_growth = true;
        Err(if fits_capacity { Failure::Full } else { Failure::NoSpace })
    }

    /// Whether `bytes` more would fit.
    fn admissible(&self, bytes: u64) -> Admissible {
        let arriving = bytes + self.groups.values().map(Group::arriving_bytes).sum::<u64>();
        let mut admissible =
            Admissible { backlog: self.can_write_snapshots(arriving), other: true, key: true };
        let key_bytes: u64 = self.groups.values().map(|group| group.once.key_bytes()).sum();

        for (capacity, size) in [
            (self.volume_capacity_bytes(), self.size()),
            (self.settings.state_bytes_max, self.total(Group::memory_size)),
        ] {
            let kept = capacity / KEPT_FROM_BACKLOG;
            admissible.backlog &= size.backlog_bytes + arriving + size.other_bytes.max(kept) <= capacity;
            let used = size.other_bytes + size.backlog_bytes.min(capacity - kept);
            admissible.other &= used < capacity;
            admissible.key &= used.saturating_sub(capacity).min(key_bytes) < kept;
        }
        admissible
    }

    /// Whether the free space is enough to write every group's snapshot again. The capacity leaves that much, unless
    /// other files share the volume.
    fn can_write_snapshots(&self, more_bytes: u64) -> bool {
        let mut growth = more_bytes;
        let mut largest = 0;
        for group in self.groups.values() {
            growth += group.size().bytes().saturating_sub(group.saved.state_bytes);
            largest = largest.max(group.memory_size().bytes());
        }
        self.space.is_none_or(|space| space.reserve_bytes + growth + largest <= space.usable_bytes)
    }
}

impl<S: StateMachine> Group<S> {
    pub(super) fn size(&self) -> Size {
        let size = self.machine.size();
        Size { other_bytes: size.other_bytes + self.once.key_bytes(), ..size }
    }

    /// The size of the state, without the blobs on disk.
    pub(super) fn memory_size(&self) -> Size {
        let size = self.size();
        let on_disk = self.machine.blobs().map_or(0, Blobs::disk_bytes);
        Size { backlog_bytes: size.backlog_bytes.saturating_sub(on_disk), ..size }
    }

    pub(super) fn keys_max(&self) -> usize {
        if self.machine.has_fixed_key_table() { self.settings.keys_max } else { usize::MAX }
    }

    /// The number of idempotency keys after all admitted commands, if each of them has a new key.
    fn keys_at_most(&self) -> usize {
        let unapplied = self.raft.last().index.0.saturating_sub(self.applied.0);
        usize::try_from(unapplied)
            .unwrap_or(usize::MAX)
            .saturating_add(self.once.key_count() + self.commands.len())
    }

    /// Whether all entries of earlier terms are applied. Until then, the first attempt of a request may be in the log
    /// although its key is not known yet.
    fn knows_earlier_terms(&self) -> bool {
        self.raft.meta_at(self.applied).is_some_and(|meta| meta.last.term == self.raft.standing().term)
    }

    /// Size of the commands that are admitted but not applied yet.
    fn arriving_bytes(&self) -> u64 {
        self.admitted_bytes + self.unapplied_bytes
    }
}
