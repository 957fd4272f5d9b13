//! One lease for many lines, so that a member does not renew each of them: the volume leases of Yin et al., 1999.
//!
//! Each grant extends the *tenancy* of its member in the partition. A line outlasts its own lease while its tenancy does.
//! A home never extends a tenancy that has run out, so a line that it has once counted as expired stays so.

use std::collections::BTreeMap;
use std::time::Duration;

use quartet_raft::MemberId;

use crate::message::Tenancy;
use crate::{LEASE_MAX, with_clock_drift};

/// Pause before a renewal is repeated.
const RENEW_AGAIN: Duration = Duration::from_millis(100);

/// The part of a line in a tenancy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Kept {
    pub(crate) number: u64,
    pub(crate) until: Duration,
}

/// The side of one home.
#[derive(Default)]
pub(crate) struct Tenants(BTreeMap<MemberId, Tenant>);

#[derive(Default)]
struct Tenant {
    number: u64,
    until: Duration,
    suspended_until: Duration,
    /// Of the home, when the tenancy began.
    evictions: u64,
}

impl Tenants {
    /// Returns the number of the tenancy. After an eviction it must run out, because listings miss evicted keys: a
    /// client that deletes all listed keys would go on reading them.
    pub(crate) fn extend(
        &mut self,
        now: Duration,
        member: MemberId,
        lease: Duration,
        evictions: u64,
    ) -> Option<u64> {
        let tenant = self.0.entry(member).or_default();
        if now >= tenant.until {
            *tenant = Tenant { number: tenant.number + 1, evictions, ..Tenant::default() };
        }
        (now >= tenant.suspended_until && tenant.evictions == evictions).then(|| {
            tenant.until = tenant.until.max(now + with_clock_drift(lease));
            tenant.number
        })
    }

    /// For a member that does not answer a recall. Its reads must not delay the write.
    pub(crate) fn suspend(&mut self, member: MemberId, until: Duration) {
        self.0.entry(member).or_default().suspended_until = until;
    }

    /// When the line expires, unless the tenancy is extended before.
    pub(crate) fn end_of(&self, member: MemberId, kept: Kept) -> Option<Duration> {
        self.0.get(&member).filter(|it| it.number == kept.number).map(|it| it.until.min(kept.until))
    }
}

/// The side of a member, for one partition.
#[derive(Default)]
pub(crate) struct Lease {
    /// The term of the home, and the number.
    id: (u64, u64),
    until: Duration,
    renew_at: Duration,
}

impl Lease {
    pub(crate) fn extend(&mut self, sent: Duration, term: u64, tenancy: Tenancy) -> Kept {
        let (id, lease) = ((term, tenancy.number), Duration::from_millis(tenancy.lease_ms).min(LEASE_MAX));
        if (id, sent + lease) > (self.id, self.until) {
            *self = Self { id, until: sent + lease, renew_at: sent + lease / 2 };
        }
        Kept { number: tenancy.number, until: sent.saturating_add(Duration::from_millis(tenancy.line_ms)) }
    }

    pub(crate) fn covers(&self, now: Duration, term: u64, kept: Kept) -> bool {
        self.id == (term, kept.number) && now < self.until.min(kept.until)
    }

    /// Whether neither the tenancy nor the line's part in it needs a renewal.
    pub(crate) fn is_fresh(&self, now: Duration, term: u64, kept: Kept) -> bool {
        self.covers(now, term, kept) && now < self.renew_at && now + LEASE_MAX < kept.until
    }

    pub(crate) fn renews(&mut self, now: Duration) {
        self.renew_at = self.renew_at.max(now + RENEW_AGAIN);
    }
}
