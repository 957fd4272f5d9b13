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

    pub(super) fn is_open(&self) -> bool {
        self.frames.try_lock().map_or(true, |mut it| it.is_open())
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
