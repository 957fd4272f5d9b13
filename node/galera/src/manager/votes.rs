//! Records the votes in the server's log on the volume.

use std::sync::Arc;

use super::Manager;
use crate::server::provider;
use crate::unreplicated::{gap, votes};

impl Manager {
    pub(super) fn note_votes(&mut self) {
        let Some(running) = self.state.running() else { return };
        let new = running.server.votes();
        let split = new.split.filter(|_| new.split != self.votes.split);
        let skipped = new.skipped.filter(|_| new.skipped != self.votes.skipped);
        if let Some(position) = skipped.filter(|_| provider::is_missing(&self.options)) {
            let volume = Arc::clone(&self.volume);
            self.votes.skipped = skipped;
            tokio::task::spawn_blocking(move || {
                votes::note_skipped(&volume, position)
                    .inspect_err(|error| tracing::warn!(%error, "cannot record a vote"))
            });
        }
        // This blocks, but is rare. A restore point relies on it once the manager has published its state again.
        match split.map_or(Ok(()), |position| gap::require(&self.volume, position)) {
            Ok(()) => self.votes = new,
            Err(error) => tracing::warn!(%error, "cannot record a vote, retrying"),
        }
    }
}
