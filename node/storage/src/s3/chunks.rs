//! Limits the chunks of a streamed upload (`aws-chunked`), because `s3s` holds each in memory.
//!
//! A chunk is a line with its size in hexadecimal and perhaps `;chunk-signature=…`, the data, and a line break. Some SDKs
//! send a whole object as one chunk without a signature. Such chunks are cut up.

use std::io;

use axum::body::Body;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};

/// SDKs sign 64 KiB to 1 MiB at a time.
const CHUNK_BYTES_MAX: u64 = 4 << 20;
const LINE_BYTES_MAX: usize = 256;
const LINE_BREAK: &[u8] = b"\r\n";

pub(super) fn limited(body: Body) -> Body {
    let mut state = State::Line(Vec::new());
    let pieces = body.into_data_stream().map(move |piece| state.pass(piece.map_err(io::Error::other)?));
    Body::from_stream(pieces.map_ok(|out| stream::iter(out).map(Ok::<_, io::Error>)).try_flatten())
}

enum State {
    Line(Vec<u8>),
    /// So many bytes pass unchanged.
    Whole(u64),
    /// So many bytes become chunks of their own.
    Cut(u64),
    /// The line break after a chunk that was cut.
    Break(Vec<u8>),
}

impl State {
    fn pass(&mut self, mut piece: Bytes) -> io::Result<Vec<Bytes>> {
        let mut out = Vec::new();
        while !piece.is_empty() {
            let at_most = |left: u64| usize::try_from(left).unwrap_or(usize::MAX).min(piece.len());
            match self {
                Self::Whole(0) => *self = Self::Line(Vec::new()),
                Self::Cut(0) => *self = Self::Break(Vec::new()),
                Self::Whole(left) => {
                    let data = piece.split_to(at_most(*left));
                    *left -= data.len() as u64;
                    out.push(data);
                }
                Self::Cut(left) => {
                    let data = piece.split_to(at_most((*left).min(CHUNK_BYTES_MAX)));
                    *left -= data.len() as u64;
                    out.extend([format!("{:x}\r\n", data.len()).into(), data, LINE_BREAK.into()]);
                }
                Self::Line(line) | Self::Break(line) => {
                    let end = piece.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n');
                    line.extend(piece.split_to(end.map_or(at_most(LINE_BYTES_MAX as u64), |end| end + 1)));
                    if line.len() >= LINE_BYTES_MAX {
                        return Err(io::Error::other("the line before a chunk is too long"));
                    }
                    if end.is_some() {
                        out.extend(self.end_line()?);
                    }
                }
            }
        }
        Ok(out)
    }

    /// Returns the line if it passes.
    fn end_line(&mut self) -> io::Result<Option<Bytes>> {
        let invalid = || io::Error::other("the size of a chunk is invalid");
        let line = match std::mem::replace(self, Self::Whole(0)) {
            Self::Break(line) if line == LINE_BREAK => return Ok(None),
            Self::Line(line) => String::from_utf8(line).map_err(|_| invalid())?,
            _ => return Err(invalid()),
        };
        let size = line.split([';', '\r']).next().and_then(|size| u64::from_str_radix(size, 16).ok());
        match size.ok_or_else(invalid)? {
            // Trailers follow, which `s3s` limits.
            0 => *self = Self::Whole(u64::MAX),
            size @ ..=CHUNK_BYTES_MAX => *self = Self::Whole(size + LINE_BREAK.len() as u64),
            _ if line.contains(';') => {
                return Err(io::Error::other("a signed chunk must have at most 4 MiB"));
            }
            size => {
                *self = Self::Cut(size);
                return Ok(None);
            }
        }
        Ok(Some(line.into()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn passed(body: &[u8], piece_bytes: usize) -> io::Result<Vec<u8>> {
        let mut state = State::Line(Vec::new());
        let out = body.chunks(piece_bytes).map(|piece| state.pass(Bytes::copy_from_slice(piece)));
        Ok(out.collect::<io::Result<Vec<_>>>()?.concat().concat())
    }

    #[test]
    fn a_large_chunk_is_cut_unless_it_is_signed() {
        let chunk = |size: usize, signature: &str| {
            [format!("{size:x}{signature}\r\n").as_bytes(), &vec![b'\n'; size], LINE_BREAK].concat()
        };
        let end = b"0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n".to_vec();
        let cut = passed(&[chunk(5 << 20, ""), end.clone()].concat(), usize::MAX).unwrap();
        assert!(cut == [chunk(4 << 20, ""), chunk(1 << 20, ""), end].concat());
        assert!(passed(&chunk(5 << 20, ";chunk-signature=a"), 9000).is_err());
    }

    proptest! {
        #[test]
        fn small_chunks_pass_unchanged(chunks in prop::collection::vec("(?s).{1,300}", 0..5), piece in 1..400_usize) {
            let chunks = chunks.iter().map(|data| format!("{:x};chunk-signature=a\r\n{data}\r\n", data.len()));
            let body = chunks.collect::<Vec<_>>().concat() + "0\r\ntrailer:a\r\n\r\n";
            prop_assert_eq!(passed(body.as_bytes(), piece).unwrap(), body.as_bytes());
        }

        #[test]
        fn whether_a_body_passes_does_not_depend_on_its_pieces(body in "[0-9a-f;\r\n+]{1,600}", piece in 1..400_usize) {
            prop_assert_eq!(passed(body.as_bytes(), piece).is_ok(), passed(body.as_bytes(), usize::MAX).is_ok());
        }
    }
}
