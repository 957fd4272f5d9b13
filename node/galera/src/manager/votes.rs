//! Acts on the votes in the server's log.

use std::sync::Arc;
use std::time::Duration;

use super::Manager;
use crate::backup::archive;
use crate::unreplicated::votes;

/// After a vote, the group changes, and statements can fail for some seconds.
const ATTEMPTS: u32 = 60;
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl Manager {
    pub(super) fn note_votes(&mut self) {
        let Some(running) = self.state.running() else { return };
        let (new, sql) = (running.server.votes(), running.sql.clone());
        let known = std::mem::replace(&mut self.votes, new);
        if let Some(position) = new.skipped.filter(|_| new.skipped != known.skipped) {
            let volume = Arc::clone(&self.volume);
            tokio::task::spawn_blocking(move || {
                votes::note_skipped(&volume, position)
                    .inspect_err(|error| tracing::warn!(%error, "cannot record a vote"))
            });
        }
        // If the last backup is of the member with the other rows, a replay would fail as that member did.
        if new.other_rows.is_some() && new.other_rows != known.other_rows {
            tokio::spawn(async move {
                for _ in 0..ATTEMPTS {
                    if archive::make_gap(&sql).await.is_ok() {
                        break;
                    }
                    tokio::time::sleep(RETRY_AFTER).await;
                }
            });
        }
    }
}
