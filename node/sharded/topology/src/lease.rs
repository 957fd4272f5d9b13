//! The length of leases. Each manager chooses its own, because only it sees how late the answers arrive.
//!
//! - A lease never ends earlier than any answer has said.
//! - An instance gets no longer lease than its [`Memory`](crate::message::Memory) records. So a rebuilt topology knows
//!   how long the leases of the lost one can last.
//! - Routers of version 0.2 know only [`LEASE_MS`]. A manager asks for another length only after every member of the
//!   topology has confirmed that it supports them.

use crate::LEASE_MS;
use crate::message::Report;
use crate::state::Shard;

/// Limits of `failover.leaseDuration`.
pub const MIN_MS: u64 = 2000;
pub const MAX_MS: u64 = 120_000;
/// A lease does not grow beyond this length by itself.
pub(crate) const GROWN_MAX_MS: u64 = 20_000;
/// A grown lease is halved when half of it would have been enough for this time.
const SHRINK_AFTER_MS: u64 = 300_000;

/// The length that a manager asks for.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaseLength {
    grown_ms: u64,
    /// When the current length was last needed.
    needed_at: u64,
}

impl LeaseLength {
    pub fn ms(&self, configured_ms: u64) -> u64 {
        configured_ms.max(self.grown_ms)
    }

    /// The length after it has grown once more.
    pub fn next_ms(&self, configured_ms: u64) -> u64 {
        (2 * self.ms(configured_ms)).min(GROWN_MAX_MS).max(configured_ms)
    }

    /// Records that an answer has arrived `delay_ms` after its report was due. The instance is alive, so a delay was no
    /// failure.
    pub fn record(&mut self, now_ms: u64, delay_ms: u64, configured_ms: u64) {
        let length = self.ms(configured_ms);
        if delay_ms > length / 2 {
            self.grown_ms = self.next_ms(configured_ms).min(GROWN_MAX_MS);
        }
        if delay_ms > length / 4 {
            self.needed_at = now_ms;
        } else if now_ms >= self.needed_at + SHRINK_AFTER_MS {
            *self = Self { grown_ms: self.grown_ms / 2, needed_at: now_ms };
        }
    }
}

impl Report {
    /// The length of the lease that this report gets.
    pub(crate) fn granted_ms(&self) -> u64 {
        match self.lease_ms {
            0 => LEASE_MS,
            asked => asked.min(self.longest_lease_ms().max(LEASE_MS)).clamp(MIN_MS, MAX_MS),
        }
    }

    /// An instance that has not reported for longer counts as down.
    pub(crate) fn timeout_ms(&self) -> u64 {
        self.granted_ms().clamp(LEASE_MS, GROWN_MAX_MS) - 200
    }

    fn longest_lease_ms(&self) -> u64 {
        self.memory.map_or(0, |memory| memory.longest_lease_ms.min(MAX_MS))
    }
}

impl Shard {
    /// The longest lease that any instance remembers. 0 if none has asked for a length.
    pub(crate) fn longest_lease_ms(&self) -> u64 {
        self.instances.values().map(|instance| instance.report.longest_lease_ms()).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_grows_until_it_covers_the_delays_and_returns_when_they_end() {
        for delay in (0..10_000).step_by(250) {
            let mut length = LeaseLength::default();
            for second in 0..2000 {
                length.record(second * 1000, if second % 60 == 0 { delay } else { 10 }, LEASE_MS);
                let fits = (2 * delay..=LEASE_MS.max(4 * delay)).contains(&length.ms(LEASE_MS));
                assert!(fits || second < 180, "{length:?} for {delay} ms");
            }
            (2000..3300).for_each(|second| length.record(second * 1000, 10, LEASE_MS));
            assert_eq!(length.ms(LEASE_MS), LEASE_MS);
        }
    }
}
