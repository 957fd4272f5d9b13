//! Reads the messages of a connection.

use std::io;
use std::marker::PhantomData;

use bytes::{Buf, Bytes, BytesMut};
use futures::FutureExt;
use quartet_pgwire::Frame;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::task::coop::unconstrained;

/// Larger messages are rejected. PostgreSQL accepts 1 GB, but a router serves many clients.
const MESSAGE_LIMIT: usize = 128 << 20;
const LOGIN_LIMIT: usize = 10_000;
/// Space for a read, which grows while reads fill it.
const READ_MIN: usize = 2 << 10;
const READ_MAX: usize = 64 << 10;

/// Reads messages. If a read is canceled, the partial message stays in the buffer.
pub(crate) struct Frames<R, T> {
    stream: R,
    buffer: BytesMut,
    limit: usize,
    read_ahead: usize,
    tags: PhantomData<T>,
}

impl<R: AsyncRead + Unpin, T: From<u8>> Frames<R, T> {
    /// Accepts only short messages, until [`Self::trust`] is called.
    pub(crate) fn new(stream: R) -> Self {
        Self { stream, buffer: BytesMut::new(), limit: LOGIN_LIMIT, read_ahead: READ_MIN, tags: PhantomData }
    }

    pub(crate) fn trust(&mut self) {
        self.limit = MESSAGE_LIMIT;
    }

    /// Returns `None` after the connection was closed.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Frame<T>>> {
        loop {
            if let Some(frame) = self.buffered()? {
                return Ok(Some(frame));
            }
            if !self.fill().await? {
                return Ok(None);
            }
        }
    }

    /// The next message, if it has arrived.
    pub(crate) fn buffered(&mut self) -> io::Result<Option<Frame<T>>> {
        let [tag, a, b, c, d, ..] = self.buffer[..] else { return Ok(None) };
        let length = length([a, b, c, d], self.limit)?;
        if self.buffer.len() < 1 + length {
            return Ok(None);
        }
        self.buffer.advance(5);
        Ok(Some(Frame { tag: tag.into(), body: self.buffer.split_to(length - 4).freeze() }))
    }

    /// Reads the first message of a connection, which has no tag.
    pub(crate) async fn startup_message(&mut self) -> io::Result<Option<Bytes>> {
        loop {
            if let [a, b, c, d, ..] = self.buffer[..] {
                let length = length([a, b, c, d], self.limit)?;
                if self.buffer.len() >= length {
                    self.buffer.advance(4);
                    return Ok(Some(self.buffer.split_to(length - 4).freeze()));
                }
            }
            if !self.fill().await? {
                return Ok(None);
            }
        }
    }

    async fn fill(&mut self) -> io::Result<bool> {
        self.buffer.reserve(self.read_ahead);
        let count = self.stream.read_buf(&mut self.buffer).await?;
        if count >= self.read_ahead {
            self.read_ahead = (2 * self.read_ahead).min(READ_MAX);
        }
        Ok(count > 0)
    }

    /// Frees the buffer if it has grown and is empty.
    pub(crate) fn shrink(&mut self) {
        if self.read_ahead > READ_MIN && self.buffer.is_empty() {
            (self.buffer, self.read_ahead) = (BytesMut::new(), READ_MIN);
        }
    }

    /// Whether such a message is among the next ones that have arrived. They stay unread.
    pub(crate) fn has_unread(&mut self, is_wanted: impl Fn(T, &[u8]) -> bool) -> bool {
        while self.buffer.len() < READ_MAX
            && matches!(unconstrained(self.fill()).now_or_never(), Some(Ok(true)))
        {}
        let mut rest = &self.buffer[..];
        while let [tag, a, b, c, d, ..] = *rest
            && let Some(body) = length([a, b, c, d], self.limit).ok().and_then(|length| rest.get(5..=length))
        {
            if is_wanted(tag.into(), body) {
                return true;
            }
            rest = &rest[5 + body.len()..];
        }
        false
    }

    /// Whether the other side has closed the connection. It does not see that behind many unread messages.
    pub(crate) fn is_seen_closed(&mut self) -> bool {
        while self.buffer.len() < READ_MAX {
            match unconstrained(self.fill()).now_or_never() {
                Some(Ok(true)) => {}
                Some(Ok(false) | Err(_)) => return true,
                None => break,
            }
        }
        false
    }

    /// Returns false if the connection was closed. Received data is buffered.
    pub(crate) fn is_open(&mut self) -> bool {
        loop {
            self.buffer.reserve(READ_MIN);
            match unconstrained(self.stream.read_buf(&mut self.buffer)).now_or_never() {
                Some(Ok(0) | Err(_)) => return false,
                Some(Ok(_)) => {}
                None => return true,
            }
        }
    }
}

fn length(bytes: [u8; 4], limit: usize) -> io::Result<usize> {
    let length = u32::from_be_bytes(bytes) as usize;
    if (4..=limit).contains(&length) {
        return Ok(length);
    }
    let why = format!("the message has {length} bytes, the limit is {limit}");
    Err(io::Error::new(io::ErrorKind::InvalidData, why))
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};
    use quartet_pgwire::Frontend;

    use super::*;

    /// Mostly small numbers, so that lengths and counts are often valid.
    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        vec(prop_oneof![4 => Just(0), 3 => 0..12_u8, 1 => any::<u8>()], 0..120)
    }

    proptest! {
        #![proptest_config(Config { cases: 2000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

        #[test]
        fn memory_follows_the_bytes_received_and_not_the_length_announced(stream in bytes(), trusted: bool) {
            let mut frames = Frames::<_, Frontend>::new(&stream[..]);
            if trusted {
                frames.trust();
            }
            let mut echoed = BytesMut::new();
            while let Ok(Some(frame)) = futures::executor::block_on(frames.next()) {
                frame.write(&mut echoed);
            }
            prop_assert!(stream.starts_with(&echoed));
            prop_assert!(frames.buffer.capacity() <= 4 * READ_MIN);
            let first = futures::executor::block_on(Frames::<_, Frontend>::new(&stream[..]).startup_message());
            prop_assert!(first.ok().flatten().is_none_or(|body| stream[4..].starts_with(&body)));
        }
    }
}
