//! Writes snapshots. Received snapshots are written immediately. This member's own snapshots are written in parts
//! between batches of the log, so that they do not delay it for long. They are skipped if the volume has no room
//! for them or the log needs their space: without them, the log only grows longer.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, BytesMut};
use quartet_raft::{Index, SnapshotMeta};

use super::log::{Store, is_full};
use super::record::Body;
use super::sealed::{self, SealedWriter};
use super::{NewPacks, StoreError};
use crate::disk::{Disk, DiskFile};
use crate::wire::codec::encode;
use crate::{GroupId, Pieces};

/// Size of a part. Each is synced.
pub(crate) const PART_BYTES: usize = 4 << 20;

pub(super) struct PendingSnapshot<F> {
    group: GroupId,
    meta: SnapshotMeta,
    bytes: u64,
    /// Data that is not written yet.
    rest: Pieces,
    writer: Option<SealedWriter<F>>,
    packs: NewPacks,
    /// Number of the packs that are written.
    packs_written: usize,
}

impl<F> PendingSnapshot<F> {
    pub(super) fn new(group: GroupId, meta: SnapshotMeta, data: Pieces, packs: NewPacks) -> Self {
        Self { group, meta, bytes: data.len() as u64, rest: data, writer: None, packs, packs_written: 0 }
    }

    /// Size of the snapshot with so many of its packs.
    fn bytes_with(&self, packs: usize) -> u64 {
        self.bytes + self.packs.data.iter().take(packs).map(|(_, data)| data.len() as u64).sum::<u64>()
    }
}

impl<D: Disk> Store<D> {
    /// Writes the next part of this member's own snapshots. Returns true if there is more to write.
    pub fn write_on(&mut self) -> Result<bool, StoreError> {
        let Some(mut first) = self.pending_snapshots.pop_front() else { return Ok(false) };
        // A newer snapshot was received in the meantime.
        if self.has_snapshot(first.group, first.meta.last.index) {
            self.abort(first)?;
            return Ok(!self.pending_snapshots.is_empty());
        }
        if first.writer.is_none() {
            first.writer = self.begin_own_snapshot(&first)?;
        }
        let Some(writer) = &mut first.writer else {
            self.skipped.insert(first.group, first.meta.last.index);
            return Ok(!self.pending_snapshots.is_empty());
        };
        if first.packs_written < first.packs.data.len() {
            match self.write_next_packs(&mut first) {
                Err(StoreError::Io { source, .. }) if is_full(&source) => self.skip(first)?,
                written => {
                    written?;
                    self.pending_snapshots.push_front(first);
                }
            }
            return Ok(!self.pending_snapshots.is_empty());
        }
        write_part(writer, &mut first.rest)?;
        if first.rest.has_remaining() {
            writer.sync()?;
            self.pending_snapshots.push_front(first);
            return Ok(true);
        }
        self.finish_snapshot(first.group, &first.meta, writer)?;
        self.sync()?;
        Ok(!self.pending_snapshots.is_empty())
    }

    /// Several if they are small, to keep up with the log.
    fn write_next_packs(&mut self, own: &mut PendingSnapshot<D::File>) -> Result<(), StoreError> {
        let mut left_bytes = self.settings.segment_bytes.min(PART_BYTES as u64) / 2;
        while left_bytes > 0
            && let Some((number, data)) = own.packs.data.get(own.packs_written)
        {
            self.write_pack(own.group, *number, data)?;
            own.packs_written += 1;
            left_bytes = left_bytes.saturating_sub(data.len() as u64);
        }
        Ok(())
    }

    pub(crate) fn has_pending_snapshots(&self) -> bool {
        !self.pending_snapshots.is_empty()
    }

    /// The last index of each group's newest snapshot.
    pub fn snapshots(&self) -> &BTreeMap<GroupId, Index> {
        &self.snapshots
    }

    pub(super) fn write_snapshot(
        &mut self,
        group: GroupId,
        meta: &SnapshotMeta,
        data: &Pieces,
    ) -> Result<(), StoreError> {
        if self.has_snapshot(group, meta.last.index) {
            return Ok(());
        }
        let mut writer = self.begin_snapshot(group, meta, data.len())?;
        let mut rest = data.clone();
        while rest.has_remaining() {
            write_part(&mut writer, &mut rest)?;
        }
        self.finish_snapshot(group, meta, &mut writer)
    }

