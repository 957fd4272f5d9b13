//! Supervises the subscriptions of a move or an import.
//!
//! PostgreSQL copies one table after the other, each with a slot of its own, and repeats whatever fails. It never reports
//! that a copy cannot succeed. So the driver calls [`Supervisor::check`] in each round, which finds:
//!
//! - Progress: rows or changes have arrived in a table that is not ready yet. The [`Clock`] ends a copy without it.
//! - Errors that last.
//! - A lost slot. PostgreSQL drops a table's slot before it commits that the table has caught up. After a crash in
//!   between, it asks for the slot for ever, and counts no error. The table may lack changes, so the copy must start again.
//! - The slots that have a worker. After a connection was closed only on our side, as by a NAT, its sender keeps the slot
//!   until `wal_sender_timeout`, and no new worker can use it. The driver ends such a sender.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use postgres_protocol::escape::escape_literal;
use serde::Deserialize;

use super::progress::Clock;
use super::run::typed_row;
use crate::shards::connection::{QueryError, ServerConnection};

/// Why a copy starts again after [`Verdict::LostSlot`].
pub(super) const LOST_SLOT: &str = "the source no longer has the slot of a table";

/// A subscription has failed if it has errors for this long, with no longer pause than [`ERROR_GAP`].
const ERRORS_LAST: Duration = Duration::from_secs(30);
const ERROR_GAP: Duration = Duration::from_secs(5);
/// A subscription has also failed after this many errors, which may each have repeated the copy of a large table.
const ERRORS_MAX: u64 = 20;
/// A healthy table is without its slot for a moment.
const SLOT_LOST_AFTER: Duration = Duration::from_secs(5);
const TABLES_NAMED: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Some tables lack rows.
    Copying,
    /// All tables have their rows, but some wait until their subscription has reached them.
    Joining,
    Ready,
    LostSlot,
    Failed,
}

pub(super) struct Finding {
    pub(super) verdict: Verdict,
    /// Some of the tables that are not ready. Empty if there are none.
    pub(super) tables: String,
    /// The slots for which a worker runs.
    pub(super) used_slots: Vec<String>,
}

pub(super) struct Supervisor<'a> {
    clock: &'a Clock,
    /// The receiving side of each database and shard.
    receivers: HashMap<(String, u16), Receiver>,
    /// The times of the first and the last error of the current series.
    errors: Option<(Instant, Instant)>,
}

/// What earlier rounds have seen of one database on one shard.
struct Receiver {
    first_errors: u64,
    last: State,
    /// The time when each slot was first missing.
    missing_slots: HashMap<String, Instant>,
}

/// The row of `subscriptions.sql`.
#[derive(Clone, Deserialize)]
struct State {
    /// A table is listed once for each subscription in which it is not ready.
    pending: Vec<String>,
    is_copying: bool,
    /// The slots from which copied tables must catch up.
    needed_slots: Vec<String>,
    used_slots: Vec<String>,
    /// The rows and the position that the workers for single tables have reached. None if they have nothing yet.
    arrived: Option<String>,
    errors: u64,
    /// A subscription has no connection.
    is_down: bool,
}

impl<'a> Supervisor<'a> {
    pub(super) fn new(clock: &'a Clock) -> Self {
        Self { clock, receivers: HashMap::new(), errors: None }
    }

    /// Checks the subscriptions of the connection's database. `slots`: the names of the usable slots of their sources.
    pub(super) async fn check(
        &mut self,
        admin: &mut ServerConnection,
        database: &str,
        slots: &[String],
    ) -> Result<Finding, QueryError> {
        let now: State = typed_row(admin, include_str!("subscriptions.sql")).await?;
        let receiver = self.receivers.entry((database.to_owned(), admin.target.shard)).or_insert_with(|| {
            Receiver { first_errors: now.errors, last: now.clone(), missing_slots: HashMap::new() }
        });
        let last = std::mem::replace(&mut receiver.last, now.clone());

        if now.pending.len() < last.pending.len() || (now.arrived.is_some() && now.arrived != last.arrived) {
            self.clock.note_gain();
        }

        let has_lost_slot = receiver.has_lost_slot(slots);
        let has_too_many_errors = now.errors > receiver.first_errors + ERRORS_MAX;
        let has_error = now.errors > last.errors || now.is_down;
        let verdict = if has_lost_slot {
            Verdict::LostSlot
        } else if has_error && self.note_error(has_too_many_errors) {
            Verdict::Failed
        } else if now.is_copying {
            Verdict::Copying
        } else if now.pending.is_empty() {
            Verdict::Ready
        } else {
            Verdict::Joining
        };
        Ok(Finding { verdict, tables: name_some(now.pending), used_slots: now.used_slots })
    }

    /// Returns whether the errors have lasted too long.
    fn note_error(&mut self, has_too_many: bool) -> bool {
        let now = Instant::now();
        match self.errors {
            Some((first, last)) if now - last < ERROR_GAP => {
                self.errors = Some((first, now));
                now - first > ERRORS_LAST
            }
            _ => {
                self.errors = Some((now, now));
                has_too_many
            }
        }
    }
}

impl Receiver {
    fn has_lost_slot(&mut self, existing: &[String]) -> bool {
        let missing: Vec<_> = self.last.needed_slots.iter().filter(|slot| !existing.contains(slot)).collect();
        self.missing_slots.retain(|slot, _| missing.contains(&slot));
        for slot in missing {
            self.missing_slots.entry(slot.clone()).or_insert_with(Instant::now);
        }
        self.missing_slots.values().any(|since| since.elapsed() > SLOT_LOST_AFTER)
    }
}

/// The statement for the source that ends the senders without a worker, if there are any.
///
/// `senders`: the slot and the process ID of each. They must have been read before `used_slots`, so that none of them
/// belongs to a worker that has started since.
pub(super) fn end_abandoned(senders: &[[String; 2]], used_slots: &[String]) -> Option<String> {
    let abandoned = senders.iter().filter(|[slot, _]| !used_slots.contains(slot));
    let pairs: Vec<_> =
        abandoned.map(|[slot, pid]| format!("({}, {})", escape_literal(slot), escape_literal(pid))).collect();
    if pairs.is_empty() {
        return None;
    }
    Some(format!(
        "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE (slot_name, active_pid) IN ({})",
        pairs.join(", ")
    ))
}

/// Lists the first few. Equal names must be next to each other.
pub(super) fn name_some(mut tables: Vec<String>) -> String {
    tables.dedup();
    let more = if tables.len() > TABLES_NAMED { " and others" } else { "" };
    tables.truncate(TABLES_NAMED);
    tables.join(", ") + more
}
