//! Several small blocks in one byte string, for the journal and between members.
//!
//! Each record has the length of the content (4 bytes, little endian), the key (16), the content, and the XXH3-64 of all
//! that (8).

use bytes::{Buf, BufMut, Bytes};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

/// Blocks up to this size share their syncs and messages.
pub(crate) const SMALL_BYTES: usize = 64 << 10;
/// Blocks in one message between members.
pub(crate) const BATCH_BLOCKS: usize = 64;
pub(crate) const BATCH_BYTES_MAX: usize = BATCH_BLOCKS * (HEAD_BYTES + SMALL_BYTES + 8);
const HEAD_BYTES: usize = 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SmallBlock {
    pub(crate) key: Uuid,
    pub(crate) content: Bytes,
}

pub(crate) fn encode<'a>(blocks: impl Iterator<Item = &'a SmallBlock>) -> Vec<u8> {
    let mut batch = Vec::new();
    for SmallBlock { key, content } in blocks {
        let start = batch.len();
        batch.put_uint_le(content.len() as u64, 4);
        batch.put_slice(key.as_bytes());
        batch.put_slice(content);
        batch.put_u64_le(xxh3_64(&batch[start..]));
    }
    batch
}

/// Takes blocks up to the first record that is incomplete or damaged, which stays in `batch`.
pub(crate) fn decode(batch: &mut Bytes) -> Vec<SmallBlock> {
    std::iter::from_fn(|| {
        let length = usize::try_from(u32::from_le_bytes(*batch.first_chunk()?)).ok();
        let (record, rest) = batch.split_at_checked(HEAD_BYTES + length.filter(|it| *it <= SMALL_BYTES)?)?;
        if *rest.first_chunk()? != xxh3_64(record).to_le_bytes() {
            return None;
        }
        let (key, end) = (Uuid::from_slice(&record[4..HEAD_BYTES]).ok()?, record.len());
        let content = batch.slice(HEAD_BYTES..end);
        batch.advance(end + 8);
        Some(SmallBlock { key, content })
    })
    .collect()
}
