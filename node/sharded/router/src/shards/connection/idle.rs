//! Stops PostgreSQL's timers for `idle_session_timeout` and `idle_in_transaction_session_timeout`, without changing the settings.
//!
//! PostgreSQL starts one of them when it sends ReadyForQuery, and stops it at any message.

use std::io;

use super::ServerConnection;

/// Flush, which has no response.
pub(super) const STOP_IDLE_TIMER: &[u8] = b"H\0\0\0\x04";

impl ServerConnection {
    /// Until the next request.
    pub(crate) async fn stop_idle_timer(&mut self) -> io::Result<()> {
        self.write(STOP_IDLE_TIMER).await
    }

    /// Sets whether the timers stay stopped from now on. A commit can still let them run until its transaction ends.
    pub(crate) async fn keep_session(&mut self, keeps: bool) {
        if keeps && !self.keep_open {
            // If this fails, so does the next request.
            self.stop_idle_timer().await.ok();
        }
        self.keeps_session = keeps;
        self.keep_open = keeps;
    }

    pub(crate) fn keeps_session(&self) -> bool {
        self.keeps_session
    }
}
