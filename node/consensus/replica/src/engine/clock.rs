//! Replicated time on the leader.

use std::time::Duration;

use quartet_raft::LogTime;

/// Continues from the last time in the leader's log with the leader's monotonic clock. It never runs ahead of real
/// time, so a lease lasts at least as long as it was granted for. The step is limited: after a leader was suspended,
/// clients can renew their leases before any expires.
#[derive(Debug)]
pub(super) struct LogClock {
    time: LogTime,
    seen: Duration,
    step_max: Duration,
}

impl LogClock {
    pub(super) fn starting_at(last: LogTime, now: Duration, step_max: Duration) -> Self {
        Self { time: last, seen: now, step_max }
    }

    pub(super) fn read(&mut self, now: Duration) -> LogTime {
        let step = now.saturating_sub(self.seen).min(self.step_max);
        let whole_ms = u64::try_from(step.as_millis()).unwrap_or(u64::MAX);
        self.time.0 = self.time.0.saturating_add(whole_ms);
        // Keeps the remainder below a millisecond for the next reading, unless the step was limited.
        self.seen = if now.saturating_sub(self.seen) > self.step_max {
            now
        } else {
            self.seen + Duration::from_millis(whole_ms)
        };
        self.time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(value: u64) -> Duration {
        Duration::from_millis(value)
    }

    #[test]
    fn time_continues_from_the_last_log_time() {
        let mut clock = LogClock::starting_at(LogTime(500), ms(10_000), ms(1000));
        assert_eq!(clock.read(ms(10_000)), LogTime(500));
        assert_eq!(clock.read(ms(10_250)), LogTime(750));
        assert_eq!(clock.read(ms(10_250)), LogTime(750));
    }

    #[test]
    fn fractions_of_milliseconds_are_not_lost() {
        let mut clock = LogClock::starting_at(LogTime(0), Duration::ZERO, ms(1000));
        for step in 1..=10 {
            clock.read(Duration::from_micros(step * 300));
        }
        assert_eq!(clock.read(ms(3)), LogTime(3));
    }

    #[test]
    fn time_does_not_jump_after_a_suspension() {
        let mut clock = LogClock::starting_at(LogTime(0), Duration::ZERO, ms(1000));
        assert_eq!(clock.read(ms(60_000)), LogTime(1000));
        assert_eq!(clock.read(ms(60_050)), LogTime(1050));
    }

    #[test]
    fn time_stops_when_the_clock_goes_back() {
        let mut clock = LogClock::starting_at(LogTime(7), ms(100), ms(1000));
        assert_eq!(clock.read(ms(50)), LogTime(7));
        assert_eq!(clock.read(ms(101)), LogTime(8));
    }
}
