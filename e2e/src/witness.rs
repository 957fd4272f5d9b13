//! Compares the status of resources with what their clients experience. It runs beside every scenario, and needs no
//! expectation of what the status should say.
//!
//! - A resource whose clients have had no success for 90 seconds is not reported as healthy.
//! - In a scenario without faults, no finding appears.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use jiff::Timestamp;
use kube::ResourceExt;
use kube::api::ListParams;
use quartet_client::findings::FindingKind;

use crate::faults::operator;
use crate::stage::Stage;
use crate::subject::{CommonStatus, Kind, Subject};

const KINDS: [&str; 4] = ["SyncCluster", "StorageCluster", "GaleraCluster", "ShardedDatabase"];
const INTERVAL: Duration = Duration::from_secs(3);
const UNSERVED_MAX: Duration = Duration::from_secs(90);
/// After a recovery, the status may be healthy before a client has given up its dead connection.
const HEALTHY_FOR: Duration = Duration::from_secs(30);
/// An application that has sent nothing for this long has stopped trying.
const IDLE_AFTER: Duration = Duration::from_secs(10);
/// An operator that works renews its Lease much more often.
const LEASE_AGE_MAX: Duration = Duration::from_secs(20);

/// The applications of a scenario.
#[derive(Clone, Default)]
pub struct Witness(Arc<Mutex<Vec<Watched>>>);

struct Watched {
    /// The kind and the name.
    resource: String,
    requests: Weak<Mutex<Requests>>,
}

/// The clients of one load. The default is one that nobody watches.
#[derive(Clone, Debug, Default)]
pub struct Application(Arc<Mutex<Requests>>);

#[derive(Debug, Default)]
struct Requests {
    pending: usize,
    last_ended: Option<Instant>,
    /// Since when the application has been trying without success.
    unserved_since: Option<Instant>,
}

impl<K: Kind> Subject<K> {
    /// A further application of this resource. It is watched until it is dropped.
    pub fn application(&self) -> Application {
        let application = Application::default();
        locked(&self.stage.witness.0)
            .push(Watched { resource: self.title(), requests: Arc::downgrade(&application.0) });
        application
    }
}

impl Application {
    /// Runs one attempt of a request. One that is dropped, as by a timeout, has failed.
    pub async fn attempt<T>(
        &self,
        request: impl Future<Output = T>,
        is_served: impl FnOnce(&T) -> bool,
    ) -> T {
        locked(&self.0).begin(Instant::now());
        let mut pending = Pending { application: self, is_served: false };

        let outcome = request.await;
        pending.is_served = is_served(&outcome);
        drop(pending);
        outcome
    }
}

struct Pending<'a> {
    application: &'a Application,
    is_served: bool,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        locked(&self.application.0).end(self.is_served, Instant::now());
    }
}

impl Requests {
    fn begin(&mut self, now: Instant) {
        if self.unserved_for(now).is_none() {
            self.unserved_since = Some(now);
        }
        self.pending += 1;
    }

    fn end(&mut self, is_served: bool, now: Instant) {
        self.pending -= 1;
        self.last_ended = Some(now);
        if is_served {
            self.unserved_since = (self.pending > 0).then_some(now);
        }
    }

    fn unserved_for(&self, now: Instant) -> Option<Duration> {
        let is_trying = self.pending > 0 || self.last_ended.is_some_and(|ended| now - ended < IDLE_AFTER);
        self.unserved_since.filter(|_| is_trying).map(|since| now - since)
    }
}

impl Witness {
    /// Returns only when a status contradicts the clients.
    pub async fn watch(&self, stage: &Stage, has_faults: bool) -> anyhow::Error {
        // What has been seen without a gap, while the operator was at work.
        let mut watched_since = Instant::now();
        let mut healthy_since = BTreeMap::<String, Instant>::new();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let Ok(statuses) = statuses(stage).await else {
                // Some scenarios stop the operator or the API server.
                watched_since = Instant::now();
                continue;
            };

            let now = Instant::now();
            healthy_since.retain(|title, _| statuses.get(title).is_some_and(is_healthy));
            for (title, status) in &statuses {
                if let Some(finding) = finding(status).filter(|_| !has_faults) {
                    return anyhow!("{title} has no fault, but reports {finding}");
                }
                if !is_healthy(status) {
                    continue;
                }

                let healthy_for = now - *healthy_since.entry(title.clone()).or_insert(now);
                let unserved_for = self.unserved_for(title, now).min(now - watched_since);
                if unserved_for >= UNSERVED_MAX && healthy_for >= HEALTHY_FOR {
                    return anyhow!(
                        "{title} is reported as healthy, but has failed its clients for {unserved_for:.0?}"
                    );
                }
            }
        }
    }

    fn unserved_for(&self, title: &str, now: Instant) -> Duration {
        let all = locked(&self.0);
        let of_resource = all.iter().filter(|watched| watched.resource == title);
        let running = of_resource.filter_map(|watched| watched.requests.upgrade());
        running.filter_map(|requests| locked(&requests).unserved_for(now)).max().unwrap_or_default()
    }
}

/// The statuses in the scenario's namespace, by kind and name. Fails unless an operator keeps them current.
async fn statuses(stage: &Stage) -> Result<BTreeMap<String, CommonStatus>> {
    operator::holder_since(&stage.client, Timestamp::now() - LEASE_AGE_MAX).await?;

    let mut statuses = BTreeMap::new();
    for kind in KINDS {
        for resource in stage.resources(kind).list(&ListParams::default()).await? {
            if let Some(status) = resource.data.get("status") {
                statuses.insert(format!("{kind} {}", resource.name_any()), CommonStatus::of(status)?);
            }
        }
    }
    Ok(statuses)
}

fn is_healthy(status: &CommonStatus) -> bool {
    let has = |r#type, value| status.condition(r#type).is_ok_and(|condition| condition.status == value);
    has("Ready", "True") && has("Degraded", "False")
}

fn finding(status: &CommonStatus) -> Option<String> {
    let degraded = status.condition("Degraded").ok()?;
    let is_finding = FindingKind::ALL.iter().any(|kind| degraded.reason == kind.as_str());
    is_finding.then(|| format!("{}: {}", degraded.reason, degraded.message))
}

/// The records are valid even if a client has panicked.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_and_hanging_requests_count_until_a_success_or_a_rest() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let unserved =
            |requests: &Requests, second| requests.unserved_for(at(second)).map(|time| time.as_secs());
        let mut requests = Requests::default();

        requests.begin(at(0));
        requests.end(false, at(1));
        requests.begin(at(2));
        assert_eq!(unserved(&requests, 100), Some(100));

        requests.end(false, at(100));
        assert_eq!(unserved(&requests, 105), Some(105));
        assert_eq!(unserved(&requests, 200), None);

        requests.begin(at(200));
        assert_eq!(unserved(&requests, 203), Some(3));
        requests.end(true, at(203));
        assert_eq!(unserved(&requests, 204), None);
    }
}
