//! Files that exist completely or not at all: the identity, snapshots and packs. They are written under a temporary
//! name, synced and renamed.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quartet_raft::{Index, MemberId, SnapshotMeta};

use super::{Identity, Recovery, StoreError};
use crate::GroupId;
use crate::disk::{Disk, DiskFile};
use crate::wire::codec::{Coded, Malformed, Reader, coded_structs, decode, encode, write_count};

pub(super) const IDENTITY: &str = "identity";
pub(super) const FOUNDING: &str = "founding";
/// Files with this suffix may be incomplete.
pub(super) const TEMPORARY: &str = ".tmp";
pub(super) const SNAPSHOT_PREFIX: &str = "snapshot-";
const MAGIC: u64 = u64::from_le_bytes(*b"QRTSEAL\n");
/// magic 8, checksum 4, length 8
pub(super) const HEADER_BYTES: usize = 20;

/// The plan for creating a cluster without an operator. Stored, so that the same plan is used after a crash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FoundingPlan {
    pub(crate) cluster: u128,
    pub(crate) members: Vec<(MemberId, String)>,
}

coded_structs! {
    Recovery { term, time_us, address }
    FoundingPlan { cluster, members }
}

/// A recovery has no tag, so that earlier versions can read every identity without one.
impl Coded for Identity {
    fn write(&self, out: &mut BytesMut) {
        ((self.id, self.cluster), (self.groups, self.boots)).write(out);
        if let Some(recovery) = &self.recovery {
            recovery.write(out);
        }
    }

    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        let ((id, cluster), (groups, boots)) = Coded::read(from)?;
        let recovery = if from.is_empty() { None } else { Some(Coded::read(from)?) };
        Ok(Self { id, cluster, groups, boots, recovery })
    }
}

pub(crate) fn write_founding<D: Disk>(disk: &D, plan: &FoundingPlan) -> Result<(), StoreError> {
    write(disk, FOUNDING, plan)
}

