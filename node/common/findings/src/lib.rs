//! The faults that a running member reports about itself, for all roles.
//!
//! A role's module `findings` tells its [`Findings`] what it sees. They are served to the operator and to Prometheus.
//! Nothing in a member reads them to decide anything, so a wrong finding cannot cause an outage.
//!
//! | module | |
//! |---|---|
//! | `requests` | judges by the outcomes of real requests |
//! | `volume` | the probe of the volume, and errors of real reads and writes |
//! | `damage` | the record of damaged data, which survives a restart |
//! | `blockers` | tells a transaction that blocks others from a queue that advances |
//! | `lasting` | tells a fault that lasts from a short peak |
//! | `service` | the routes and the metric |

mod blockers;
mod damage;
mod lasting;
mod requests;
mod service;
mod volume;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub use quartet_client::findings::{Finding, FindingKind, FindingsReport};
use tokio::time::Instant;

pub use crate::blockers::Blockers;
use crate::damage::Damage;
pub use crate::damage::UNKNOWN_PLACE;
pub use crate::lasting::Lasting;
use crate::requests::Requests;

/// How long a finding stays after the last event that showed it. A client that retries once a minute keeps it raised.
const NOTED_FOR: Duration = Duration::from_secs(75);

/// The findings of one member. Cheap to clone.
#[derive(Clone, Default)]
pub struct Findings(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// By the name of the check that has raised each.
    raised: Mutex<BTreeMap<&'static str, Raised>>,
    requests: Requests,
    damage: Damage,
}

struct Raised {
    finding: Finding,
    until: Option<Instant>,
}

impl Findings {
    /// Records the result of a check that runs repeatedly. It stays until the next result of the same `check`.
    pub fn set(&self, check: &'static str, finding: Option<Finding>) {
        match finding {
            Some(finding) => self.raise(check, finding, None),
            None => drop(locked(&self.0.raised).remove(check)),
        }
    }

    /// Records a fault that shows only in events, such as a refused login. It clears by itself when they end.
    pub fn note(&self, check: &'static str, finding: Finding) {
        self.raise(check, finding, Some(Instant::now() + NOTED_FOR));
    }

    pub fn report(&self) -> FindingsReport {
        let now = Instant::now();
        let mut findings: Vec<Finding> = locked(&self.0.raised)
            .values()
            .filter(|raised| raised.lasts(now))
            .map(|raised| raised.finding.clone())
            .collect();
        findings.extend(self.0.damage.finding());
        findings.extend(self.0.requests.finding(now));

        findings.sort();
        findings.dedup();
        FindingsReport::new(findings, self.0.damage.repaired())
    }

    fn raise(&self, check: &'static str, finding: Finding, until: Option<Instant>) {
        let mut raised = locked(&self.0.raised);
        let is_known =
            raised.get(check).is_some_and(|old| old.lasts(Instant::now()) && old.finding == finding);
        if !is_known {
            tracing::warn!(reason = finding.kind.as_str(), "{}", finding.cause);
        }
        raised.insert(check, Raised { finding, until });
    }
}

impl Raised {
    fn lasts(&self, now: Instant) -> bool {
        self.until.is_none_or(|until| now < until)
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_event_clears_by_itself_and_a_check_with_its_next_result() {
        let findings = Findings::default();
        let stalled = Finding::new(FindingKind::ReplicaStalled, "it applies nothing");
        let refused = Finding::new(FindingKind::ConnectionsExhausted, "it refuses logins");
        findings.set("replay", Some(stalled.clone()));
        findings.note("logins", refused.clone());
        assert_eq!(findings.report().findings, [refused, stalled.clone()]);

        tokio::time::advance(NOTED_FOR).await;
        assert_eq!(findings.report().findings, [stalled]);

        findings.set("replay", None);
        assert_eq!(findings.report().findings, []);
    }
}
