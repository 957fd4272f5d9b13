//! Cuts a byte stream into chunks.

use bytes::{Bytes, BytesMut};

use super::CHUNK_BYTES;

/// All chunks except the last are full.
#[derive(Debug, Default)]
pub struct Chunks {
    gathered: BytesMut,
    /// A chunk was full before, so the next one is allocated whole instead of growing.
    is_long: bool,
}

impl Chunks {
    /// Takes bytes from `piece` until a chunk is full. The rest stays in `piece`.
    pub fn add(&mut self, piece: &mut Bytes) -> Option<Bytes> {
        let missing = CHUNK_BYTES - self.gathered.len();
        if self.is_long {
            self.gathered.reserve(missing);
        }
        self.is_long |= piece.len() >= missing;
        self.gathered.extend_from_slice(&piece.split_to(missing.min(piece.len())));
        (self.gathered.len() == CHUNK_BYTES).then(|| self.gathered.split().freeze())
    }

    /// The last chunk, if it has any bytes.
    pub fn rest(self) -> Option<Bytes> {
        (!self.gathered.is_empty()).then(|| self.gathered.freeze())
    }
}
