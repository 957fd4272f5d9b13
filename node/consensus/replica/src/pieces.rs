//! A large byte string, such as a snapshot, in several buffers.

use std::collections::VecDeque;

use bytes::buf::UninitSlice;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;

/// Smaller fields are copied into shared pieces.
const SHARED_BYTES_MIN: usize = 1 << 10;
/// Maximum size of a piece that is filled by copying.
const COPIED_BYTES: usize = 256 << 10;

/// A byte string that is the concatenation of its pieces. Clones share the pieces.
#[derive(Clone, Debug, Default)]
pub struct Pieces {
    pieces: VecDeque<Bytes>,
    len: usize,
}

impl Pieces {
    /// Encodes a message without copying its large fields, if they are `Bytes`. The result has the same bytes as a
    /// normal encoding.
    pub fn encoded(message: &impl Message) -> Self {
        let mut buffer = PieceBuffer::default();
        message.encode_raw(&mut buffer);
        buffer.finish()
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn push(&mut self, piece: Bytes) {
        self.len += piece.len();
        if !piece.is_empty() {
            self.pieces.push_back(piece);
        }
    }

    pub fn extend(&mut self, pieces: Self) {
        self.len += pieces.len;
        self.pieces.extend(pieces.pieces);
    }

    pub fn iter(&self) -> impl Iterator<Item = &Bytes> {
        self.pieces.iter()
    }

    /// Removes and returns the first `len` bytes, or all if there are fewer.
    #[must_use]
    pub fn split_to(&mut self, len: usize) -> Self {
        let mut first = Self::default();
        while first.len < len
            && let Some(piece) = self.pieces.front_mut()
        {
            let part = piece.split_to((len - first.len).min(piece.len()));
            if piece.is_empty() {
                self.pieces.pop_front();
            }
            self.len -= part.len();
            first.push(part);
        }
        first
    }

    /// Returns `len` bytes from `offset` on, or fewer at the end.
    pub fn part(&self, offset: usize, len: usize) -> Bytes {
        let (mut before, mut part) = (0, Self::default());
        for piece in &self.pieces {
            let from = offset.saturating_sub(before).min(piece.len());
            let to = (offset + len).saturating_sub(before).min(piece.len());
            part.push(piece.slice(from..to));
            before += piece.len();
            if before >= offset + len {
                break;
            }
        }
        part.joined()
    }

    /// Joins the pieces in one buffer. Copies unless there is only one piece.
    pub fn joined(mut self) -> Bytes {
        self.copy_to_bytes(self.len)
    }
}

impl From<Bytes> for Pieces {
    fn from(whole: Bytes) -> Self {
        let mut pieces = Self::default();
        pieces.push(whole);
        pieces
    }
}

impl From<Vec<u8>> for Pieces {
    fn from(whole: Vec<u8>) -> Self {
        Bytes::from(whole).into()
    }
}

impl PartialEq for Pieces {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.clone().joined() == other.clone().joined()
    }
}

impl Eq for Pieces {}

/// Reading consumes the pieces and frees each one.
impl Buf for Pieces {
    fn remaining(&self) -> usize {
        self.len
    }

    fn chunk(&self) -> &[u8] {
        self.pieces.front().map_or(&[], |piece| piece)
    }

    fn advance(&mut self, count: usize) {
        assert!(count <= self.len, "cannot skip {count} of {} bytes", self.len);
        self.len -= count;
        let mut left = count;
        while let Some(piece) = self.pieces.front_mut() {
            if left < piece.len() {
                piece.advance(left);
                return;
            }
            left -= piece.len();
            self.pieces.pop_front();
        }
    }

    /// Does not copy if the bytes are in one piece.
    fn copy_to_bytes(&mut self, len: usize) -> Bytes {
        assert!(len <= self.len, "cannot read {len} of {} bytes", self.len);
        if let Some(first) = self.pieces.front()
            && len <= first.len()
        {
            let part = first.slice(..len);
            self.advance(len);
            return part;
        }
        let mut copy = BytesMut::with_capacity(len);
        copy.put(self.take(len));
        copy.freeze()
    }
}

/// The output buffer for prost.
#[derive(Default)]
struct PieceBuffer {
    done: Pieces,
    copied: BytesMut,
}

impl PieceBuffer {
    fn finish(mut self) -> Pieces {
        self.done.push(self.copied.split().freeze());
        self.done
    }
}

#[allow(unsafe_code, reason = "BufMut is an unsafe trait")]
// SAFETY: all required methods forward to `BytesMut`.
unsafe impl BufMut for PieceBuffer {
    fn remaining_mut(&self) -> usize {
        self.copied.remaining_mut()
    }

    unsafe fn advance_mut(&mut self, count: usize) {
        // SAFETY: guaranteed by the caller.
        unsafe { self.copied.advance_mut(count) }
    }

    fn chunk_mut(&mut self) -> &mut UninitSlice {
        self.copied.chunk_mut()
    }

    fn put<T: Buf>(&mut self, mut source: T) {
        if source.remaining() < SHARED_BYTES_MIN {
            self.copied.put(source);
            return;
        }
        self.done.push(self.copied.split().freeze());
        // Does not copy a `Bytes`.
        self.done.push(source.copy_to_bytes(source.remaining()));
    }

    fn put_slice(&mut self, source: &[u8]) {
        if self.copied.len() + source.len() > COPIED_BYTES {
            self.done.push(self.copied.split().freeze());
            self.copied.reserve(COPIED_BYTES);
        }
        self.copied.extend_from_slice(source);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, PartialEq, prost::Message)]
    struct Item {
        #[prost(string, tag = "1")]
        name: String,
        #[prost(bytes = "bytes", tag = "2")]
        body: Bytes,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    struct Items {
        #[prost(message, repeated, tag = "1")]
        items: Vec<Item>,
        #[prost(uint64, tag = "2")]
        last: u64,
    }

    fn items() -> Items {
        let sizes = [0, 1, 1000, SHARED_BYTES_MIN, 300_000, 5, 2_000_000];
        let items = sizes.iter().map(|size| Item {
            name: format!("{size}"),
            body: (0..*size).map(|byte| byte.to_le_bytes()[0]).collect::<Vec<u8>>().into(),
        });
        Items { items: items.cycle().take(50).collect(), last: 7 }
    }

    #[test]
    fn a_message_in_pieces_has_the_same_bytes_and_shares_large_fields() {
        let items = items();
        let pieces = Pieces::encoded(&items);
        assert_eq!(pieces.clone().joined(), items.encode_to_vec());
        let large = &items.items[6].body;
        assert!(pieces.iter().any(|piece| piece.as_ptr() == large.as_ptr()), "the large field was copied");
        let read = Items::decode(pieces).unwrap();
        assert_eq!(read.items[6].body.as_ptr(), large.as_ptr());
        assert_eq!(read, items);
    }

    #[test]
    fn any_part_can_be_read() {
        let mut pieces = Pieces::default();
        for piece in [&b"ab"[..], b"", b"cde", b"f"] {
            pieces.push(Bytes::from_static(piece));
        }
        let whole = b"abcdef";
        for offset in 0..=whole.len() {
            for len in 0..=whole.len() {
                let end = (offset + len).min(whole.len());
                assert_eq!(pieces.part(offset, len), whole[offset..end], "{len} from {offset}");
            }
        }
        let mut read = pieces;
        assert_eq!((read.copy_to_bytes(4), read.get_u8(), read.remaining()), ("abcd".into(), b'e', 1));
    }
}
