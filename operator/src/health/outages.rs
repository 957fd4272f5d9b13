//! The events `MemberDown`, `Unavailable` and `Recovered`.
//!
//! An outage is recorded in the status when it begins, and gets its cause there with its event. So another operator
//! neither repeats the event nor misses the end.

use quartet_crds::{
    common::{Outage, OutageScope},
    conditions::Type,
};

use super::{Review, causes};

/// Shorter outages get no event: an election takes a moment, and an answer can be lost.
const TOLERATED_SECONDS: i64 = 10;

impl Review<'_> {
    pub(super) fn follow_service(&mut self) {
        let recorded = self.recorded(OutageScope::Service, None);
        let Some(available) = self.conditions.get(Type::Available) else { return };
        if available.status == "True" {
            return self.end(recorded, "The service");
        }
        if !self.has_served() {
            return;
        }

        let mut outage = recorded.cloned().unwrap_or_else(|| self.begin(OutageScope::Service, None));
        if outage.cause.is_none() && self.has_lasted(&outage) {
            let cause = causes::appended(&available.message, self.pods);
            self.warn("Unavailable", format!("Not available since {}. {cause}", outage.since.0));
            outage.cause = Some(available.reason.clone());
        }
        self.outages.push(outage);
    }

    pub(super) fn follow_members(&mut self) {
        for pod in self.pods {
            let recorded = self.recorded(OutageScope::Member, Some(&pod.name));
            if pod.is_healthy() {
                self.end(recorded, &pod.name);
                continue;
            }
            // New pods may wait for nodes and volumes.
            let Some(fault) = pod.fault().filter(|_| self.has_served() || pod.last_crash().is_some()) else {
                self.outages.extend(recorded.filter(|outage| outage.cause.is_some()).cloned());
                continue;
            };

            let mut outage =
                recorded.cloned().unwrap_or_else(|| self.begin(OutageScope::Member, Some(&pod.name)));
            let is_news =
                outage.cause.as_ref().is_none_or(|known| fault.is_specific() && *known != fault.fact);
            if is_news && self.has_lasted(&outage) {
                self.warn(
                    "MemberDown",
                    format!("{} has been down since {}: {fault}.", pod.name, outage.since.0),
                );
                outage.cause = Some(fault.fact);
            }
            self.outages.push(outage);
        }
    }

    /// False during a creation, a restore, and the start after a hibernation.
    fn has_served(&self) -> bool {
        self.conditions.last(Type::Available).is_some_and(|available| available.status == "True")
            || self.recorded(OutageScope::Service, None).is_some()
    }

    fn has_lasted(&self, outage: &Outage) -> bool {
        self.seconds_since(outage.since.0) > TOLERATED_SECONDS
    }

    fn end(&mut self, outage: Option<&Outage>, what: &str) {
        if let Some(Outage { since, cause: Some(_), .. }) = outage {
            let duration = self.now.duration_since(since.0);
            self.inform(
                "Recovered",
                format!("{what} is back after {duration:#}. It was down since {}.", since.0),
            );
        }
    }
}
