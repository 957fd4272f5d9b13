//! Stores lines, and decides whether they are still valid.

use std::time::Duration;

use bytes::Bytes;

use super::Lines;
use crate::message::{Granted, Tenancy};
use crate::pending::{Leader, Pending};
use crate::shared_lease::Coverage;
use crate::{Found, LEASE_MAX, State};

/// How long a line stays after its own lease. Meanwhile, a read of the same version needs no new copy of the value.
const KEPT_AFTER_LEASE: Duration = Duration::from_mins(5);

pub(super) struct Line {
    partition: u32,
    /// The term of the home that granted the line.
    term: u64,
    pub(super) value: Bytes,
    pub(super) version: u64,
    pub(super) state: State,
    /// ID of the request that the line was granted to.
    pub(super) id: u64,
    until: Duration,
    /// From then on, the next read renews the lease, so that no client waits when it expires.
    renew_at: Duration,
    coverage: Option<Coverage>,
    /// See [`crate::reads::UnreportedReads::add`].
    listed_in: Option<u64>,
}

impl Lines {
    /// The value of a valid line that needs no renewal.
    pub(crate) fn hit(&mut self, now: Duration, key: &str) -> Option<&Bytes> {
        let line = self.held.get_mut(key)?;
        self.reads.add(now, line.partition, key, &mut line.listed_in);
        let shared = self.shared_leases.get(&line.partition).zip(line.coverage);
        let is_fresh = now < line.renew_at.min(line.until)
            || shared.is_some_and(|(lease, coverage)| lease.is_fresh(now, line.term, coverage));
        (is_fresh && Some(&line.term) >= self.cleared.get(&line.partition)).then_some(&line.value)
    }

    /// The value of a line, which may be invalid.
    pub(crate) fn peek(&self, key: &str) -> Option<&Bytes> {
        self.held.peek(key).map(|line| &line.value)
    }

    /// A valid line, and whether the caller must renew it.
    pub(super) fn read_line(&mut self, now: Duration, key: &str) -> Option<(Found, bool)> {
        let line =
            self.held.get_mut(key).filter(|line| Some(&line.term) >= self.cleared.get(&line.partition))?;
        let lease = self.shared_leases.entry(line.partition).or_default();
        if now >= line.until && !line.coverage.is_some_and(|coverage| lease.covers(now, line.term, coverage))
        {
            return None;
        }
        self.reads.add(now, line.partition, key, &mut line.listed_in);
        let renews = now >= line.renew_at
            && !line.coverage.is_some_and(|coverage| lease.is_fresh(now, line.term, coverage));
        if renews {
            line.renew_at = now + LEASE_MAX / 2;
            lease.renews(now);
        }
        Some((
            Found { value: line.value.clone(), version: line.version, state: line.state, held: true },
            renews,
        ))
    }

    /// None if neither the answer nor this member has the value.
    pub(super) fn line_from_grant(
        &mut self,
        now: Duration,
        id: u64,
        pending: &Pending,
        granted: Granted,
    ) -> Option<Found> {
        let state = granted.state();
        let Granted { version, lease_ms, value, tenancy, .. } = granted;
        let known =
            pending.have.as_ref().filter(|(known, _)| *known == version).map(|(_, value)| value.clone());
        let value = value.or(known)?;
        self.install(now, id, pending, (version, state, value.clone()), lease_ms, tenancy);
        Some(Found { value, version, state, held: false })
    }

    /// Stores the line, unless it was recalled or its lease expired before it arrived.
    pub(super) fn install(
        &mut self,
        now: Duration,
        id: u64,
        pending: &Pending,
        (version, state, value): (u64, State, Bytes),
        lease_ms: u64,
        tenancy: Option<Tenancy>,
    ) {
        let Some((sent, Leader { term, .. })) = pending.sent.filter(|_| lease_ms > 0) else { return };
        let coverage =
            tenancy.map(|it| self.shared_leases.entry(pending.partition).or_default().extend(sent, term, it));
        let lease = Duration::from_millis(lease_ms).min(LEASE_MAX);
        let until = sent + lease;
        let known = self.held.peek(&pending.key);
        let is_newest = known.is_none_or(|line| (line.version, line.id) < (version, id));
        let is_invalidated = self.is_invalidated(pending.partition, term);
        if version <= pending.recalled || until <= now || !is_newest || is_invalidated {
            return;
        }
        let bytes = value.len();
        let line = Line {
            partition: pending.partition,
            term,
            value,
            version,
            state,
            id,
            until,
            renew_at: sent + lease / 2,
            coverage,
            listed_in: None,
        };
        self.held.insert(&pending.key, line, bytes);
        self.drop_unused(now);
    }

    /// Nobody recalls a line whose key has expired, so such lines would fill the memory. Two go for each new one.
    fn drop_unused(&mut self, now: Duration) {
        for _ in 0..2 {
            if self.held.oldest().is_some_and(|line| line.until + KEPT_AFTER_LEASE < now) {
                self.held.pop_oldest();
            }
        }
    }
}
