//! Follows the operator's order to replace this member's data with a full copy of another member, the source.
//!
//! The member stops its server and joins without a position. Then its volume gets a new incarnation, which ends the
//! order. After a crash before that, it starts again. Until then it serves no clients: an update sends the whole row,
//! so it would overwrite the source's values.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quartet_client::galera::{Consistency, MemberState, PeerReport};
use tokio::sync::watch;
use uuid::Uuid;

use super::{Event, Manager};
use crate::decide::view::{Phase, ServerState};
use crate::decide::{Action, DONOR_CLIENTS_TIMEOUT, Join, Start, Waiting};
use crate::error::chain;
use crate::unreplicated::gap;
use crate::volume::Identity;

const RETRY_AFTER: Duration = Duration::from_secs(1);

pub(super) struct Resync {
    settings: watch::Receiver<Consistency>,
    /// The run whose server was started to receive the copy.
    receiving_run: Option<Uuid>,
    is_finishing: bool,
}

impl Resync {
    pub(super) fn new(settings: watch::Receiver<Consistency>) -> Self {
        Self { settings, receiving_run: None, is_finishing: false }
    }
}

impl Manager {
    /// Moves clients away, stops the server when it is this member's turn, and records a received copy.
    pub(super) fn continue_resync(&mut self, now: Instant) {
        let (turn, source) = (self.resync_turn(), self.resync_source());
        self.draining.set_resync(now, turn.is_some(), source.is_some());
        if self.phase(now) != Phase::Running(ServerState::Primary { synced: true }) {
            return;
        }
        let is_synced = |report: PeerReport| report.state == MemberState::Synced;
        if self.receives_resync() {
            self.finish_resync();
        } else if turn == Some(0)
            && source.is_some_and(|source| source.serves)
            && self.peers.now().into_iter().all(|peer| peer.report.is_some_and(is_synced))
            && self.draining.is_done(now, self.options.drain_timeout, false)
        {
            self.stop_server(now);
        }
    }

    /// During a resync, all members join through the source. Returns the action, and whether its donor is the only
    /// one allowed.
    pub(super) fn join_through_source(&mut self, action: Action, asked_for: Duration) -> (Action, bool) {
        let Some(source) = self.resync_source() else { return (action, false) };
        let wait = Action::Wait(Waiting::DonorClients(Some(source.ordinal)));
        let mut join = match action {
            Action::Start(Start::Join(join)) => Join { donors: vec![source.ordinal], ..join },
            Action::Wait(Waiting::DonorClients(_)) => return (wait, false),
            other => return (other, false),
        };
        let has_all = join.from.map(|own| own.seqno) <= source.position.map(|position| position.seqno);
        if self.resync_turn() == Some(0) && has_all {
            let another_serves = self.any_peer(|report| report.serves && report.ordinal != source.ordinal);
            if another_serves && !source.deserted && asked_for < DONOR_CLIENTS_TIMEOUT {
                return (wait, false);
            }
            tracing::warn!(source = source.ordinal, "resync: replacing the data with a full copy");
            (join.from, self.resync.receiving_run) = (None, Some(self.run));
        }
        (Action::Start(Start::Join(join)), true)
    }

    pub(super) fn receives_resync(&self) -> bool {
        self.resync.receiving_run == Some(self.run)
    }

    pub(super) fn resync_finished(&mut self, result: Result<Identity, String>) {
        self.resync.is_finishing = false;
        match result {
            Ok(identity) => (self.identity, self.resync.receiving_run) = (identity, None),
            Err(error) => tracing::warn!(error, "cannot finish the resync, retrying"),
        }
    }

    /// How many members get their copy before this one. None if it needs none.
    fn resync_turn(&self) -> Option<usize> {
        let settings = self.resync.settings.borrow();
        settings.resync.as_ref()?.pending.iter().position(|pending| *pending == self.identity.incarnation)
    }

    /// The source's report, while it is part of the Primary component.
    fn resync_source(&self) -> Option<PeerReport> {
        let source = self.resync.settings.borrow().resync.as_ref()?.source;
        self.peers.now().into_iter().find(|peer| peer.ordinal == source)?.primary().cloned()
    }

    fn finish_resync(&mut self) {
        let Some(sql) = self.state.running().map(|running| running.sql.clone()) else { return };
        if std::mem::replace(&mut self.resync.is_finishing, true) {
            return;
        }
        let volume = Arc::clone(&self.volume);
        let finishing = async move {
            // The last backup may have the rows that were just replaced.
            gap::make_gap(&sql).await.map_err(|error| chain(&error))?;
            let renewed = tokio::task::spawn_blocking(move || volume.renew_identity()).await;
            renewed.map_err(|error| chain(&error))?.map_err(|error| chain(&error))
        };
        self.spawn_step(async move {
            let result = finishing.await;
            if result.is_err() {
                tokio::time::sleep(RETRY_AFTER).await;
            }
            Event::ResyncFinished(result)
        });
    }
}