/// None if there is no valid plan. The members reject a new plan if they have received another one.
pub(crate) fn read_founding<D: Disk>(disk: &D) -> Result<Option<FoundingPlan>, StoreError> {
    let names = disk.list().map_err(StoreError::io("list", "the directory"))?;
    if !names.iter().any(|name| name == FOUNDING) {
        return Ok(None);
    }
    match read(disk, FOUNDING) {
        Ok(plan) => Ok(Some(plan)),
        Err(StoreError::Damaged(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

pub(crate) fn remove_founding<D: Disk>(disk: &D) -> Result<(), StoreError> {
    disk.remove(FOUNDING).map_err(StoreError::io("remove", FOUNDING))?;
    disk.sync_names().map_err(StoreError::io("sync the removal of", FOUNDING))
}

pub(super) fn snapshot_name(group: GroupId, index: Index) -> String {
    format!("{SNAPSHOT_PREFIX}{:05}-{:020}", group.0, index.0)
}

/// The numbers of all files with this prefix by group, in order.
pub(super) fn numbered(prefix: &str, names: &[String]) -> BTreeMap<GroupId, Vec<u64>> {
    let mut found: BTreeMap<GroupId, Vec<u64>> = BTreeMap::new();
    for name in names {
        if let Some((group, number)) = name.strip_prefix(prefix).and_then(|rest| rest.split_once('-'))
            && let (Ok(group), Ok(number)) = (group.parse(), number.parse())
        {
            found.entry(GroupId(group)).or_default().push(number);
        }
    }
    for numbers in found.values_mut() {
        numbers.sort_unstable();
    }
    found
}

pub(super) fn encode_snapshot_head(group: GroupId, meta: &SnapshotMeta, data_bytes: usize) -> BytesMut {
    let mut head = encode(&group);
    meta.write(&mut head);
    write_count(&mut head, data_bytes);
    head
}

pub(super) fn read_snapshot<D: Disk>(
    disk: &D,
    group: GroupId,
    index: Index,
) -> Result<(SnapshotMeta, Bytes), StoreError> {
    let name = snapshot_name(group, index);
    let (of, (meta, data)): (GroupId, (SnapshotMeta, Bytes)) = read(disk, &name)?;
    if of != group || meta.last.index != index {
        return Err(StoreError::Damaged(format!("{name} contains a snapshot of another group or index")));
    }
    Ok((meta, data))
}

pub(super) fn write<D: Disk>(disk: &D, name: &str, content: &impl Coded) -> Result<(), StoreError> {
    SealedWriter::begin(disk, name, &encode(content), 0)?.finish(disk)
}

/// Writes a file: first the content, then the header with the checksum, then the final name.
pub(super) struct SealedWriter<F> {
    name: String,
    file: F,
    checksum: u32,
    written: u64,
}

impl<F: DiskFile> SealedWriter<F> {
    /// `more_bytes`: size of the data that will be written after `head`.
    pub(super) fn begin<D: Disk<File = F>>(
        disk: &D,
        name: &str,
        head: &[u8],
        more_bytes: u64,
    ) -> Result<Self, StoreError> {
        let temporary = format!("{name}{TEMPORARY}");
        let size_bytes = HEADER_BYTES as u64 + head.len() as u64 + more_bytes;
        let file = disk.create(&temporary, size_bytes).map_err(StoreError::io("create", &temporary))?;
        let mut writer = Self { name: name.to_owned(), file, checksum: 0, written: 0 };
        writer.write(head)?;
        Ok(writer)
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        let offset = HEADER_BYTES as u64 + self.written;
        self.file.write_at(offset, bytes).map_err(StoreError::io("write", &self.name))?;
        self.checksum = crc32c::crc32c_append(self.checksum, bytes);
        self.written += bytes.len() as u64;
        Ok(())
    }

    /// Called in between, so that the final sync is short.
    pub(super) fn sync(&mut self) -> Result<(), StoreError> {
        self.file.sync().map_err(StoreError::io("sync", &self.name))
    }

    pub(super) fn abort<D: Disk<File = F>>(self, disk: &D) -> Result<(), StoreError> {
        disk.remove(&format!("{}{TEMPORARY}", self.name)).map_err(StoreError::io("remove", &self.name))
    }

    pub(super) fn finish<D: Disk<File = F>>(&mut self, disk: &D) -> Result<(), StoreError> {
        let mut header = BytesMut::with_capacity(HEADER_BYTES);
        header.put_u64_le(MAGIC);
        header.put_u32_le(self.checksum);
        header.put_u64_le(self.written);
        self.file.write_at(0, &header).map_err(StoreError::io("write", &self.name))?;
        self.sync()?;
        let temporary = format!("{}{TEMPORARY}", self.name);
        disk.rename(&temporary, &self.name).map_err(StoreError::io("rename to", &self.name))?;
        disk.sync_names().map_err(StoreError::io("sync the name of", &self.name))
    }
}

/// Reads an existing file. Invalid content means that the disk is damaged.
pub(super) fn read<D: Disk, T: Coded>(disk: &D, name: &str) -> Result<T, StoreError> {
    decode(read_content(disk, name)?)
        .map_err(|why| StoreError::Damaged(format!("{name} cannot be decoded: {why}")))
}

pub(super) fn read_content<D: Disk>(disk: &D, name: &str) -> Result<Bytes, StoreError> {
    let damaged = |why: String| StoreError::Damaged(format!("{name} {why}"));
    let bytes = read_whole(disk, name)?;
    let mut header = &bytes[..];
    if bytes.len() < HEADER_BYTES || header.get_u64_le() != MAGIC {
        return Err(damaged("has an invalid header (offset 0)".to_owned()));
    }
    let checksum = header.get_u32_le();
    let body = bytes.slice(HEADER_BYTES..);
    if header.get_u64_le() != body.len() as u64 || crc32c::crc32c(&body) != checksum {
        return Err(damaged(format!("has a wrong checksum (offset {HEADER_BYTES})")));
    }
    Ok(body)
}

pub(super) fn read_whole<D: Disk>(disk: &D, name: &str) -> Result<Bytes, StoreError> {
    let file = disk.open(name).map_err(StoreError::io("open", name))?;
    let length = file.len().map_err(StoreError::io("measure", name))?;
    let mut bytes = vec![0; usize::try_from(length).unwrap_or(usize::MAX)];
    file.read_at(0, &mut bytes).map_err(StoreError::io("read", name))?;
    Ok(bytes.into())
}
