//! Reading a block.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use bytes::BytesMut;

use super::{BlockError, CHUNK_BYTES, Digests, blocking, cached};

/// Ends every block. Another format needs another mark.
pub(super) const FORMAT_MARK: &[u8; 8] = b"QBLOCK01";

/// A shorter file is read whole when it is opened.
const READ_AT_ONCE_BYTES: u64 = 17 << 10;

#[derive(Debug)]
pub struct Block {
    content: Content,
    size_bytes: u64,
    digests: Digests,
}

#[derive(Debug)]
enum Content {
    InFile(File),
    /// See [`cached::open`].
    InCache(File),
    Read(Vec<u8>),
}

impl Block {
    pub(super) fn open(file: File) -> Result<Self, BlockError> {
        Self::parse(file, Content::InFile, read_at)
    }

    /// None if it would have to wait for the disk, and after any error.
    pub(super) fn open_cached(path: &Path) -> Option<Self> {
        let read = |file: &File, buffer: &mut [u8], from| {
            cached::read(file, buffer, from).then_some(()).ok_or(BlockError::NotFound)
        };
        Self::parse(cached::open(path)?, Content::InCache, read).ok()
    }

    fn parse(
        file: File,
        large: fn(File) -> Content,
        read_at: impl Fn(&File, &mut [u8], u64) -> Result<(), BlockError>,
    ) -> Result<Self, BlockError> {
        let length = file.metadata().map_err(BlockError::io("open"))?.len();
        let size_bytes = size_of_content(length).ok_or(BlockError::Damaged("invalid length"))?;
        let from = if length <= READ_AT_ONCE_BYTES { 0 } else { size_bytes };
        let mut read = vec![0; usize::try_from(length - from).unwrap_or(usize::MAX)];
        read_at(&file, &mut read, from)?;
        if read.split_off(read.len() - FORMAT_MARK.len()) != FORMAT_MARK {
            return Err(BlockError::Damaged("format mark not found"));
        }
        let table = read.split_off(usize::try_from(size_bytes - from).unwrap_or(0));
        let content = if from == 0 { Content::Read(read) } else { large(file) };
        Ok(Self { content, size_bytes, digests: Digests::of_bytes(table) })
    }

    /// Size of the user's content.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    pub fn digests(&self) -> &Digests {
        &self.digests
    }

    pub(crate) fn chunks(&self) -> Range<u64> {
        0..self.size_bytes.div_ceil(CHUNK_BYTES as u64)
    }

    /// Returns the chunk unchecked; the caller compares its checksum. The buffer is allocated here and not on the
    /// blocking thread, because the allocator would keep memory for each of hundreds of threads.
    pub async fn chunk(self: &Arc<Self>, number: u64) -> Result<BytesMut, BlockError> {
        self.chunk_into(BytesMut::new(), number).await
    }

    /// The same with a used buffer, which need not be cleared. It is no `Vec`, because converting a sent chunk to one
    /// moves its bytes onto themselves, which musl does one byte at a time.
    pub(crate) async fn chunk_into(
        self: &Arc<Self>,
        buffer: BytesMut,
        number: u64,
    ) -> Result<BytesMut, BlockError> {
        let mut buffer = self.sized(buffer, number);
        match &self.content {
            Content::Read(_) => self.fill(buffer, number),
            Content::InCache(file) if cached::read(file, &mut buffer, offset(number)) => Ok(buffer),
            Content::InCache(_) | Content::InFile(_) => {
                let block = Arc::clone(self);
                blocking(move || block.fill(buffer, number)).await
            }
        }
    }

    /// The same, but it blocks.
    pub(super) fn read_chunk(&self, number: u64) -> Result<BytesMut, BlockError> {
        self.fill(self.sized(BytesMut::new(), number), number)
    }

    /// Whether all chunks match their checksums. Blocks.
    pub(super) fn is_good(&self) -> bool {
        self.chunks().all(|number| self.read_chunk(number).is_ok_and(|it| self.digests.matches(number, &it)))
    }

    fn sized(&self, mut buffer: BytesMut, number: u64) -> BytesMut {
        let length = self.size_bytes.saturating_sub(offset(number));
        buffer.resize(usize::try_from(length).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES), 0);
        buffer
    }

    fn fill(&self, mut buffer: BytesMut, number: u64) -> Result<BytesMut, BlockError> {
        match &self.content {
            Content::InFile(file) | Content::InCache(file) => read_at(file, &mut buffer, offset(number))?,
            Content::Read(content) if number == 0 => buffer.copy_from_slice(content),
            Content::Read(_) => {}
        }
        Ok(buffer)
    }
}

fn offset(chunk: u64) -> u64 {
    chunk.saturating_mul(CHUNK_BYTES as u64)
}

fn read_at(file: &File, buffer: &mut [u8], from: u64) -> Result<(), BlockError> {
    file.read_exact_at(buffer, from).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => BlockError::Damaged("the file was truncated"),
        _ => BlockError::io("read")(error),
    })
}

/// The size of the content in a block file of `length` bytes. None if no block can have this length.
fn size_of_content(length: u64) -> Option<u64> {
    let content_and_table = length.checked_sub(FORMAT_MARK.len() as u64)?;
    let with_digest = CHUNK_BYTES as u64 + Digests::table_bytes(1);
    let size_bytes =
        content_and_table.checked_sub(Digests::table_bytes(1) * content_and_table.div_ceil(with_digest))?;
    (size_bytes + Digests::table_bytes(size_bytes) == content_and_table).then_some(size_bytes)
}
