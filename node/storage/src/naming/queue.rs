//! The replication queue: copies that are missing or must be checked, and those that were made last.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use uuid::Uuid;

use super::message::{self, RowStatus};
use super::node_set::ORDINALS_MAX;

/// After so many attempts a copy is listed as failed. Retries continue.
const RETRIES_UNTIL_FAILED: u32 = 5;
/// The error of a copy that was lost with a volume, until an attempt fails.
pub(super) const NEW_VOLUME: &str = "the member has a new volume";
/// The error of a copy that a new layout wants, until an attempt fails.
pub(super) const NEW_LAYOUT: &str = "the copy moves to this member";
const BACKOFF_MS: u64 = 1000;
const BACKOFF_MS_MAX: u64 = 60_000;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Row {
    pub(super) created_ms: u64,
    pub(super) retries: u32,
    /// 0 if it was never tried.
    pub(super) last_attempt_ms: u64,
    pub(super) error: Arc<str>,
    pub(super) source: Option<u16>,
}

impl Row {
    pub(super) fn status(&self) -> RowStatus {
        if self.retries >= RETRIES_UNTIL_FAILED { RowStatus::Failed } else { RowStatus::Pending }
    }

    /// Whether the copy may have been lost with a volume. After a failure, the row does not tell.
    pub(super) fn may_refill(&self) -> bool {
        self.retries > 0 || *self.error == *NEW_VOLUME
    }

    /// The backoff doubles after each failure.
    pub(super) fn due_ms(&self) -> u64 {
        let Some(doublings) = self.retries.checked_sub(1) else { return 0 };
        self.last_attempt_ms.saturating_add((BACKOFF_MS << doublings.min(16)).min(BACKOFF_MS_MAX))
    }

    pub(super) fn message(&self, node: u16, key: Uuid, status: RowStatus) -> message::Row {
        message::Row {
            node: node.into(),
            key: key.as_bytes().to_vec(),
            created_ms: self.created_ms,
            retries: self.retries,
            last_attempt_ms: self.last_attempt_ms,
            error: self.error.to_string(),
            status: status.into(),
            source: self.source.map(u32::from),
        }
    }

    pub(super) fn read(message: message::Row) -> Option<(u16, Uuid, Self)> {
        let row = Self {
            created_ms: message.created_ms,
            retries: message.retries,
            last_attempt_ms: message.last_attempt_ms,
            error: message.error.into(),
            source: message.source.and_then(|node| node.try_into().ok()),
        };
        let node = u16::try_from(message.node).ok().filter(|node| *node < ORDINALS_MAX)?;
        Some((node, Uuid::from_slice(&message.key).ok()?, row))
    }
}

/// Numbers of a member's open rows.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    /// See [`NEW_LAYOUT`].
    pub(super) new_layout: usize,
    /// See [`Row::may_refill`]. This and the next number each include the following one.
    pub(super) refill: usize,
    pub(super) retried: usize,
    /// Those that are listed as failed.
    pub(super) failed: usize,
}

impl Tally {
    fn count(&mut self, row: &Row, is_added: bool) {
        let change = |total: &mut usize, holds: bool| {
            *total = if is_added { *total + usize::from(holds) } else { *total - usize::from(holds) };
        };
        change(&mut self.new_layout, *row.error == *NEW_LAYOUT);
        change(&mut self.refill, row.may_refill());
        change(&mut self.retried, row.retries > 0);
        change(&mut self.failed, row.status() == RowStatus::Failed);
    }
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    /// The open rows, by member, then by file.
    open: BTreeMap<u16, BTreeMap<Uuid, Row>>,
    tallies: BTreeMap<u16, Tally>,
    /// Oldest first.
    pub(super) completed: VecDeque<(u16, Uuid, Row)>,
}

impl Queue {
    pub(super) fn len(&self) -> usize {
        self.open.values().map(BTreeMap::len).sum()
    }

    pub(super) fn len_of(&self, node: u16) -> usize {
        self.open.get(&node).map_or(0, BTreeMap::len)
    }

    /// Number of open rows that are listed as failed.
    pub(super) fn failed(&self) -> usize {
        self.tallies.values().map(|tally| tally.failed).sum()
    }

    pub(super) fn tally(&self, node: u16) -> Tally {
        self.tallies.get(&node).copied().unwrap_or_default()
    }

    pub(super) fn get(&self, node: u16, key: Uuid) -> Option<&Row> {
        self.open.get(&node)?.get(&key)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u16, Uuid, &Row)> {
        self.open.iter().flat_map(|(node, rows)| rows.iter().map(|(key, row)| (*node, *key, row)))
    }

    /// The rows of a member after this key.
    pub(super) fn of(&self, node: u16, after: Option<Uuid>) -> impl Iterator<Item = (&Uuid, &Row)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.open.get(&node).into_iter().flat_map(move |rows| rows.range((from, Bound::Unbounded)))
    }

    /// The row must be new.
    pub(super) fn insert(&mut self, node: u16, key: Uuid, row: Row) {
        self.tallies.entry(node).or_default().count(&row, true);
        self.open.entry(node).or_default().insert(key, row);
    }

    pub(super) fn remove(&mut self, node: u16, key: Uuid) -> Option<Row> {
        let row = self.open.get_mut(&node)?.remove(&key)?;
        self.tallies.entry(node).or_default().count(&row, false);
        Some(row)
    }
}
