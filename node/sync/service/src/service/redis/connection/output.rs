//! The buffer for a connection's replies: what goes into it, and when and how it is sent.

use std::io;
use std::time::Duration;

use quartet_redis::Reply;
use quartet_security::WriteHalf;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};

use super::{CLIENT_TIMEOUT, Connection, OWN_BYTES, leaving, slow};
use crate::service::channels::Subscriber;
use crate::service::transit::NoMemory;

/// Replies are collected for so long. A client that hears nothing of its pipeline gives up, or sends it again.
const COLLECT_TIME: Duration = Duration::from_millis(100);
/// The limit for requests of a client that does not read its replies yet.
pub(super) const UNREAD_BYTES_MAX: usize = 16 << 20;
/// How long a client may still send after the last reply.
const LINGER: Duration = Duration::from_secs(2);

impl Connection {
    pub(super) fn reply(&mut self, reply: &Reply) {
        self.session.count_reply(reply);
        self.unanswered.answer(reply, || leaving::has_job_queues(self.session.service()));
        if self.unanswered.ends_connection {
            return;
        }

        self.output.reserve(reply.size_bytes());
        reply.write(self.session.is_resp3(), &mut self.output);
    }

    /// Writes what the subscriptions have received. False if the client may have missed something, or may not read it.
    pub(super) async fn write_messages(&mut self) -> io::Result<bool> {
        while self.session.is_logged_in()
            && let Some(push) = self.session.subscriber().and_then(Subscriber::next)
        {
            let bytes: usize = push.iter().map(Reply::size_bytes).sum();
            if self.share.hold(self.bytes_with(self.input.capacity(), 0) + bytes).await.is_err() {
                return Ok(false);
            }

            self.output.reserve(bytes);
            Reply::write_push(&push, self.session.is_resp3(), &mut self.output);
            if self.output.len() >= OWN_BYTES {
                self.flush().await?;
            }
        }

        Ok(self.session.is_logged_in() && self.session.subscriber().and_then(Subscriber::count).is_some())
    }

    pub(super) async fn flush_if_due(&mut self) -> io::Result<()> {
        if self.output.len() >= OWN_BYTES || self.has_late_replies() {
            self.flush().await?;
        }
        Ok(())
    }

    /// Whether replies have been collected for too long. Never during an interruption: a client that gets a reply may
    /// send new commands, which would be skipped with the rest of its pipeline.
    pub(super) fn has_late_replies(&self) -> bool {
        !self.output.is_empty()
            && !self.session.is_interrupted
            && self.collects_since.elapsed() >= COLLECT_TIME
    }

    /// Sends the whole output. Goes on reading meanwhile, because many clients read no reply before they have sent their
    /// whole pipeline.
    pub(super) async fn flush(&mut self) -> io::Result<()> {
        self.session.count_batch(self.collects_since.elapsed());

        let other_bytes = self.bytes_with(0, 0);
        let Self { reader, writer, input, output, share, session, .. } = self;
        share.shrink_to(other_bytes + input.capacity());

        let mut unsent = output.as_slice();
        let mut may_read = session.is_logged_in();
        loop {
            let is_input_full = input.len() == input.capacity();
            let grown_bytes = UNREAD_BYTES_MAX.min(2 * input.len());
            let must_grow_input = may_read && is_input_full && grown_bytes > input.len();

            // Sending comes first. While the socket takes nothing, the input buffer grows or is filled.
            let moved_bytes = if must_grow_input {
                // The client may be waiting for this member, so it does not count as slow.
                tokio::select! {
                    biased;
                    sent = send_part(writer, &mut unsent) => sent?,
                    held = share.hold(other_bytes + grown_bytes) => {
                        held.map_err(|NoMemory| io::ErrorKind::OutOfMemory)?;
                        input.reserve_exact(grown_bytes - input.len());
                        Some(0)
                    }
                }
            } else {
                let transfer = async {
                    tokio::select! {
                        biased;
                        sent = send_part(writer, &mut unsent) => sent,
                        count = reader.read_buf(input), if may_read && !is_input_full => {
                            count.inspect(|count| may_read = *count > 0).map(Some)
                        }
                        () = async { sleep(CLIENT_TIMEOUT).await } => Err(io::ErrorKind::TimedOut.into()),
                    }
                };
                share.with_client(transfer).await.ok_or_else(slow)??
            };

            let Some(bytes) = moved_bytes else { break };
            share.moved(bytes);
        }

        output.clear();
        output.shrink_to(OWN_BYTES);
        session.update_access();
        self.collects_since = Instant::now();
        self.share.shrink_to(self.bytes_with(self.input.capacity(), 0));
        Ok(())
    }

    /// Sends the last replies, and ends the connection from this side.
    pub(super) async fn close(&mut self) -> io::Result<()> {
        self.session.count_batch(self.collects_since.elapsed());
        self.input = Vec::new();
        self.share.shrink_to(self.bytes_with(0, 0));

        timeout(CLIENT_TIMEOUT, self.writer.write_all(&self.output)).await??;
        timeout(CLIENT_TIMEOUT, self.writer.shutdown()).await??;

        // A connection that is closed with unread data is reset, and the client would lose the last reply.
        timeout(LINGER, tokio::io::copy(&mut self.reader, &mut tokio::io::sink())).await??;
        Ok(())
    }
}

/// Sends a part and returns its size. None when all is sent.
async fn send_part(writer: &mut WriteHalf, unsent: &mut &[u8]) -> io::Result<Option<usize>> {
    if unsent.is_empty() {
        return writer.flush().await.map(|()| None);
    }
    match writer.write_buf(unsent).await? {
        0 => Err(io::ErrorKind::WriteZero.into()),
        bytes => Ok(Some(bytes)),
    }
}
