//! Closes the port during a shutdown, so that the member's end interrupts no command.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

#[derive(Default)]
pub(in crate::service) struct Closing {
    is_closed: AtomicBool,
    /// The connections that execute commands or send replies.
    busy: AtomicUsize,
}

/// Counts a connection as busy until it is dropped.
pub(super) struct Busy<'a>(&'a Closing);

impl Closing {
    /// No connection starts a command after this.
    pub(in crate::service) fn close(&self) {
        self.is_closed.store(true, SeqCst);
    }

    /// Whether the port is closed, but earlier commands have not all been answered yet.
    pub(in crate::service) fn is_waiting(&self) -> bool {
        self.is_closed() && self.busy.load(SeqCst) > 0
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(SeqCst)
    }

    /// A connection calls this before it asks [`Self::is_closed`], so that a shutdown cannot miss its command.
    pub(super) fn busy(&self) -> Busy<'_> {
        self.busy.fetch_add(1, SeqCst);
        Busy(self)
    }
}

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.0.busy.fetch_sub(1, SeqCst);
    }
}
