//! Sends the data of COPY FROM.

use bytes::{Buf, BytesMut};
use quartet_pgwire::{Backend, Frontend};
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use super::{CANCEL_TIMEOUT, NOTICES_LIMIT, QueryError, ServerConnection, WATCH_INTERVAL, cancel};

impl ServerConnection {
    /// Collects notices meanwhile, because PostgreSQL stops reading while they are unread. Returns false if the COPY has
    /// failed: the rest of the response has the error.
    pub(crate) async fn feed(&mut self, data: &[u8]) -> std::io::Result<bool> {
        let mut message = BytesMut::with_capacity(data.len() + 5);
        Frontend::CopyData.write_with(&mut message, |out| out.extend_from_slice(data));
        // It stays set after an error, because a part of the message is missing.
        let was_broken = std::mem::replace(&mut self.broken, true);
        let mut is_canceled = false;
        while message.has_remaining() && self.failure.is_none() && !was_broken {
            tokio::select! {
                biased;
                frame = self.incoming.next() => {
                    let frame = frame?.ok_or(std::io::ErrorKind::UnexpectedEof)?;
                    match frame.tag {
                        Backend::ErrorResponse => self.failure = Some(QueryError::Postgres(frame.body)),
                        Backend::NoticeResponse if self.notices.len() < NOTICES_LIMIT => self.notices.push(frame),
                        _ => {}
                    }
                }
                written = self.writer.write_buf(&mut message) => drop(written?),
                lost = self.topology.until_lost(&self.target, WATCH_INTERVAL) => return Err(lost),
                _ = self.interrupts.raised(), if !is_canceled => {
                    timeout(CANCEL_TIMEOUT, cancel(&self.target.address, self.process)).await.ok();
                    (is_canceled, self.canceled) = (true, Some(std::time::Instant::now()));
                }
            }
        }
        self.broken = was_broken;
        // After an error, PostgreSQL skips the data.
        self.write(&message).await?;
        Ok(self.failure.is_none())
    }
}
