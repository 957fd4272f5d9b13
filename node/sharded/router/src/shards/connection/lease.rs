//! Passes on a primary's rows and notifications only under its lease.
//!
//! Its manager pauses the server when the lease ends. But the manager can hang while PostgreSQL continues, and what
//! PostgreSQL sends then may include commits that the next primary lacks.

use std::io;
use std::time::Instant;

use quartet_pgwire::{Backend, Frame};

use super::ServerConnection;
use crate::shards::topology::Role;

#[derive(Default)]
pub(super) struct LeaseCheck {
    /// The end of the lease when it was last looked up. This spares most rows a look at the topology.
    valid_until: Option<Instant>,
    /// The message that waits for a renewal. It stays here if the wait is canceled.
    waiting: Option<Frame>,
}

impl ServerConnection {
    pub(super) async fn receive_under_lease(&mut self) -> io::Result<Frame> {
        let frame = match self.lease.waiting.take() {
            Some(frame) => frame,
            None => self.receive().await?,
        };
        let has_data =
            matches!(frame.tag, Backend::DataRow | Backend::CopyData | Backend::NotificationResponse);
        if !has_data || self.target.role == Role::Replica || self.has_lease() {
            return Ok(frame);
        }

        self.lease.waiting = Some(frame.clone());
        if !Box::pin(self.is_still_primary()).await {
            return Err(self.target.lost());
        }
        self.lease.waiting = None;
        Ok(frame)
    }

    fn has_lease(&mut self) -> bool {
        let now = Some(Instant::now());
        if self.lease.valid_until <= now {
            self.lease.valid_until = self.topology.lease_until(&self.target);
        }
        now < self.lease.valid_until
    }
}
