//! Writes the log. Records are appended to the current segment. A full segment is synced before the next one starts.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use bytes::BytesMut;
use quartet_raft::{Entry, HardState, Index};

use super::record::{self, Place};
use super::snapshots::PendingSnapshot;
use super::{Batch, Record, Space, StoreError, StoreSettings, Written, sealed, segment};
use crate::GroupId;
use crate::disk::{Disk, DiskFile};
use crate::wire::values::ENTRY_HEADER_BYTES;

/// Maximum size of the entries in one record, so that a record can be read cheaply. A larger entry has its own record.
const RECORD_BYTES: usize = 1 << 20;

/// Temporary name of a new segment, until its size is durable.
pub(super) const BLANK: &str = "log-blank.tmp";

/// A member's data on disk. Created by [`Store::open`].
pub struct Store<D: Disk> {
    pub(super) disk: D,
    pub(super) settings: StoreSettings,
    pub(super) damage: Option<String>,
    /// Segments with records, oldest first. The last one is the current one.
    pub(super) segments: VecDeque<Segment>,
    pub(super) current: Option<Current<D::File>>,
    /// Size of the next segment, if it is already allocated.
    pub(super) spare_bytes: Option<u64>,
    pub(super) next_sequence: u64,
    /// All records up to this one are on disk.
    pub(super) durable: u64,
    pub(super) hard_states: BTreeMap<GroupId, HardState>,
    pub(super) snapshots: BTreeMap<GroupId, Index>,
    /// This member's own snapshots that are being written, in order.
    pub(super) pending_snapshots: VecDeque<PendingSnapshot<D::File>>,
    /// See [`Written::skipped`].
    pub(super) skipped: BTreeMap<GroupId, Index>,
}

pub(super) struct Segment {
    pub(super) number: u64,
    /// The last index of each group in this segment.
    pub(super) highest: BTreeMap<GroupId, Index>,
}

pub(super) struct Current<F> {
    pub(super) file: F,
    pub(super) size: usize,
    /// End of the written data.
    pub(super) position: usize,
    /// Encoded records that are not written yet.
    pub(super) pending: BytesMut,
    pub(super) dirty: bool,
}

impl<D: Disk> Store<D> {
    /// Writes a batch. It is durable after the next [`Store::sync`].
    pub fn write(&mut self, batch: &Batch) -> Result<Written, StoreError> {
        if let Some(why) = &self.damage {
            return Err(StoreError::Damaged(why.clone()));
        }
        if let Some(identity) = &batch.identity {
            self.with_spare_space(|disk| sealed::write(disk, sealed::IDENTITY, identity))?;
        }
        for record in &batch.records {
            match record {
                Record::HardState { group, state } => {
                    self.hard_states.insert(*group, *state);
                    self.append(&record::encode_hard_state(*group, state))?;
                }
                Record::Entries { group, entries } => self.write_entries(*group, entries)?,
                Record::Snapshot { group, meta, data } => self.write_snapshot(*group, meta, data)?,
                Record::OwnSnapshot { group, meta, data, packs } => {
                    let pending = PendingSnapshot::new(*group, meta.clone(), data.clone(), packs.clone());
                    self.pending_snapshots.push_back(pending);
                }
                Record::Pack { group, number, data } => self.write_pack(*group, *number, data)?,
                Record::RemovePack { group, number } => self.remove_pack(*group, *number)?,
            }
        }
        self.flush()?;
        self.written()
    }

    /// The current state of the disk. Allocates the next segment if there is room for it again.
    pub fn written(&mut self) -> Result<Written, StoreError> {
        Ok(Written {
            short_of_space: self.reserve_segment()?,
            space: Some(self.space()?),
            pinning: self.groups_before(self.settings.segments_kept),
            holding: self.groups_before(1),
            snapshots: self.snapshots.clone(),
            skipped: self.skipped.clone(),
        })
    }

    pub(super) fn space(&self) -> Result<Space, StoreError> {
        Ok(Space {
            total_bytes: self.disk.total_bytes().map_err(StoreError::io("measure", "the disk"))?,
            usable_bytes: self.free_bytes()? + self.spare_bytes.unwrap_or(0) + self.unfinished_bytes(),
            reserve_bytes: self.settings.reserve_bytes + self.settings.segment_bytes,
        })
    }

    fn free_bytes(&self) -> Result<u64, StoreError> {
        self.disk.free_bytes().map_err(StoreError::io("measure", "the disk"))
    }

    /// Makes everything written durable.
    pub fn sync(&mut self) -> Result<(), StoreError> {
        self.flush()?;
        let number = self.number();
        if let Some(current) = &mut self.current
            && std::mem::take(&mut current.dirty)
        {
            current.file.sync().map_err(StoreError::io("sync", &segment::name(number)))?;
        }
        self.durable = self.next_sequence - 1;
        Ok(())
    }

