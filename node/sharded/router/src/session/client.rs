//! The connection to a client.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quartet_pgwire::{
    Backend, Frame, Frontend, SqlError, SqlState, put_complete, put_list, put_text, put_value,
};
use quartet_security::{Peer, ReadHalf, Stream, WriteHalf};
use tokio::io::AsyncWriteExt;
use tokio::sync::Mutex;

use super::filter::Filter;
use crate::shards::connection::{QueryError, Result, write_flushed};
use crate::wire::frames::Frames;

/// Output is sent when it exceeds this size. The session then waits until the client has read it.
pub(super) const FLUSH_BYTES: usize = 64 << 10;
const KEPT_BYTES: usize = 8 << 10;
const LINGER: Duration = Duration::from_secs(1);

/// Locked while the session waits for a message. At other times, a check can see whether the client has gone.
pub(crate) type ClientFrames = Mutex<Frames<ReadHalf, Frontend>>;

pub(crate) struct Client {
    pub(super) frames: Arc<ClientFrames>,
    /// Messages that were read ahead.
    pub(super) pending: VecDeque<Frame<Frontend>>,
    writer: WriteHalf,
    pub(super) peer: Peer,
    /// The output that has not been sent yet.
    pub(super) out: BytesMut,
    /// Number of flushes. Output that was flushed cannot be withdrawn.
    flushed: u64,
    /// Nothing may be flushed before the result is complete.
    pub(super) holds_output: bool,
    /// The types of the running statement's columns, if the client has them from another response than its rows.
    pub(super) column_types: Option<Arc<[u32]>>,
    /// The filter for the answers, with the position in `out` up to which it has been applied.
    filter: Option<(Filter, usize)>,
    /// Settings that were reported to the client.
    reported: HashMap<String, String>,
}

/// A position in the output.
#[derive(Clone, Copy)]
pub(super) struct Mark {
    flushed: u64,
    length: usize,
}

impl Client {
    pub(super) fn new(stream: Stream) -> Self {
        let peer = stream.peer;
        let (reader, writer) = stream.split();

        Self {
            frames: Arc::new(Mutex::new(Frames::new(reader))),
            pending: VecDeque::new(),
            filter: None,
            writer,
            peer,
            out: BytesMut::new(),
            flushed: 0,
            holds_output: false,
            column_types: None,
            reported: HashMap::new(),
        }
    }

    /// `None` after the connection was closed.
    pub(super) async fn receive(&mut self) -> io::Result<Option<Frame<Frontend>>> {
        self.frames.lock().await.next().await
    }

    /// The next message, where the connection must not end.
    pub(super) async fn next(&mut self) -> Result<Frame<Frontend>> {
        if let Some(frame) = self.pending.pop_front() {
            return Ok(frame);
        }
        let frame = self.receive().await.map_err(QueryError::Client)?;
        frame.ok_or_else(|| QueryError::Client(io::ErrorKind::UnexpectedEof.into()))
    }

    /// Applies the filter to all rows until [`Self::end_filter`].
    pub(super) fn begin_filter(&mut self, filter: Filter) {
        self.filter = Some((filter, self.out.len()));
    }

    pub(super) fn has_filter(&self) -> bool {
        self.filter.is_some()
    }

    pub(super) fn end_filter(&mut self) {
        if let Some((mut filter, start)) = self.filter.take() {
            filter.apply(&mut self.out, start);
        }
    }

    pub(super) async fn flush(&mut self) -> Result<()> {
        if let Some((filter, start)) = &mut self.filter {
            filter.apply(&mut self.out, std::mem::take(start));
        }
        write_flushed(&mut self.writer, &self.out).await.map_err(QueryError::Client)?;
        self.out.clear();
        self.flushed += 1;
        Ok(())
    }

    pub(super) async fn flush_if_full(&mut self) -> Result<()> {
        if self.out.len() > FLUSH_BYTES { self.flush().await } else { Ok(()) }
    }

    /// Frees the buffers that a large message has left, before the client may be idle for a long time.
    pub(super) fn shrink(&mut self) {
        if self.out.is_empty() && self.out.capacity() > KEPT_BYTES {
            self.out = BytesMut::new();
        }
        if let Ok(mut frames) = self.frames.try_lock() {
            frames.shrink();
        }
    }

    /// Whether the client can read rows with columns of these types.
    pub(super) fn can_read(&self, types: impl Iterator<Item = u32>) -> bool {
        self.column_types.as_ref().is_none_or(|known| types.eq(known.iter().copied()))
    }

    pub(super) fn mark(&self) -> Mark {
        Mark { flushed: self.flushed, length: self.out.len() }
    }

    /// Takes back the output since the mark. False if a part of it was sent.
    pub(super) fn withdraw(&mut self, mark: Mark) -> bool {
        if self.flushed == mark.flushed {
            self.out.truncate(mark.length);
        }
        self.flushed == mark.flushed
    }

    /// Sends the remaining output and closes the connection.
    pub(super) async fn close(mut self) -> io::Result<()> {
        self.writer.write_all(&self.out).await?;
        self.writer.shutdown().await
    }

    /// TLS has a last message after Terminate. Closing before it is read would reset the connection, which ends
    /// `kubectl port-forward`.
    pub(super) async fn linger(mut self) {
        if self.peer != Peer::Plain {
            let _ = tokio::time::timeout(LINGER, self.receive()).await;
        }
    }

    pub(super) fn forward(&mut self, frames: &[Frame]) {
        for frame in frames {
            frame.write(&mut self.out);
        }
    }

    /// Adds a row with one column.
    pub(super) fn send_value(&mut self, value: impl Into<Bytes>) {
        let values: [Bytes; 1] = [value.into()];
        Backend::DataRow.write_with(&mut self.out, |out| {
            put_list(out, &values, |out, value| put_value(out, Some(value)));
        });
    }

    pub(super) fn complete(&mut self, tag: &str) {
        put_complete(&mut self.out, tag);
    }

    pub(super) fn warn(&mut self, code: SqlState, message: &str) {
        SqlError::new(code, message).write_warning(&mut self.out);
    }

    /// Sends the settings that have changed.
    pub(super) fn report(&mut self, parameters: &[(String, String)]) {
        for (name, value) in parameters {
            // This one describes an instance, not the whole database.
            let value = if name == "in_hot_standby" { "off" } else { value };
            if self.reported.get(name).is_none_or(|known| known != value) {
                Backend::ParameterStatus.write_with(&mut self.out, |out| {
                    put_text(out, name);
                    put_text(out, value);
                });
                self.reported.insert(name.clone(), value.to_owned());
            }
        }
    }
}
