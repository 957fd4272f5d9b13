//! The buffer for a connection's requests: its size, and the reads that do not wait.

use std::io;

use futures::FutureExt;
use tokio::io::AsyncReadExt;
use tokio::time::Instant;

use super::{BUFFER_BYTES, CLIENT_TIMEOUT, Connection, OWN_BYTES};
use crate::service::transit::NoMemory;

impl Connection {
    /// Sizes the buffer for a request of at least `needed` bytes.
    pub(super) async fn make_room(&mut self, needed: usize) -> Result<(), NoMemory> {
        let enough = needed + BUFFER_BYTES.max(needed / 8);
        let capacity = self.input.capacity();
        let capacity = if self.has_more { capacity.max(OWN_BYTES) } else { capacity };
        let is_suitable = (needed..=enough.max(OWN_BYTES)).contains(&capacity);
        let wanted = if is_suitable { capacity } else { enough };

        // The share includes the copies of a large request, so that it does not wait again when it is complete.
        let request_bytes = if needed > OWN_BYTES { wanted } else { 0 };
        self.share.hold(self.bytes_with(wanted, request_bytes)).await?;

        self.input.shrink_to(wanted);
        self.input.reserve_exact(wanted - self.input.len());
        Ok(())
    }

    /// None if the client may stay silent: it has logged in, and has not begun a request.
    pub(super) fn read_deadline(&self, login_until: Instant) -> Option<Instant> {
        if self.session.is_logged_in() {
            (!self.input.is_empty()).then(|| Instant::now() + CLIENT_TIMEOUT)
        } else {
            Some(login_until)
        }
    }

    /// Removes the requests before `start`, which then is 0.
    pub(super) fn discard_input_before(&mut self, start: &mut usize) {
        self.input.drain(..std::mem::take(start));
    }

    /// Reads what has already arrived, so that it joins the pipeline. Returns whether there was something.
    pub(super) fn read_more_for_pipeline(&mut self) -> io::Result<bool> {
        if !self.pipeline.expects_more() || self.input.len() >= OWN_BYTES {
            return Ok(false);
        }
        self.input.reserve_exact(OWN_BYTES - self.input.len());
        self.read_at_once()
    }

    /// Reads what has already arrived behind an interruption. If there is nothing, and no request is incomplete, the
    /// interruption ends. Returns whether there was something.
    pub(super) fn read_more_to_skip(&mut self) -> io::Result<bool> {
        if !self.input.is_empty() {
            return Ok(false);
        }
        self.session.is_interrupted = self.read_at_once()?;
        Ok(self.session.is_interrupted)
    }

    fn read_at_once(&mut self) -> io::Result<bool> {
        let read = tokio::task::unconstrained(self.reader.read_buf(&mut self.input)).now_or_never();
        Ok(read.transpose()?.is_some_and(|count| count > 0))
    }
}
