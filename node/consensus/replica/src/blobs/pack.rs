//! A pack is a sequence of blobs. It has the same bytes in a file, in a transfer and in a backup.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{GroupId, Pieces};

/// Before each blob: checksum 4 (of all that follows), length 4, key 8.
pub(crate) const HEAD_BYTES: usize = 16;

/// The place of a blob and its head in a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slot {
    pub(crate) key: u64,
    pub(crate) offset: u32,
    pub(crate) bytes: u32,
}

/// A pack on this member's disk. The file is removed when nothing refers to this any more.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PackFile {
    pub(crate) group: GroupId,
    pub(crate) number: u64,
    pub(crate) bytes: u32,
    first_key: u64,
    last_key: u64,
}

/// A file with the places of its blobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pack {
    pub(crate) file: Arc<PackFile>,
    pub(crate) slots: Vec<Slot>,
}

/// Whole blobs in a file.
#[derive(Clone, Debug)]
pub struct Extent {
    pub(crate) file: Arc<PackFile>,
    /// Has the key of the first blob.
    pub(crate) slot: Slot,
}

/// The bytes of a pack.
#[derive(Clone, Debug)]
pub enum Content {
    Memory { slots: Vec<Slot>, data: Pieces },
    Disk(Extent),
}

impl Pack {
    pub(crate) fn new(group: GroupId, number: u64, slots: Vec<Slot>) -> Self {
        let (first_key, last_key) = (slots.first().map_or(0, |slot| slot.key), last_key(&slots));
        let bytes = slots.last().map_or(0, |slot| slot.offset + slot.bytes);
        Self { file: Arc::new(PackFile { group, number, bytes, first_key, last_key }), slots }
    }
}

impl Extent {
    pub(crate) fn whole(file: &Arc<PackFile>) -> Self {
        Self { file: Arc::clone(file), slot: Slot { key: file.first_key, offset: 0, bytes: file.bytes } }
    }
}

impl Content {
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Memory { data, .. } => data.len() as u64,
            Self::Disk(extent) => extent.slot.bytes.into(),
        }
    }

    pub(crate) fn last_key(&self) -> u64 {
        match self {
            Self::Memory { slots, .. } => last_key(slots),
            Self::Disk(extent) => extent.file.last_key,
        }
    }
}

fn last_key(slots: &[Slot]) -> u64 {
    slots.last().map_or(0, |slot| slot.key)
}

/// Takes blobs until the pack has `pack_bytes`. None if there are none. Their keys must increase.
pub(crate) fn fill<'a>(
    blobs: &mut impl Iterator<Item = (&'a u64, &'a Bytes)>,
    pack_bytes: u64,
) -> Option<(Vec<Slot>, Pieces)> {
    // A blob is a part of a command, which fits into a frame.
    let narrow = |bytes: usize| u32::try_from(bytes).unwrap_or(u32::MAX);
    let (mut slots, mut data, mut heads) = (Vec::new(), Pieces::default(), BytesMut::new());
    while (data.len() as u64) < pack_bytes
        && let Some((key, blob)) = blobs.next()
    {
        slots.push(Slot { key: *key, offset: narrow(data.len()), bytes: narrow(HEAD_BYTES + blob.len()) });
        if heads.capacity() < HEAD_BYTES {
            heads.reserve(256 * HEAD_BYTES);
        }
        heads.put_u32_le(0);
        heads.put_u32_le(narrow(blob.len()));
        heads.put_u64_le(*key);
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&heads[4..]), blob);
        heads[..4].copy_from_slice(&checksum.to_le_bytes());
        data.push(heads.split().freeze());
        data.push(blob.clone());
    }
    (!slots.is_empty()).then_some((slots, data))
}

/// Checks all blobs. The error has the offset of the first invalid one.
pub(crate) fn parse(pack: &[u8]) -> Result<Vec<Slot>, String> {
    let (mut slots, mut offset) = (Vec::<Slot>::new(), 0);
    while offset < pack.len() || slots.is_empty() {
        let follows = |slot: &Slot| slots.last().is_none_or(|last| last.key < slot.key);
        let slot = slot_at(pack, offset).filter(follows);
        let slot = slot.ok_or_else(|| format!("the blob at offset {offset} is invalid"))?;
        offset += slot.bytes as usize;
        slots.push(slot);
    }
    Ok(slots)
}

fn slot_at(pack: &[u8], offset: usize) -> Option<Slot> {
    let mut head = pack.get(offset..offset + HEAD_BYTES)?;
    let (checksum, length, key) = (head.get_u32_le(), head.get_u32_le(), head.get_u64_le());
    let end = u32::try_from(offset + HEAD_BYTES).ok()?.checked_add(length)?;
    let is_intact = crc32c::crc32c(pack.get(offset + 4..end as usize)?) == checksum;
    let offset = u32::try_from(offset).ok()?;
    is_intact.then_some(Slot { key, offset, bytes: end - offset })
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_map;
    use proptest::prelude::*;

    use super::*;
    use crate::generated::{self, bytes, damage, within};

    proptest! {
        #![proptest_config(generated::config(500))]

        #[test]
        fn a_pack_is_read_back_and_a_damaged_one_gives_no_other_blob(
            blobs in btree_map(any::<u64>(), bytes(), 1..8), damage in damage(),
        ) {
            let (slots, data) = fill(&mut blobs.iter(), u64::MAX).unwrap();
            let data = data.joined();
            prop_assert_eq!(parse(&data), Ok(slots));
            let damaged = damage.of(&data);
            within(8192 + 64 * damaged.len(), || drop(parse(&damaged)));
            for Slot { key, offset, bytes } in parse(&damaged).unwrap_or_default() {
                let found = &damaged[offset as usize + HEAD_BYTES..(offset + bytes) as usize];
                prop_assert_eq!(blobs.get(&key).map(|blob| &blob[..]), Some(found));
            }
        }
    }
}
