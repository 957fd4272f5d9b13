//! The bytes of a transfer: a list of packs, the packs, and the snapshot. Without blobs, only the snapshot.
//!
//! Both sides have one pack in memory at a time. The receiver skips the packs whose blobs it has, by acknowledging
//! them.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::Pieces;
use crate::blobs::{Content, Extent};

/// The first byte of the list. No protobuf message starts with it. The number of packs follows (4 bytes), then the last
/// key and the size of each.
const LIST: u8 = 0;
const LIST_HEAD_BYTES: usize = 5;
const LISTED_BYTES: usize = 16;

#[derive(Default)]
pub(super) struct Source {
    /// The parts of the stream, with the offsets at which they end.
    parts: Vec<(u64, Content)>,
    /// The last pack that was read, with its number.
    read: Option<(u64, Bytes)>,
    is_reading: bool,
}

pub(super) enum Next {
    Send(Bytes),
    Read(Extent),
    Wait,
}

impl Source {
    /// `packs`: in order of their last keys.
    pub(super) fn new(packs: Vec<Content>, snapshot: Pieces) -> Self {
        let mut list = BytesMut::new();
        if !packs.is_empty() {
            list.put_u8(LIST);
            list.put_u32_le(u32::try_from(packs.len()).unwrap_or(u32::MAX));
        }
        for pack in &packs {
            list.put_u64_le(pack.last_key());
            list.put_u64_le(pack.bytes());
        }

        let plain = |data| [Content::Memory { slots: Vec::new(), data }];
        let parts = plain(list.freeze().into()).into_iter().chain(packs).chain(plain(snapshot));
        let parts = parts.scan(0, |end, part| {
            *end += part.bytes();
            Some((*end, part))
        });
        Self { parts: parts.collect(), ..Self::default() }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.parts.last().map_or(0, |(end, _)| *end)
    }

    /// A chunk does not go past the end of a part.
    pub(super) fn next(&mut self, offset: u64, bytes_max: usize) -> Next {
        let at = self.parts.partition_point(|(end, _)| *end <= offset);
        let Some((end, part)) = self.parts.get(at) else { return Next::Wait };
        let from = usize::try_from(offset + part.bytes() - end).unwrap_or(usize::MAX);
        match (part, &self.read) {
            (Content::Memory { data, .. }, _) => Next::Send(data.part(from, bytes_max)),
            (Content::Disk(extent), Some((number, data))) if extent.file.number == *number => {
                Next::Send(data.slice(from..data.len().min(from + bytes_max)))
            }
            (Content::Disk(_), _) if std::mem::replace(&mut self.is_reading, true) => Next::Wait,
            (Content::Disk(extent), _) => Next::Read(extent.clone()),
        }
    }

    pub(super) fn was_read(&mut self, number: u64, pack: Bytes) {
        self.read = Some((number, pack));
        self.is_reading = false;
    }
}

#[derive(Default)]
pub(super) struct Sink {
    /// Bytes before `buffer`.
    passed: u64,
    buffer: Pieces,
    /// Sizes of the packs to come. None until the list is complete.
    packs: Option<VecDeque<u64>>,
}

impl Sink {
    pub(super) fn received(&self) -> u64 {
        self.passed + self.buffer.len() as u64
    }

    /// Bytes that need no further space on disk. None until it is known which packs are skipped.
    pub(super) fn passed(&self) -> Option<u64> {
        self.packs.as_ref().map(|_| self.passed)
    }

    pub(super) fn buffered(&self) -> u64 {
        self.buffer.len() as u64
    }

    /// Returns the packs that are complete now. The receiver has all blobs up to `known_key`.
    pub(super) fn push(&mut self, chunk: Bytes, known_key: Option<u64>) -> Vec<Bytes> {
        self.buffer.push(chunk);
        if self.packs.is_none() {
            self.packs = self.take_list(known_key);
        }
        let mut complete = Vec::new();
        while let Some(packs) = &mut self.packs
            && let Some(bytes) = packs.pop_front_if(|bytes| *bytes <= self.buffer.len() as u64)
        {
            complete.push(self.pass(bytes).joined());
        }
        complete
    }

    /// What follows the packs.
    pub(super) fn take_snapshot(&mut self) -> Pieces {
        std::mem::take(&mut self.buffer)
    }

    fn take_list(&mut self, known_key: Option<u64>) -> Option<VecDeque<u64>> {
        let mut head = self.buffer.part(0, LIST_HEAD_BYTES);
        if head.try_get_u8().ok()? != LIST {
            return Some(VecDeque::new());
        }

        let list_bytes =
            LIST_HEAD_BYTES as u64 + u64::from(head.try_get_u32_le().ok()?) * LISTED_BYTES as u64;
        if self.buffered() < list_bytes {
            return None;
        }

        let mut list = self.pass(list_bytes);
        let mut packs = VecDeque::new();
        list.advance(LIST_HEAD_BYTES);
        while list.has_remaining() {
            let last_key = list.get_u64_le();
            let bytes = list.get_u64_le();
            if packs.is_empty() && Some(last_key) <= known_key {
                drop(self.pass(bytes));
            } else {
                packs.push_back(bytes);
            }
        }
        Some(packs)
    }

    /// Also passes bytes that have not arrived.
    fn pass(&mut self, bytes: u64) -> Pieces {
        self.passed = self.passed.saturating_add(bytes);
        self.buffer.split_to(usize::try_from(bytes).unwrap_or(usize::MAX))
    }
}