    /// The space of the own snapshot that is being written.
    pub(super) fn unfinished_bytes(&self) -> u64 {
        let unfinished = self.pending_snapshots.front().filter(|first| first.writer.is_some());
        unfinished.map_or(0, |first| first.bytes_with(first.packs_written))
    }

    /// Frees that space.
    pub(super) fn skip_unfinished(&mut self) -> Result<(), StoreError> {
        let unfinished = self.pending_snapshots.pop_front_if(|first| first.writer.is_some());
        unfinished.map_or(Ok(()), |unfinished| self.skip(unfinished))
    }

    fn skip(&mut self, own: PendingSnapshot<D::File>) -> Result<(), StoreError> {
        self.skipped.insert(own.group, own.meta.last.index);
        self.abort(own)
    }

    fn abort(&self, own: PendingSnapshot<D::File>) -> Result<(), StoreError> {
        for (number, _) in &own.packs.data[..own.packs_written] {
            self.remove_pack(own.group, *number)?;
        }
        own.writer.map_or(Ok(()), |writer| writer.abort(&self.disk))
    }

    /// None if there is no room.
    fn begin_own_snapshot(
        &mut self,
        own: &PendingSnapshot<D::File>,
    ) -> Result<Option<SealedWriter<D::File>>, StoreError> {
        let old = self.snapshots.get(&own.group).map(|last| sealed::snapshot_name(own.group, *last));
        let measure = |name: String| {
            self.disk.open(&name).and_then(|file| file.len()).map_err(StoreError::io("measure", &name))
        };
        let old_bytes = old.map_or(Ok(0), measure)? + own.packs.replaced_bytes;
        if !self.space()?.fits(own.bytes_with(usize::MAX), old_bytes) {
            return Ok(None);
        }
        match self.begin_snapshot(own.group, &own.meta, own.rest.len()) {
            Err(StoreError::Io { source, .. }) if is_full(&source) => Ok(None),
            begun => begun.map(Some),
        }
    }

    /// Whether this snapshot or a newer one exists.
    fn has_snapshot(&self, group: GroupId, index: Index) -> bool {
        self.snapshots.get(&group).is_some_and(|newest| *newest >= index)
    }

    fn begin_snapshot(
        &mut self,
        group: GroupId,
        meta: &SnapshotMeta,
        data_bytes: usize,
    ) -> Result<SealedWriter<D::File>, StoreError> {
        let head = sealed::encode_snapshot_head(group, meta, data_bytes);
        let name = sealed::snapshot_name(group, meta.last.index);
        self.with_spare_space(|disk| SealedWriter::begin(disk, &name, &head, data_bytes as u64))
    }

    fn finish_snapshot(
        &mut self,
        group: GroupId,
        meta: &SnapshotMeta,
        writer: &mut SealedWriter<D::File>,
    ) -> Result<(), StoreError> {
        // Earlier records must be durable before the snapshot. They may include the hard state with its term.
        self.sync()?;
        writer.finish(&self.disk)?;
        self.append(&encode(&Body::SnapshotTaken { group, last: meta.last }))?;
        if let Some(older) = self.snapshots.insert(group, meta.last.index) {
            let name = sealed::snapshot_name(group, older);
            self.disk.remove(&name).map_err(StoreError::io("remove", &name))?;
        }
        self.free_segments()
    }
}

/// Combines small pieces, to save system calls.
pub(super) fn write_part<F: DiskFile>(
    writer: &mut SealedWriter<F>,
    rest: &mut Pieces,
) -> Result<(), StoreError> {
    let part = rest.split_to(PART_BYTES);
    let mut small = BytesMut::new();
    for piece in part.iter() {
        if piece.len() >= PART_BYTES / 16 {
            writer.write(&small)?;
            small.clear();
            writer.write(piece)?;
        } else {
            small.put_slice(piece);
        }
    }
    writer.write(&small)
}
