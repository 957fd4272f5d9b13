//! The receiving side of a connection. A session can look at it while it waits for another shard.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use bytes::Bytes;
use quartet_pgwire::{Backend, Field, Frame, SqlState, code_of, field_of};
use quartet_security::{Mode, Peer, ReadHalf, Security};
use tokio::sync::{Mutex, OnceCell};

use crate::shards::topology::Target;
use crate::wire::frames::Frames;

pub(crate) struct Incoming {
    /// Locked while the connection's user waits for a message.
    frames: Mutex<Frames<ReadHalf, Backend>>,
    peer: Peer,
    has_read_end: AtomicBool,
    pub(crate) target: Target,
    pub(crate) opened: Instant,
    /// Whether only this server process was ended, once that is known.
    pub(crate) was_terminated: OnceCell<bool>,
}

impl Incoming {
    pub(super) fn new(reader: ReadHalf, peer: Peer, target: Target) -> Self {
        let mut frames = Frames::new(reader);
        frames.trust();
        Self {
            frames: Mutex::new(frames),
            peer,
            has_read_end: AtomicBool::new(false),
            target,
            opened: Instant::now(),
            was_terminated: OnceCell::new(),
        }
    }

    pub(super) async fn next(&self) -> io::Result<Option<Frame>> {
        Ok(self.frames.lock().await.next().await?.inspect(|frame| self.note(frame)))
    }

    pub(crate) fn buffered(&self) -> io::Result<Option<Frame>> {
        Ok(self.frames.try_lock().map_or(Ok(None), |mut it| it.buffered())?.inspect(|frame| self.note(frame)))
    }

    /// A server process closes its socket only when it exits, which can be a second after its last message. A write
    /// that is sent to it in between would have an unknown outcome.
    pub(super) fn is_open(&self) -> bool {
        self.frames.try_lock().map_or(true, |mut it| it.is_open()) && !self.has_ended()
    }

    /// Whether the connection is from before TLS was turned on. The instance will close it.
    pub(crate) fn is_outdated(&self, security: &Security) -> bool {
        self.peer == Peer::Plain && security.mode() >= Mode::Connect
    }

    /// Whether the server process has reported that a signal ends it.
    pub(crate) fn has_ended(&self) -> bool {
        self.has_read_end.load(Ordering::Relaxed)
            || self.frames.try_lock().is_ok_and(|mut it| it.has_unread(is_end))
    }

    fn note(&self, frame: &Frame) {
        if is_end(frame.tag, &frame.body) {
            self.has_read_end.store(true, Ordering::Relaxed);
        }
    }
}

/// Stored code can raise the same SQLSTATE, but not from this routine.
fn is_end(tag: Backend, body: &[u8]) -> bool {
    (tag == Backend::ErrorResponse).then(|| Bytes::copy_from_slice(body)).is_some_and(|body| {
        code_of(&body) == SqlState::ADMIN_SHUTDOWN && field_of(&body, Field::Routine) == "ProcessInterrupts"
    })
}

#[cfg(test)]
mod tests {
    use bytes::{BufMut, BytesMut};
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::shards::topology::Role;

    /// Whether a connection is open after this error has arrived, while the server keeps its socket open.
    async fn is_open_after(fields: &str) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let stream = TcpStream::connect(&address).await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();

        let mut error = BytesMut::new();
        Backend::ErrorResponse.write_with(&mut error, |out| out.put_slice(fields.as_bytes()));
        server.write_all(&error).await.unwrap();
        stream.readable().await.unwrap();

        let (reader, _writer) = Security::default().connect_postgres(stream).await.unwrap().split();
        let target = Target { shard: 0, role: Role::Primary, term: 1, address };
        Incoming::new(reader, Peer::Plain, target).is_open()
    }

    #[tokio::test]
    async fn a_connection_is_closed_as_soon_as_its_server_process_reports_its_end() {
        assert!(!is_open_after("SFATAL\0C57P01\0RProcessInterrupts\0\0").await);
        assert!(is_open_after("SERROR\0C57P01\0Rexec_stmt_raise\0\0").await);
    }
}
