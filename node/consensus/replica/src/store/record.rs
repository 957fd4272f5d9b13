//! Records of the log. Each has a checksum, a sequence number, and the number up to which all records were durable when
//! it was written. That number shows whether an invalid record was ever acknowledged.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quartet_raft::{Entry, HardState, Position};

use super::segment::HEADER_BYTES as SEGMENT_HEADER_BYTES;
use crate::GroupId;
use crate::wire::codec::{Coded, Malformed, Reader, coded_enum, encode, write_list};

/// magic 4, checksum 4, length 4, sequence 8, durable 8
const HEADER_BYTES: usize = 28;
const MAGIC: u32 = u32::from_le_bytes(*b"qREC");
/// Limits the places where a search must look for records.
const ALIGNMENT: usize = 8;

/// The position of a record is part of its checksum, so that a copy elsewhere, for example in a payload, is not a valid
/// record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    pub(super) segment: u64,
    pub(super) offset: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Framed {
    pub(super) sequence: u64,
    pub(super) durable: u64,
    pub(super) body: Bytes,
    /// Offset of the next record.
    pub(super) end: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Body {
    HardState {
        group: GroupId,
        state: HardState,
    },
    Entries {
        group: GroupId,
        entries: Vec<Entry>,
    },
    /// The group's snapshot at `last` is on disk in its own file.
    SnapshotTaken {
        group: GroupId,
        last: Position,
    },
}

coded_enum! { Body, "record type",
    0 = HardState { group, state }
    1 = Entries { group, entries }
    2 = SnapshotTaken { group, last }
}

pub(super) fn framed_bytes(body_bytes: usize) -> usize {
    (HEADER_BYTES + body_bytes).next_multiple_of(ALIGNMENT)
}

/// Appends a record to `out`. It must be written at `place`.
pub(super) fn frame(out: &mut BytesMut, place: Place, sequence: u64, durable: u64, body: &[u8]) {
    let start = out.len();
    out.reserve(framed_bytes(body.len()));
    out.put_u32_le(MAGIC);
    out.put_u32_le(0);
    // Bounded by the size of a segment (see `Store::append`).
    out.put_u32_le(u32::try_from(body.len()).unwrap_or(u32::MAX));
    out.put_u64_le(sequence);
    out.put_u64_le(durable);
    out.extend_from_slice(body);
    let checksum = checksum(place, &out[start + 8..]);
    out[start + 4..start + 8].copy_from_slice(&checksum.to_le_bytes());
    out.resize(start + framed_bytes(body.len()), 0);
}

/// The record at this place, if it is complete and valid.
pub(super) fn read(segment: &[u8], place: Place) -> Option<Framed> {
    let rest = segment.get(place.offset..)?;
    let mut header = rest.get(..HEADER_BYTES)?;
    if header.get_u32_le() != MAGIC {
        return None;
    }
    let expected = header.get_u32_le();
    let length = usize::try_from(header.get_u32_le()).ok()?;
    let sequence = header.get_u64_le();
    let durable = header.get_u64_le();
    let body = rest.get(HEADER_BYTES..HEADER_BYTES.checked_add(length)?)?;
    if checksum(place, &rest[8..HEADER_BYTES + length]) != expected {
        return None;
    }
    let end = place.offset + framed_bytes(length);
    Some(Framed { sequence, durable, body: Bytes::copy_from_slice(body), end })
}

/// Finds a valid record, at or after `from`, that proves that record `sequence` was durable.
pub(super) fn find_proof(segment: &[u8], from: Place, sequence: u64) -> Option<usize> {
    let first = from.offset.max(SEGMENT_HEADER_BYTES).next_multiple_of(ALIGNMENT);
    (first..segment.len()).step_by(ALIGNMENT).find(|offset| {
        read(segment, Place { offset: *offset, ..from }).is_some_and(|found| found.durable >= sequence)
    })
}

pub(super) fn encode_hard_state(group: GroupId, state: &HardState) -> BytesMut {
    encode(&Body::HardState { group, state: *state })
}

/// Encodes [`Body::Entries`] without copying the entries.
pub(super) fn encode_entries(group: GroupId, entries: &[Entry]) -> BytesMut {
    let mut out = encode(&(1_u8, group));
    write_list(&mut out, entries.iter());
    out
}

fn checksum(place: Place, bytes: &[u8]) -> u32 {
    let seed = crc32c::crc32c(&place.segment.to_le_bytes());
    let seed = crc32c::crc32c_append(seed, &(place.offset as u64).to_le_bytes());
    crc32c::crc32c_append(seed, bytes)
}
