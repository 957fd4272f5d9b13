//! Raises `RequestsFailing` when requests keep failing for longer than a failover takes.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::{Finding, FindingKind, Findings, NOTED_FOR, locked};

/// Failures must last this long. A failover or a planned restart is over sooner.
const LASTING: Duration = Duration::from_secs(30);
/// A success ends a series of failures only if it is followed by a pause of this length. So a fault that fails a part of
/// the requests is found too.
const PAUSE: Duration = Duration::from_secs(5);
const SCOPES_MAX: usize = 512;
const SCOPES_SHOWN: usize = 3;
/// So many scopes without a success count as one series. Fewer may be the traces of separate failovers.
const SCATTERED_MIN: usize = 3;

impl Findings {
    /// Records a request that failed through no fault of its client. Refusals that a healthy, busy member also gives,
    /// such as a full queue, do not count.
    ///
    /// `scope` names requests that fail together, in the plural: "uploads", "statements on shard 1". `class` is the class of
    /// the error, never its text.
    pub fn request_failed(&self, scope: &str, class: &str) {
        self.0.requests.failed(scope, class, Instant::now());
    }

    /// Records a request that succeeded. Unless requests have failed lately, this costs one atomic load, and `scope` is not called.
    pub fn request_succeeded<S: AsRef<str>>(&self, scope: impl FnOnce() -> S) {
        if self.0.requests.has_failures.load(Ordering::Relaxed) {
            self.0.requests.succeeded(scope().as_ref(), Instant::now());
        }
    }
}

#[derive(Default)]
pub(crate) struct Requests {
    /// By scope.
    series: Mutex<BTreeMap<String, Series>>,
    /// Whether `series` has entries.
    has_failures: AtomicBool,
}

/// The failures of one scope.
struct Series {
    first: Instant,
    last: Instant,
    class: String,
    /// Whether a request has succeeded since the last failure.
    has_succeeded: bool,
}

impl Series {
    fn has_lasted(&self) -> bool {
        self.last - self.first >= LASTING
    }

    fn is_over(&self, now: Instant) -> bool {
        let quiet_needed = match (self.has_succeeded, self.has_lasted()) {
            (false, _) => NOTED_FOR,
            (true, false) => PAUSE,
            // A finding must not come and go with each pause.
            (true, true) => LASTING,
        };
        now.saturating_duration_since(self.last) >= quiet_needed
    }
}

impl Requests {
    pub(crate) fn finding(&self, now: Instant) -> Option<Finding> {
        let mut all = locked(&self.series);
        self.forget_ended(&mut all, now);

        let lasting: Vec<_> = all.iter().filter(|(_, series)| series.has_lasted()).collect();
        let Some((_, first)) = lasting.first() else { return scattered(&all) };
        let scopes: Vec<&str> = lasting.iter().take(SCOPES_SHOWN).map(|(scope, _)| scope.as_str()).collect();
        let others = if lasting.len() > SCOPES_SHOWN { " and other requests" } else { "" };

        let cause = format!("{}{others} keep failing, last with {}", scopes.join(" and "), first.class);
        Some(Finding::new(FindingKind::RequestsFailing, cause))
    }

    fn failed(&self, scope: &str, class: &str, now: Instant) {
        let mut all = locked(&self.series);
        self.forget_ended(&mut all, now);

        let first = all.get(scope).map(|series| series.first);
        if first.is_some() || all.len() < SCOPES_MAX {
            let series = Series {
                first: first.unwrap_or(now),
                last: now,
                class: class.to_owned(),
                has_succeeded: false,
            };
            all.insert(scope.to_owned(), series);
        }
        self.has_failures.store(true, Ordering::Relaxed);
    }

    fn succeeded(&self, scope: &str, now: Instant) {
        let mut all = locked(&self.series);
        if let Some(series) = all.get_mut(scope) {
            series.has_succeeded = true;
        }
        self.forget_ended(&mut all, now);
    }

    fn forget_ended(&self, all: &mut BTreeMap<String, Series>, now: Instant) {
        all.retain(|_, series| !series.is_over(now));
        self.has_failures.store(!all.is_empty(), Ordering::Relaxed);
    }
}

/// A slow client whose requests go to many partitions fails too rarely in each of them.
fn scattered(all: &BTreeMap<String, Series>) -> Option<Finding> {
    let failing: Vec<&Series> = all.values().filter(|series| !series.has_succeeded).collect();
    let began = failing.iter().map(|series| series.first).min()?;
    let newest = failing.iter().max_by_key(|series| series.last)?;

    let has_lasted = failing.len() >= SCATTERED_MIN && newest.last - began >= LASTING;
    has_lasted.then(|| {
        Finding::new(
            FindingKind::RequestsFailing,
            format!("requests keep failing, last with {}", newest.class),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of five minutes in which there is a finding. `outcome` says whether the request of a second succeeds,
    /// if there is one.
    fn raised(outcome: impl Fn(u64) -> Option<bool>) -> Vec<u64> {
        let requests = Requests::default();
        let start = Instant::now();
        let mut seconds = Vec::new();
        for second in 0..300 {
            let now = start + Duration::from_secs(second);
            requests.succeeded("downloads", now);
            match outcome(second) {
                Some(true) => requests.succeeded("uploads", now),
                Some(false) => requests.failed("uploads", "no_leader", now),
                None => {}
            }
            if let Some(finding) = requests.finding(now) {
                assert_eq!(finding.cause, "uploads keep failing, last with no_leader");
                seconds.push(second);
            }
        }
        seconds
    }

    #[test]
    fn rare_failures_in_many_scopes_are_reported_until_one_succeeds() {
        let requests = Requests::default();
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        for (second, is_reported) in [(0, false), (35, false), (40, true)] {
            requests.failed(&format!("writes to partition {second}"), "unavailable", at(second));
            assert_eq!(requests.finding(at(second)).is_some(), is_reported, "{second}");
        }

        requests.succeeded("writes to partition 35", at(41));
        assert_eq!(requests.finding(at(41)), None);
    }

    #[test]
    fn lasting_failures_are_reported_within_a_minute_and_clear_within_two() {
        for period in 1..=30 {
            for goes_on in [Some(true), None] {
                let seconds = raised(|second| match second {
                    0..120 => (second % period == 0).then_some(false),
                    _ => goes_on,
                });

                let (first, last) = (seconds[0], seconds[seconds.len() - 1]);
                assert!(first < 60 && (119..240).contains(&last), "every {period} s: {first}..{last}");
                assert_eq!(seconds, (first..=last).collect::<Vec<_>>(), "every {period} s");
            }
        }
    }

    #[test]
    fn a_fault_that_fails_a_part_of_the_requests_is_reported() {
        assert_eq!(raised(|second| Some(second % 4 != 0)), (32..300).collect::<Vec<_>>());
    }

    #[test]
    fn repeated_failovers_are_not_reported() {
        for failover in 1..=25 {
            assert_eq!(raised(|second| Some(second % 35 >= failover)), [0; 0], "{failover} s");
        }
    }
}