    pub fn settings(&self) -> &StoreSettings {
        &self.settings
    }

    pub fn disk(&self) -> &D {
        &self.disk
    }

    pub fn into_disk(self) -> D {
        self.disk
    }

    fn write_entries(&mut self, group: GroupId, entries: &[Entry]) -> Result<(), StoreError> {
        let mut rest = entries;
        while !rest.is_empty() {
            let mut bytes = 0;
            let fitting = rest
                .iter()
                .take_while(|entry| {
                    bytes += entry_bytes(entry);
                    bytes <= RECORD_BYTES
                })
                .count();
            let (now, later) = rest.split_at(fitting.max(1));
            self.append(&record::encode_entries(group, now))?;
            update_highest(self.segments.iter_mut().map(|segment| &mut segment.highest), group, now);
            rest = later;
        }
        Ok(())
    }

    /// Removes the oldest segments that are not needed any more. Each removal is synced before the next one, so that a
    /// crash leaves no gap.
    pub(super) fn free_segments(&mut self) -> Result<(), StoreError> {
        while self.segments.len() > 1 && self.segments.front().is_some_and(|oldest| !self.is_live(oldest)) {
            // Later segments contain the same hard states, but they may not be synced yet.
            self.sync()?;
            let Some(oldest) = self.segments.pop_front() else { break };
            let name = segment::name(oldest.number);
            self.disk.remove(&name).map_err(StoreError::io("remove", &name))?;
            self.disk.sync_names().map_err(StoreError::io("sync the removal of", &name))?;
        }
        Ok(())
    }

    /// Allocates the next segment in advance. Returns true if less space than the reserve is free.
    pub(super) fn reserve_segment(&mut self) -> Result<bool, StoreError> {
        let free = self.free_bytes()?;
        if self.spare_bytes.is_none() && free >= self.settings.segment_bytes {
            let name = segment::name(self.number() + 1);
            match self.create_blank(&name, self.settings.segment_bytes) {
                Ok(_) => {
                    self.disk.sync_names().map_err(StoreError::io("sync the name of", &name))?;
                    self.spare_bytes = Some(self.settings.segment_bytes);
                }
                // The space was used in the meantime. The current segment still has room.
                Err(error) if is_full(&error) => return Ok(true),
                Err(error) => return Err(StoreError::io("create", &name)(error)),
            }
        }
        Ok(self.spare_bytes.is_none() || free + self.unfinished_bytes() < self.settings.reserve_bytes)
    }

    pub(super) fn append(&mut self, body: &[u8]) -> Result<(), StoreError> {
        let bytes = record::framed_bytes(body.len());
        if self.current.as_ref().is_none_or(|current| current.end() + bytes > current.size) {
            self.start_segment(bytes)?;
        }
        self.frame(body);
        Ok(())
    }

    fn frame(&mut self, body: &[u8]) {
        let segment = self.number();
        if let Some(current) = &mut self.current {
            let place = Place { segment, offset: current.end() };
            record::frame(&mut current.pending, place, self.next_sequence, self.durable, body);
            self.next_sequence += 1;
        }
    }

    /// Starts a new segment with room for `bytes`. It starts with all hard states, so that they never prevent the
    /// removal of older segments.
    fn start_segment(&mut self, bytes: usize) -> Result<(), StoreError> {
        // The header of the new segment states that everything before it is durable.
        self.sync()?;
        let states: Vec<BytesMut> =
            self.hard_states.iter().map(|(group, state)| record::encode_hard_state(*group, state)).collect();
        let needed = segment::HEADER_BYTES
            + states.iter().map(|body| record::framed_bytes(body.len())).sum::<usize>()
            + bytes;
        let number = self.number() + 1;
        let (file, size) = self.open_segment(number, needed)?;
        let pending = BytesMut::from(&segment::encode_header(number, self.next_sequence)[..]);
        self.current = Some(Current { file, size, position: 0, pending, dirty: false });
        self.segments.push_back(Segment { number, highest: BTreeMap::new() });
        for body in &states {
            self.frame(body);
        }
        // The next record then proves that the hard states were durable. Older segments are kept until that record is
        // durable too.
        self.sync()
    }

    /// Opens the next segment, a file of zeros whose name is durable.
    fn open_segment(&mut self, number: u64, needed: usize) -> Result<(D::File, usize), StoreError> {
        let name = segment::name(number);
        if let Some(spare) = self.spare_bytes.filter(|spare| *spare >= needed as u64) {
            self.spare_bytes = None;
            let file = self.disk.open(&name).map_err(StoreError::io("open", &name))?;
            return Ok((file, usize::try_from(spare).unwrap_or(usize::MAX)));
        }
        self.remove_spare()?;
        if self.free_bytes()? < self.settings.segment_bytes.max(needed as u64) {
            self.skip_unfinished()?;
        }
        let (file, size) = self.create_segment(&name, needed as u64)?;
        self.disk.sync_names().map_err(StoreError::io("sync the name of", &name))?;
        Ok((file, usize::try_from(size).unwrap_or(usize::MAX)))
    }

