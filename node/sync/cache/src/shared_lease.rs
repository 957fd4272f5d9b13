//! One lease for many lines, so that a member does not renew each of them: the volume leases of Yin et al., 1999.
//!
//! Each grant extends the *shared lease* of its member in the partition. A line outlasts its own lease while its shared lease does.
//! A home never extends a shared lease that has run out, so a line that it has once counted as expired stays so.

use std::collections::BTreeMap;
use std::time::Duration;

use quartet_raft::MemberId;

use crate::message::Tenancy;
use crate::{LEASE_MAX, with_clock_drift};

/// Pause before a renewal is repeated.
const RENEW_AGAIN: Duration = Duration::from_millis(100);

/// Which shared lease covers a line, and for how long.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Coverage {
    pub(crate) number: u64,
    pub(crate) until: Duration,
}

/// The shared leases that one home has granted.
#[derive(Default)]
pub(crate) struct SharedLeases(BTreeMap<MemberId, GrantedLease>);

#[derive(Default)]
struct GrantedLease {
    number: u64,
    until: Duration,
    suspended_until: Duration,
}

impl SharedLeases {
    /// Returns the number of the shared lease, or None while it is suspended.
    pub(crate) fn extend(&mut self, now: Duration, member: MemberId, lease: Duration) -> Option<u64> {
        let granted = self.0.entry(member).or_default();
        if now >= granted.until {
            *granted = GrantedLease { number: granted.number + 1, ..GrantedLease::default() };
        }
        (now >= granted.suspended_until).then(|| {
            granted.until = granted.until.max(now + with_clock_drift(lease));
            granted.number
        })
    }

    /// Stops extending the lease of a member that does not answer a recall, so that its reads do not delay the write.
    pub(crate) fn suspend(&mut self, member: MemberId, until: Duration) {
        let granted = self.0.entry(member).or_default();
        granted.suspended_until = granted.suspended_until.max(until);
    }

    /// Lets the member's present shared lease run out, and all its lines with it.
    pub(crate) fn end(&mut self, member: MemberId) {
        self.suspend(member, Duration::MAX);
    }

    /// When the line expires, unless the shared lease is extended before.
    pub(crate) fn end_of(&self, member: MemberId, coverage: Coverage) -> Option<Duration> {
        self.0.get(&member).filter(|it| it.number == coverage.number).map(|it| it.until.min(coverage.until))
    }
}

/// The shared lease that this member holds in one partition.
#[derive(Default)]
pub(crate) struct Lease {
    /// The term of the home, and the number.
    id: (u64, u64),
    until: Duration,
    renew_at: Duration,
}

impl Lease {
    pub(crate) fn extend(&mut self, sent: Duration, term: u64, tenancy: Tenancy) -> Coverage {
        let (id, lease) = ((term, tenancy.number), Duration::from_millis(tenancy.lease_ms).min(LEASE_MAX));
        if (id, sent + lease) > (self.id, self.until) {
            *self = Self { id, until: sent + lease, renew_at: sent + lease / 2 };
        }
        Coverage {
            number: tenancy.number,
            until: sent.saturating_add(Duration::from_millis(tenancy.line_ms)),
        }
    }

    pub(crate) fn covers(&self, now: Duration, term: u64, coverage: Coverage) -> bool {
        self.id == (term, coverage.number) && now < self.until.min(coverage.until)
    }

    /// Whether neither the shared lease nor the line's part in it needs a renewal.
    pub(crate) fn is_fresh(&self, now: Duration, term: u64, coverage: Coverage) -> bool {
        self.covers(now, term, coverage) && now < self.renew_at && now + LEASE_MAX < coverage.until
    }

    pub(crate) fn renews(&mut self, now: Duration) {
        self.renew_at = self.renew_at.max(now + RENEW_AGAIN);
    }
}
