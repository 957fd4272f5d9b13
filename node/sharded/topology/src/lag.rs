//! Replication lag: the time since the primary was at the standby's position. Needs no synchronized clocks.

use std::collections::VecDeque;

/// WAL positions of a primary and their times. Not replicated, because only queries use it.
#[derive(Debug, Default)]
pub(crate) struct WalHistory(VecDeque<(u64, u64)>);

impl WalHistory {
    pub(crate) fn record(&mut self, now: u64, position: u64) {
        if self.0.back().is_some_and(|(_, last)| *last > position) {
            // A new primary with less WAL.
            self.0.clear();
        }
        self.0.push_back((now, position));
        // Old entries are thinned out, so that hours fit. Lags have an error of at most one eighth.
        let is_dense = |index: &usize| {
            let ((before, _), (after, _)) = (self.0[index - 1], self.0[index + 1]);
            after - before <= now.saturating_sub(after) / 8
        };
        if let Some(dense) = (1..self.0.len().saturating_sub(1)).find(is_dense) {
            self.0.remove(dense);
        }
    }

    /// Time since the primary was at `position`. None if that is not known.
    pub(crate) fn lag_ms(&self, now: u64, position: u64) -> Option<u64> {
        let last = self.0.iter().rev().find(|(_, written)| *written <= position)?;
        Some(now.saturating_sub(last.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_primary_causes_no_lag() {
        let mut written = WalHistory::default();
        assert_eq!(written.lag_ms(5, 100), None, "unknown without a record");
        (1..=500).for_each(|n| written.record(n * 400, 100));
        assert_eq!(written.lag_ms(200_100, 100), Some(100));
        assert_eq!(written.lag_ms(200_100, 99), None);
    }

    #[test]
    fn the_lag_is_at_least_the_age_of_the_first_missing_write() {
        let mut written = WalHistory::default();
        (0..1000).for_each(|n| written.record(n * 100, n * 10));
        assert!(written.0.len() < 200, "{}", written.0.len());
        assert_eq!(written.lag_ms(99_900, 9_990), Some(0));
        let lag = written.lag_ms(99_900, 9_895).unwrap();
        assert!((1000..1200).contains(&lag), "{lag}");
        let long = written.lag_ms(99_900, 5_000).unwrap();
        assert!((49_900..70_000).contains(&long), "{long}");
    }

    #[test]
    fn a_new_primary_with_less_wal_clears_the_history() {
        let mut written = WalHistory::default();
        written.record(0, 100);
        written.record(100, 90);
        assert_eq!(written.lag_ms(100, 100), Some(0));
        assert_eq!(written.lag_ms(100, 80), None);
    }
}
