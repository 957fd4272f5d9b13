//! The outages, failures and failovers of a cluster of `dev`. On Kubernetes, the operator records these in the status.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use quartet_console::fleet::{Incident, IncidentKind, Outage, OutageScope};

/// An outage that is seen within this time after a crash is its result.
const NOTICED_WITHIN: SignedDuration = SignedDuration::from_secs(5);

#[derive(Default)]
pub(super) struct History {
    /// The members that have been up, each with the time since which it is down. The others are still starting.
    down_since: BTreeMap<String, Option<Timestamp>>,
    /// By member.
    last_failures: BTreeMap<String, Incident>,
    /// The time and the message of the last crash of each member.
    crashes: BTreeMap<String, (Timestamp, String)>,
    /// The last known primary of each shard, and its term.
    primaries: BTreeMap<String, (String, u64)>,
    /// By shard.
    last_failovers: BTreeMap<String, Incident>,
}

impl History {
    pub(super) fn observe_member(&mut self, name: &str, is_up: bool, now: Timestamp) {
        if !is_up {
            if let Some(since) = self.down_since.get_mut(name) {
                since.get_or_insert(now);
            }
            return;
        }

        if let Some(at) = self.down_since.insert(name.to_owned(), None).flatten() {
            let cause = self.cause(name, at).map_or_default(|cause| format!(" {cause}"));
            let message = format!("Was down for {} s.{cause}", now.duration_since(at).as_secs());
            let failure = Incident { at, kind: IncidentKind::Failure, pod: name.to_owned(), message };
            self.last_failures.insert(name.to_owned(), failure);
        }
    }

    pub(super) fn observe_crash(&mut self, name: &str, at: Timestamp, message: String) {
        let known = self.crashes.insert(name.to_owned(), (at, message.clone()));
        if known.is_none_or(|(known_at, _)| known_at != at) {
            let failure = Incident { at, kind: IncidentKind::Failure, pod: name.to_owned(), message };
            self.last_failures.insert(name.to_owned(), failure);
        }
    }

    /// The crash that belongs to the member's outage since this time.
    fn cause(&self, name: &str, since: Timestamp) -> Option<String> {
        let (at, message) = self.crashes.get(name)?;
        (since.duration_since(*at) < NOTICED_WITHIN).then(|| message.clone())
    }

    /// `dev` plans no switchovers. The new shards of a move have other primaries too, but their terms begin again.
    pub(super) fn observe_primary(&mut self, shard: &str, primary: &str, term: u64, now: Timestamp) {
        let known = self.primaries.insert(shard.to_owned(), (primary.to_owned(), term));
        let Some((former, former_term)) = known else { return };
        if former != primary && former_term < term {
            self.last_failovers
                .insert(shard.to_owned(), Incident::primary_change(now, &former, primary, false));
        }
    }

    /// A move ends the instances of the old shards, which is no outage.
    pub(super) fn retain_members(&mut self, exists: impl Fn(&str) -> bool) {
        self.down_since.retain(|name, _| exists(name));
    }

    pub(super) fn outages(&self) -> Vec<Outage> {
        let outage = |(name, since): (&String, &Option<Timestamp>)| {
            let since = (*since)?;
            Some(Outage {
                of: OutageScope::Member,
                pod: Some(name.clone()),
                since,
                cause: self.cause(name, since),
            })
        };
        self.down_since.iter().filter_map(outage).collect()
    }

    /// Newest first.
    pub(super) fn incidents(&self) -> Vec<Incident> {
        let mut incidents: Vec<_> =
            self.last_failovers.values().chain(self.last_failures.values()).cloned().collect();
        incidents.sort_by_key(|incident| Reverse(incident.at));
        incidents
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn a_start_is_no_outage_and_a_failover_stays_listed() {
        let mut history = History::default();
        history.observe_member("a-0", false, at(0));
        assert_eq!(history.outages(), []);
        history.observe_member("a-0", true, at(1));
        history.observe_primary("a", "a-0", 1, at(1));
        history.observe_primary("a", "a-0", 2, at(2));
        assert_eq!(history.incidents(), []);

        history.observe_member("a-0", false, at(10));
        history.observe_member("a-0", false, at(11));
        assert_eq!(history.outages()[0].since, at(10));

        history.observe_primary("a", "a-1", 3, at(12));
        // A move.
        history.observe_primary("a", "a-0", 1, at(20));
        history.observe_member("a-0", true, at(30));
        assert_eq!(history.outages(), []);
        let messages: Vec<_> = history.incidents().into_iter().map(|incident| incident.message).collect();
        assert_eq!(messages, ["Replaced a-0 as the primary.", "Was down for 20 s."]);
    }
}
