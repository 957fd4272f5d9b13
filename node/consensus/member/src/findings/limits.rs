//! Raises `ConnectionsExhausted` when a limit stays used up. A peak raises nothing.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quartet_findings::{Finding, FindingKind, Findings};
use quartet_serve::server::{Bounded, Shortage};
use tokio::time::Instant;

/// Well below the minute after which Kubernetes restarts a member whose port takes no probes.
const LASTING: Duration = Duration::from_secs(20);
/// A pause of this length ends a shortage. A request that waits before it is refused must wait less.
const PAUSE: Duration = Duration::from_secs(15);

/// The limits of one member that clients share. Cheap to clone.
#[derive(Clone, Default)]
pub struct Limits {
    findings: Findings,
    /// By the name of the limit.
    periods: Arc<Mutex<BTreeMap<&'static str, Period>>>,
}

/// When a limit was first and last seen to be reached, without a pause in between.
struct Period {
    first: Instant,
    last: Instant,
}

impl Limits {
    pub(crate) fn new(findings: Findings) -> Self {
        Self { findings, periods: Arc::default() }
    }

    /// Records that the limit with this name refuses or blocks clients now. Repeat the call while it does.
    pub fn reached(&self, name: &'static str, cause: &str, remedy: &str) {
        let now = Instant::now();
        let mut periods = self.periods.lock().unwrap_or_else(PoisonError::into_inner);
        let ongoing = periods.get(name).filter(|period| now.saturating_duration_since(period.last) < PAUSE);
        let first = ongoing.map_or(now, |period| period.first);
        periods.insert(name, Period { first, last: now });

        if now.saturating_duration_since(first) >= LASTING {
            self.findings
                .note(name, Finding::new(FindingKind::ConnectionsExhausted, cause).with_remedy(remedy));
        }
    }

    /// Records that a connection could not be accepted for lack of a file descriptor.
    pub fn out_of_files(&self) {
        self.reached(
            "open files",
            "it has reached its limit of open files, and accepts no connections",
            "Close the connections that clients do not need. The limit is that of the container runtime.",
        );
    }

    /// Records the shortages of a port until its server has stopped.
    pub(crate) fn watch_port(&self, name: &'static str, port: &Bounded) -> impl Future<Output = ()> + use<> {
        let limits = self.clone();
        let number = port.port();
        let mut shortages = port.shortages();

        async move {
            while shortages.changed().await.is_ok() {
                let shortage = *shortages.borrow_and_update();
                match shortage {
                    Some(Shortage::Connections(max)) => limits.reached(
                        name,
                        &format!("port {number} has reached its limit of {max} connections, and further clients wait"),
                        "Close the connections that clients do not need. The limit cannot be set in the spec.",
                    ),
                    Some(Shortage::Files) => limits.out_of_files(),
                    None => {}
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first second of five minutes in which there is a finding.
    async fn first_raised(is_reached: impl Fn(u64) -> bool) -> Option<u64> {
        let limits = Limits::default();
        for second in 0..300 {
            if is_reached(second) {
                limits.reached("clients", "it has too many clients", "Close some.");
            }
            if !limits.findings.report().findings.is_empty() {
                return Some(second);
            }
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        None
    }

    #[tokio::test(start_paused = true)]
    async fn a_limit_that_stays_reached_is_reported_and_peaks_are_not() {
        for interval in 1..15 {
            let raised = first_raised(|second| second % interval == 0).await;
            assert!(
                raised.is_some_and(|second| (20..40).contains(&second)),
                "every {interval} s: {raised:?}"
            );
        }
        for peak in 1..=20 {
            assert_eq!(first_raised(|second| second % 35 < peak).await, None, "peaks of {peak} s");
        }
    }
}