    /// Creates a segment. If the disk has no room for a whole one, uses half of the free space and leaves the rest for
    /// snapshots.
    pub(super) fn create_segment(&self, name: &str, needed: u64) -> Result<(D::File, u64), StoreError> {
        let mut size = self.settings.segment_bytes.max(needed);
        let mut created = self.create_blank(name, size);
        if created.as_ref().is_err_and(is_full) {
            size = needed.max(self.free_bytes()? / 2);
            created = self.create_blank(name, size);
        }
        created.map(|file| (file, size)).map_err(StoreError::io("create", name))
    }

    /// Syncs the size of the file before renaming it. Some file systems keep a synced name but lose the size, and a
    /// segment shorter than its header counts as damaged.
    fn create_blank(&self, name: &str, size: u64) -> io::Result<D::File> {
        let mut file = self.disk.create(BLANK, size)?;
        let sized = file.write_at(0, &[0; segment::HEADER_BYTES]).and_then(|()| file.sync());
        if let Err(error) = sized {
            self.disk.remove(BLANK)?;
            return Err(error);
        }
        self.disk.rename(BLANK, name)?;
        Ok(file)
    }

    /// Runs `write`. If the disk is full, removes the preallocated segment and an unfinished snapshot, and tries again.
    pub(super) fn with_spare_space<T>(
        &mut self,
        write: impl Fn(&D) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        match write(&self.disk) {
            Err(StoreError::Io { source, .. }) if is_full(&source) => {
                self.skip_unfinished()?;
                self.remove_spare()?;
                write(&self.disk)
            }
            written => written,
        }
    }

    fn remove_spare(&mut self) -> Result<(), StoreError> {
        if self.spare_bytes.take().is_some() {
            let name = segment::name(self.number() + 1);
            self.disk.remove(&name).map_err(StoreError::io("remove", &name))?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), StoreError> {
        let number = self.number();
        if let Some(current) = &mut self.current
            && !current.pending.is_empty()
        {
            let (file, offset) = (&mut current.file, current.position as u64);
            file.write_at(offset, &current.pending)
                .map_err(StoreError::io("write", &segment::name(number)))?;
            current.position += current.pending.len();
            current.pending.clear();
            current.dirty = true;
        }
        Ok(())
    }

    /// The groups that need a segment before the last `kept` ones.
    fn groups_before(&self, kept: usize) -> Vec<GroupId> {
        let old = self.segments.len().saturating_sub(kept);
        let mut groups: Vec<GroupId> =
            self.segments.iter().take(old).flat_map(|segment| self.live_groups(segment)).collect();
        groups.sort();
        groups.dedup();
        groups
    }

    fn is_live(&self, segment: &Segment) -> bool {
        self.live_groups(segment).next().is_some()
    }

    fn live_groups(&self, segment: &Segment) -> impl Iterator<Item = GroupId> {
        let after = |group: &GroupId| self.snapshots.get(group).copied().unwrap_or_default();
        segment.highest.iter().filter(move |(group, last)| **last > after(group)).map(|(group, _)| *group)
    }

    /// Number of the current segment. 0: there is none.
    pub(super) fn number(&self) -> u64 {
        self.segments.back().map_or(0, |segment| segment.number)
    }
}

impl<F> Current<F> {
    fn end(&self) -> usize {
        self.position + self.pending.len()
    }
}

/// Updates the last index of each segment after a write. The new entries replace all entries of their group from the
/// first one on, in all segments. `segments`: the last one contains the new entries.
pub(super) fn update_highest<'a>(
    segments: impl Iterator<Item = &'a mut BTreeMap<GroupId, Index>>,
    group: GroupId,
    entries: &[Entry],
) {
    let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return };
    let before = Index(first.index.0.saturating_sub(1));
    let mut current = None;
    for segment in segments {
        if let Some(highest) = segment.get_mut(&group) {
            *highest = before.min(*highest);
        }
        current = Some(segment);
    }
    if let Some(current) = current {
        current.insert(group, last.index);
    }
}

pub(super) fn is_full(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::StorageFull
}

fn entry_bytes(entry: &Entry) -> usize {
    let payload = match &entry.payload {
        quartet_raft::Payload::Command(data) => data.len(),
        quartet_raft::Payload::Empty | quartet_raft::Payload::Configuration(_) => 0,
    };
    ENTRY_HEADER_BYTES + payload
}
