//! Grants lines, and takes them back when their value is evicted.

use std::collections::BTreeSet;
use std::time::Duration;

use quartet_raft::MemberId;

use super::{DIRECTORY_MAX, Leadership};
use crate::home::Step;
use crate::home::directory::{ActiveRequest, Holder};
use crate::message::{Get, Granted, Tenancy, reply};
use crate::shared_lease::Coverage;
use crate::{LEASE_MAX, State, millis, with_clock_drift};

/// How long a line stays in a shared lease without a new grant.
const COVERED_MAX: Duration = Duration::from_mins(1);
/// Longer keys would make the directory too large.
const COVERED_KEY_BYTES_MAX: usize = 256;

impl Leadership {
    /// None if the home has no value.
    pub(super) fn grant(
        &mut self,
        step: &mut Step,
        from: MemberId,
        id: u64,
        key: &str,
        get: &Get,
    ) -> Option<reply::Result> {
        let stored = step.values.get(step.now, self.partition, key)?;
        if stored.structure.is_some() {
            let value = Some(stored.value.clone());
            return Some(reply::Result::Found(Granted {
                version: stored.version,
                value,
                ..Granted::default()
            }));
        }

        let (version, expires_at, bytes) = (stored.version, stored.expires_at, stored.value.len() as u64);
        let value = (get.have != Some(version)).then(|| stored.value.clone());
        if value.is_some() && get.bytes_max.is_some_and(|max| bytes > max) {
            return Some(reply::Result::TooLarge(bytes));
        }
        let state = self.directory.get(key).map_or(State::Exclusive, |entry| entry.state_for(from));
        let lease_ms = self.hold(step, from, id, key, expires_at, state);
        let tenancy =
            if get.is_tenant && lease_ms > 0 { self.cover(step, from, key, expires_at) } else { None };
        Some(reply::Result::Found(Granted { version, state: state.into(), lease_ms, value, tenancy }))
    }

    /// Extends the shared lease of a holder, and adds its line if there is room.
    fn cover(
        &mut self,
        step: &Step,
        from: MemberId,
        key: &str,
        expires_at: Option<Duration>,
    ) -> Option<Tenancy> {
        let lease = step.lease.min((self.confirmed? + LEASE_MAX).saturating_sub(step.now));
        let number = self.shared_leases.extend(step.now, from, lease)?;
        let has_room = self.directory.len() <= step.values.covered_max && key.len() <= COVERED_KEY_BYTES_MAX;
        // Less than the TTL, because the holder's clock may be slow.
        let left = expires_at.map_or(COVERED_MAX, |at| COVERED_MAX.min(at.saturating_sub(step.now) / 8 * 7));
        let line = if has_room { left } else { Duration::ZERO };
        let holder = self.directory.get_mut(key)?.holders.iter_mut().find(|holder| holder.member == from)?;
        holder.coverage =
            holder.coverage.max(Some(Coverage { number, until: step.now + with_clock_drift(line) }));
        Some(Tenancy { number, lease_ms: millis(lease), line_ms: millis(line) })
    }

    /// A shared lease must not keep the line of an evicted key, because listings miss that key: a client that deletes all
    /// listed keys would go on reading it. Other lines expire soon by themselves.
    pub(crate) fn recall_evicted(&mut self, step: &mut Step, key: &str) {
        let version = self.version();
        let Some(entry) = self.directory.get_mut(key) else { return };
        let covered = entry.holders.iter().filter(|holder| holder.coverage.is_some());
        let covered = covered.filter(|holder| step.now < holder.end(&self.shared_leases));
        let unanswered: BTreeSet<_> = covered.map(|holder| holder.member).collect();

        if entry.is_busy() {
            // A key has only one recall at a time.
            for member in unanswered {
                self.shared_leases.end(member);
            }
        } else if !unanswered.is_empty() {
            self.recalls += 1;
            let active =
                ActiveRequest { request: None, number: self.recalls, version, share: false, unanswered };
            entry.active = Some(Box::new(active));
            self.recall(step, key);
        }
    }

    /// Records the holder of a line and returns its lease in milliseconds. The lease ends before the value expires and
    /// before another home may be active.
    pub(super) fn hold(
        &mut self,
        step: &Step,
        from: MemberId,
        id: u64,
        key: &str,
        expires_at: Option<Duration>,
        state: State,
    ) -> u64 {
        let active_until = self.confirmed.map_or(step.now, |since| since + LEASE_MAX);
        let ends = active_until.min(expires_at.unwrap_or(Duration::MAX));
        let lease_ms = step.lease.min(ends.saturating_sub(step.now)).as_millis();
        let lease_ms = u64::try_from(lease_ms).unwrap_or(0);
        let is_known = self.directory.get(key).is_some_and(|entry| !entry.holders.is_empty());
        if lease_ms == 0 || (self.directory.len() >= DIRECTORY_MAX && !is_known) {
            return 0;
        }
        let until = step.now + with_clock_drift(Duration::from_millis(lease_ms));
        self.directory.entry(key.to_owned()).or_default().grant(Holder {
            member: from,
            id,
            until,
            coverage: None,
            state,
        });
        lease_ms
    }
}
