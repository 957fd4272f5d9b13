//! `keepChangeStreams`: PostgreSQL's failover slots, from version 17 on.
//!
//! Routers mark the slots of consumers as failover slots, and PostgreSQL copies those to the standbys. For that, each standby
//! streams through a *feed* slot on the primary. Consumers wait for these feeds, so none is ahead of a standby that can be
//! elected. The topology records for which standbys that holds.

pub(crate) mod copies;
pub(crate) mod feeds;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use axum::routing::get;
use axum::{Json, Router};
use quartet_client::streams::{PATH, SlotState, SlotsReport};
use quartet_serve::Refusal;
use quartet_topology::message::{Role, Streams};
use tokio::sync::watch;

use crate::inputs::Inputs;
use crate::reporter::{Facts, Status};
use crate::sql::{Local, Session, SqlError};

const INTERVAL: Duration = Duration::from_secs(1);
/// A planned switchover waits only for copies that have been missing for less than this. A copy is finished only after its
/// consumer has advanced, which a stopped one never does.
pub(crate) const COPY_WAIT_MAX: Duration = Duration::from_mins(1);

/// Quartet's own slots and those for the first copy of a table are not meant to outlast a primary.
const CONSUMERS_SLOTS: &str = "
    SELECT slot_name::text, invalidation_reason IS NOT NULL AS is_invalid, failover AND NOT temporary AS is_copied, active
    FROM pg_replication_slots
    WHERE slot_type = 'logical' AND slot_name !~ '^(quartet|pg_[0-9]+_sync)_' AND (synced OR NOT temporary)";

/// Ends the streams before a shutdown, which would wait for their consumers and for missing standbys.
pub(crate) const DISCONNECT_CONSUMERS: &str =
    "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE failover AND active";

/// Maintains the feeds and reports the slots.
pub(crate) struct SlotKeeper {
    pub(crate) local: Local,
    /// The ordinal of this instance.
    pub(crate) own: u32,
    pub(crate) inputs: watch::Receiver<Inputs>,
    pub(crate) facts: watch::Receiver<Facts>,
    pub(crate) status: watch::Receiver<Status>,
    /// None while PostgreSQL cannot be asked.
    pub(crate) report: watch::Sender<Option<SlotsReport>>,
}

impl SlotKeeper {
    /// The route for the operator's port.
    pub(crate) fn route(&self) -> Router {
        let report = self.report.subscribe();
        let answer = move || {
            let unknown = || Refusal::unavailable("not_ready", "PostgreSQL does not answer");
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
        let mut last = None;
        loop {
            // A switchover may be about to read the report.
            let _ =
                tokio::time::timeout(INTERVAL, changes.wait_for(|now| now.assignment.streams != last)).await;
            let status = self.status.borrow().clone();
            last.clone_from(&status.assignment.streams);
            let is_wanted = self.inputs.borrow().additions.keeps_change_streams();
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
                tracing::warn!(error = error.text(), "cannot update the slots for change streams");
            }
            is_failing = report.is_err();
            self.report.send_replace(report.ok().flatten());
        }
    }

    /// `missing_since`: since when a standby has lacked a copy.
    async fn update(
        &self,
        session: &Session,
        status: &Status,
        missing_since: &mut Option<Instant>,
    ) -> Result<SlotsReport, SqlError> {
        let kept = status.assignment.streams.as_ref();
        let is_primary = status.probe.role == Role::Primary;
        let is_full = self.facts.borrow().full;
        feeds::update(session, self.wanted_feeds(kept), !is_primary || is_full).await?;
        if is_primary && kept.is_some_and(|streams| streams.are_ended) {
            copies::drop_promoted(session).await?;
        }

        let mut report = SlotsReport::default();
        let mut has_consumer = false;
        for row in session.query(CONSUMERS_SLOTS, &[]).await? {
            let state = if row.try_get("is_invalid")? {
                SlotState::Invalidated
            } else if row.try_get("is_copied")? {
                SlotState::Usable
            } else {
                SlotState::Pending
            };
            has_consumer |= state == SlotState::Usable && row.try_get("active")?;
            report.slots.insert(row.try_get("slot_name")?, state);
        }

        let has_failover_slot = report.slots.values().any(|state| *state == SlotState::Usable);
        let lacks_copies = is_primary && has_failover_slot && kept.is_some_and(|streams| !streams.are_copied);
        if lacks_copies && has_consumer {
            // A slot gives up old WAL and rows only at such a record, and a new copy has to wait for that.
            session.batch_execute("SELECT pg_log_standby_snapshot()").await?;
        }
        *missing_since = lacks_copies.then(|| missing_since.unwrap_or_else(Instant::now));

        report.is_kept = kept.is_some();
        report.electable = kept.map(electable).unwrap_or_default();
        report.delays_switchover = missing_since.is_some_and(|since| since.elapsed() < COPY_WAIT_MAX);
        Ok(report)
    }

    /// A standby has them too, so that the others can connect at once after its promotion.
    fn wanted_feeds(&self, kept: Option<&Streams>) -> Vec<u32> {
        let inputs = self.inputs.borrow();
        let is_wanted = inputs.additions.keeps_change_streams() || kept.is_some();
        (0..inputs.settings.instances).filter(|ordinal| is_wanted && *ordinal != self.own).collect()
    }
}

fn electable(streams: &Streams) -> BTreeMap<u32, bool> {
    streams.awaited.members.iter().map(|id| (id.ordinal, streams.ahead.contains(id))).collect()
}
