//! The files of [`crate::blobs`]. The engine knows which of them are needed.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;

use super::StoreError;
use super::log::Store;
use super::sealed::{self, SealedWriter};
use super::snapshots::write_part;
use crate::blobs::{Extent, Pack, pack};
use crate::disk::{Disk, DiskFile};
use crate::{GroupId, Pieces};

pub(super) const PREFIX: &str = "pack-";

fn name(group: GroupId, number: u64) -> String {
    format!("{PREFIX}{:05}-{number:020}", group.0)
}

impl<D: Disk> Store<D> {
    /// The bytes of each extent. A wrong checksum is an error.
    pub fn read(&self, extents: &[Extent]) -> Result<Vec<Bytes>, StoreError> {
        read(&self.disk, extents)
    }

    /// Durable when this returns.
    pub(super) fn write_pack(
        &mut self,
        group: GroupId,
        number: u64,
        data: &Pieces,
    ) -> Result<(), StoreError> {
        let name = name(group, number);
        let mut writer =
            self.with_spare_space(|disk| SealedWriter::begin(disk, &name, &[], data.len() as u64))?;
        let mut rest = data.clone();
        while !rest.is_empty() {
            write_part(&mut writer, &mut rest)?;
        }
        writer.finish(&self.disk)
    }

    /// Not synced: a pack that returns after a crash is removed again.
    pub(super) fn remove_pack(&self, group: GroupId, number: u64) -> Result<(), StoreError> {
        let name = name(group, number);
        match self.disk.remove(&name) {
            // It belonged to a snapshot that was skipped.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(StoreError::io("remove", &name)),
        }
    }
}

/// Reads and checks all packs, one at a time. Those of a group are in order of their numbers.
pub(super) fn open<D: Disk>(disk: &D, names: &[String]) -> Result<BTreeMap<GroupId, Vec<Pack>>, StoreError> {
    let mut packs: BTreeMap<GroupId, Vec<Pack>> = BTreeMap::new();
    for (group, numbers) in sealed::numbered(PREFIX, names) {
        for number in numbers {
            let name = name(group, number);
            let slots = pack::parse(&sealed::read_content(disk, &name)?).map_err(damaged(&name))?;
            packs.entry(group).or_default().push(Pack::new(group, number, slots));
        }
    }
    Ok(packs)
}

/// Extents that follow each other in a file are read together.
pub(crate) fn read<D: Disk>(disk: &D, extents: &[Extent]) -> Result<Vec<Bytes>, StoreError> {
    let follows = |one: &Extent, next: &Extent| {
        one.file == next.file && one.slot.offset + one.slot.bytes == next.slot.offset
    };
    let mut read = Vec::with_capacity(extents.len());
    for run in extents.chunk_by(follows) {
        let Extent { file, slot } = &run[0];
        let name = name(file.group, file.number);
        let mut bytes = vec![0; run.iter().map(|extent| extent.slot.bytes as usize).sum()];
        let offset = sealed::HEADER_BYTES as u64 + u64::from(slot.offset);
        disk.open(&name)
            .and_then(|file| file.read_at(offset, &mut bytes))
            .map_err(StoreError::io("read", &name))?;
        let mut rest = Bytes::from(bytes);
        for Extent { slot, .. } in run {
            let bytes = rest.split_to(slot.bytes as usize);
            if !pack::parse(&bytes).is_ok_and(|found| found[0].key == slot.key) {
                return Err(damaged(&name)(format!("the blobs at offset {} are invalid", slot.offset)));
            }
            read.push(bytes);
        }
    }
    Ok(read)
}

fn damaged(name: &str) -> impl FnOnce(String) -> StoreError {
    move |why| StoreError::Damaged(format!("{name}: {why}"))
}
