//! The outages, failovers and failures in the JSON of a status.

use std::cmp::Reverse;

use quartet_console::fleet::{Incident, IncidentKind, Outage, OutageScope};
use quartet_crds::{
    common::{self, LastFailure},
    sharded_database::PrimaryChange,
};
use serde::Deserialize;
use serde_json::Value;

use super::{fleet::text, summary::items};

pub(super) fn outages(status: &Value) -> Vec<Outage> {
    let outage = |recorded: &Value| {
        let common::Outage { of, pod, since, cause } = common::Outage::deserialize(recorded).ok()?;
        let of = match of {
            common::OutageScope::Service => OutageScope::Service,
            common::OutageScope::Member => OutageScope::Member,
            common::OutageScope::Primary => OutageScope::Primary,
        };
        Some(Outage { of, pod, since: since.0, cause })
    };
    items(&status["outages"]).filter_map(outage).collect()
}

/// Newest first.
pub(super) fn incidents(status: &Value) -> Vec<Incident> {
    let instances = items(&status["shards"]).flat_map(|shard| items(&shard["instances"]));
    let failures = items(&status["members"]).chain(instances).filter_map(last_failure);

    let mut incidents: Vec<_> =
        items(&status["shards"]).filter_map(last_primary_change).chain(failures).collect();
    incidents.sort_by_key(|incident| Reverse(incident.at));
    incidents
}

fn last_failure(member: &Value) -> Option<Incident> {
    let LastFailure { at, message } = LastFailure::deserialize(&member["lastFailure"]).ok()?;
    Some(Incident { at: at.0, kind: IncidentKind::Failure, pod: text(&member["name"]), message })
}

fn last_primary_change(shard: &Value) -> Option<Incident> {
    let PrimaryChange { at, from, to, planned } =
        PrimaryChange::deserialize(&shard["lastPrimaryChange"]).ok()?;
    Some(Incident::primary_change(at.0, &from, &to, planned))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn at(minute: u8) -> String {
        format!("2027-01-31T03:{minute:02}:00Z")
    }

    #[test]
    fn failures_and_new_primaries_of_all_shards_are_listed_newest_first() {
        let failed = |name: &str, minute| json!({"name": name, "lastFailure": {"at": at(minute), "message": "killed"}});
        let failover = json!({"at": at(2), "from": "a-0", "to": "a-1", "planned": false});
        let switchover = json!({"at": at(3), "from": "b-1", "to": "b-0", "planned": true});
        let status = json!({"shards": [
            {"lastPrimaryChange": failover, "instances": [failed("a-0", 1), {"name": "a-1"}]},
            {"lastPrimaryChange": switchover},
            {"instances": [{"name": "c-0"}]},
        ]});
        let listed = json!([
            {"at": at(3), "kind": "Switchover", "pod": "b-0", "message": "Replaced b-1 as the primary."},
            {"at": at(2), "kind": "Failover", "pod": "a-1", "message": "Replaced a-0 as the primary."},
            {"at": at(1), "kind": "Failure", "pod": "a-0", "message": "killed"},
        ]);
        assert_eq!(json!(incidents(&status)), listed);
        assert_eq!(json!(incidents(&json!({"members": [failed("a-0", 1)]}))), json!([listed[2]]));
    }

    #[test]
    fn outages_are_listed_with_what_is_known() {
        let status = json!({"outages": [
            {"of": "Service", "since": at(1)},
            {"of": "Member", "pod": "a-0", "since": at(2), "cause": "killed"},
        ]});
        let listed = json!([
            {"of": "Service", "pod": null, "since": at(1), "cause": null},
            {"of": "Member", "pod": "a-0", "since": at(2), "cause": "killed"},
        ]);
        assert_eq!(json!(outages(&status)), listed);
    }
}
