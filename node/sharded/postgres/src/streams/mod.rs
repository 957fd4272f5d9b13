//! `keepChangeStreams`: PostgreSQL's failover slots, from version 17 on.
//!
//! Routers mark the slots of consumers as failover slots, and PostgreSQL copies those to the standbys. For that, each standby
//! streams through a *feed* slot on the primary. Consumers wait for these feeds, so none is ahead of a standby that can be
//! elected. The topology records for which standbys that holds.

pub(crate) mod copies;
pub(crate) mod feeds;
mod slots;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use axum::routing::get;
use axum::{Json, Router};
use quartet_client::streams::{PATH, SlotState, SlotsReport};
use quartet_serve::Refusal;
use quartet_topology::client::{TopologyClient, TopologyError};
use quartet_topology::message::{Id, Role, Streams};
use quartet_topology::slots::Keeper;
use tokio::sync::watch;

use crate::inputs::Inputs;
use crate::reporter::{Facts, Status};
use crate::sql::{Local, Session, SqlError};
use slots::ConsumerSlot;

const INTERVAL: Duration = Duration::from_secs(1);
/// A planned switchover waits only for copies that have been missing for less than this. A copy is finished only after its
/// consumer has advanced, which a stopped one never does.
pub(crate) const COPY_WAIT_MAX: Duration = Duration::from_mins(1);

/// Ends the streams before a shutdown, which would wait for their consumers and for missing standbys.
pub(crate) const DISCONNECT_CONSUMERS: &str =
    "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE failover AND active";

#[derive(Debug, thiserror::Error)]
enum UpdateError {
    #[error("{}", .0.text())]
    Sql(#[from] SqlError),
    #[error("cannot read the records of the slots: {0}")]
    Records(#[from] TopologyError),
}

/// Maintains the feeds and reports the slots.
pub(crate) struct SlotKeeper {
    pub(crate) local: Local,
    pub(crate) id: Id,
    /// The shard's number within its generation.
    pub(crate) shard: u32,
    pub(crate) topology: TopologyClient,
    pub(crate) inputs: watch::Receiver<Inputs>,
    pub(crate) facts: watch::Receiver<Facts>,
    pub(crate) status: watch::Receiver<Status>,
    /// None while PostgreSQL or the topology cannot be asked.
    pub(crate) report: watch::Sender<Option<SlotsReport>>,
    /// A hash of the names of the usable slots in the last report. The topology compares it with that of the primary.
    pub(crate) usable_hash: watch::Sender<u64>,
}

impl SlotKeeper {
    /// The route for the operator's port.
    pub(crate) fn route(&self) -> Router {
        let report = self.report.subscribe();
        let answer = move || {
            let unknown = || Refusal::unavailable("not_ready", "the replication slots cannot be read");
            std::future::ready(report.borrow().clone().map(Json).ok_or_else(unknown))
        };
        Router::new().route(PATH, get(answer))
    }

    /// Runs until the task is aborted.
    pub(crate) async fn run(self) {
        let mut session = None;
        let mut missing_since = None;
        let mut is_failing = false;
        let mut changes = self.status.clone();
        let mut status = Status::default();
        loop {
            // A switchover may be about to read the report.
            let has_changed = |now: &Status| {
                now.assignment.streams != status.assignment.streams || now.probe.role != status.probe.role
            };
            let _ = tokio::time::timeout(INTERVAL, changes.wait_for(has_changed)).await;
            status = self.status.borrow().clone();
            let is_wanted = self.inputs.borrow().additions.keep_change_streams;
            let is_used = is_wanted || status.assignment.streams.is_some() || !status.probe.feeds.is_empty();

            let report = match status.probe.role {
                Role::Stopped => Ok(None),
                _ if !is_used || !status.probe.has_failover_slots => Ok(Some(SlotsReport::default())),
                _ => {
                    let updated = async {
                        let open = self.local.reuse(session.take(), "postgres").await?;
                        self.update(session.insert(open), &status, &mut missing_since).await
                    };
                    updated.await.map(Some)
                }
            };
            if let Some(error) = report.as_ref().err().filter(|_| !is_failing) {
                tracing::warn!(%error, "cannot update the slots for change streams");
            }
            is_failing = report.is_err();

            let report = report.ok().flatten();
            if report.is_none() && status.probe.role != Role::Primary {
                // The last hash would claim copies that may be gone. A primary keeps its own, which demands them.
                self.usable_hash.send_replace(0);
            }
            self.report.send_replace(report);
        }
    }

    /// `missing_since`: since when a standby has lacked a copy.
    async fn update(
        &self,
        session: &Session,
        status: &Status,
        missing_since: &mut Option<Instant>,
    ) -> Result<SlotsReport, UpdateError> {
        let kept = status.assignment.streams.as_ref();
        let is_primary = status.probe.role == Role::Primary;
        let is_full = self.facts.borrow().full;
        feeds::update(session, self.wanted_feeds(kept), !is_primary || is_full).await?;
        if is_primary {
            copies::drop_promoted(session, kept.is_some_and(|streams| streams.are_ended)).await?;
        }

        let slots = ConsumerSlot::list(session, self.shard, self.id, status.probe.timeline).await?;
        let keys: Vec<String> = slots.iter().map(|slot| slot.key.clone()).collect();
        let access = self.inputs.borrow().access();
        let records = if keys.is_empty() { None } else { self.topology.slots(&access, &keys).await? };
        let keeper =
            Keeper { term: status.assignment.term, since_term: kept.map_or(0, |kept| kept.ended_in) };

        let mut report = SlotsReport::default();
        let mut has_consumer = false;
        let mut usable_hash = 0;
        for slot in slots {
            let state = slot.state(records.as_ref(), keeper, is_primary);
            if state == SlotState::Usable {
                has_consumer |= slot.has_consumer;
                usable_hash ^= slot.name_hash;
            }
            report.slots.insert(slot.name, state);
        }
        // The topology has not compared a new hash yet.
        let is_compared = self.usable_hash.send_replace(usable_hash) == usable_hash;
        let are_copied = kept.is_none_or(|streams| streams.are_copied && is_compared);

        let has_failover_slot = report.slots.values().any(|state| *state == SlotState::Usable);
        let lacks_copies = is_primary && has_failover_slot && !are_copied;
        if lacks_copies && has_consumer {
            // A slot gives up old WAL and rows only at such a record, and a new copy has to wait for that.
            session.batch_execute("SELECT pg_log_standby_snapshot()").await.map_err(SqlError::from)?;
        }
        *missing_since = lacks_copies.then(|| missing_since.unwrap_or_else(Instant::now));

        report.is_kept = kept.is_some();
        report.electable = kept.map_or_default(electable);
        report.delays_switchover = missing_since.is_some_and(|since| since.elapsed() < COPY_WAIT_MAX);
        Ok(report)
    }

    /// A standby has them too, so that the others can connect at once after its promotion.
    fn wanted_feeds(&self, kept: Option<&Streams>) -> Vec<u32> {
        let inputs = self.inputs.borrow();
        let is_wanted = inputs.additions.keep_change_streams || kept.is_some();
        (0..inputs.settings.instances).filter(|ordinal| is_wanted && *ordinal != self.id.ordinal).collect()
    }
}

fn electable(streams: &Streams) -> BTreeMap<u32, bool> {
    streams.awaited.members.iter().map(|id| (id.ordinal, streams.ahead.contains(id))).collect()
}
