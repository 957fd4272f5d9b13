//! The events `Failover` and `Switchover`, for the primaries of shards and Galera's writer.
//!
//! Between two primaries there may be none. An outage in the status then keeps the last one, and why it has left.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quartet_crds::{
    common::{Outage, OutageScope},
    conditions::{Reason, Type},
    sharded_database::PrimaryChange,
};
use serde_json::{Value, json};

use super::{PodHealth, Review, Standing, items, items_mut};
use crate::names;

/// An older crash has happened while no operator looked, so anything may have followed it.
const NOTICED_SECONDS: i64 = 30;

impl Review<'_> {
    pub(super) fn follow_primaries(&mut self, next: &mut Value) {
        let before = self.before;
        let mut vacant = self.recorded.iter().filter(|outage| outage.of == OutageScope::Primary);
        if next["members"].is_array() {
            self.follow_primary("writer", vacant.next(), before, next);
            return;
        }

        for shard in items_mut(next, "shards") {
            let Some(last) = items(before, "shards").iter().find(|last| last["name"] == shard["name"]) else {
                continue;
            };
            let set = last["name"].as_str().unwrap_or_default();
            let recorded = vacant
                .clone()
                .find(|outage| outage.pod.as_ref().is_some_and(|pod| names::ordinal(set, pod).is_some()));
            if let Some(change) = self.follow_primary("primary", recorded, last, shard) {
                shard["lastPrimaryChange"] = json!(change);
            }
        }
    }

    /// `before`, `next`: the parts of the statuses that have the field `primary`.
    fn follow_primary(
        &mut self,
        role: &str,
        recorded: Option<&Outage>,
        before: &Value,
        next: &Value,
    ) -> Option<PrimaryChange> {
        let pods = self.pods;
        let from = recorded.and_then(|outage| outage.pod.as_deref()).or(before["primary"].as_str())?;
        // While Galera has no writer, its status names any member that is Synced.
        let current =
            pods.iter().find(|pod| next["primary"] == pod.name && pod.standing() == Some(Standing::Primary));
        if current.is_some_and(|current| current.name == from) {
            return None;
        }

        let former = pods.iter().find(|pod| pod.name == from);
        let outage = recorded.cloned().unwrap_or_else(|| Outage {
            cause: former.and_then(|former| self.why_lost(former)),
            ..self.begin(OutageScope::Primary, Some(from))
        });
        let Some(current) = current else {
            self.outages.push(outage);
            return None;
        };

        let note = format!("{} replaced {from} as the {role} at {}.", current.name, self.now);
        let planned = outage.cause.is_none();
        if let Some(first) = outage.cause {
            // More may be known by now. What has happened to the pod since then is not the cause.
            let crash = former.and_then(|former| self.fatal_crash(former, outage.since.0));
            let lost_host = || Some(former.filter(|former| former.is_on_lost_host())?.fault()?.fact);
            let cause = crash.or_else(lost_host).unwrap_or(first);
            self.warn("Failover", format!("{note} {from}: {cause}."));
        } else {
            self.inform("Switchover", note);
        }
        Some(PrimaryChange { at: Time(self.now), from: from.to_owned(), to: current.name.clone(), planned })
    }

    /// None if it has left as planned. A primary hands over when it is drained, or when its pod is deleted.
    fn why_lost(&self, former: &PodHealth<'_>) -> Option<String> {
        let is_drained = former.answer.is_some_and(|answer| answer.is_draining);
        if is_drained || (former.is_deleted() && !former.is_on_lost_host()) || former.is_new() {
            return None;
        }
        let last_ready = self.conditions.last(Type::Ready);
        let is_requested = last_ready.is_some_and(|ready| ready.reason == Reason::SwitchingOver.as_str());
        self.fatal_crash(former, self.now)
            .or_else(|| Some(former.fault()?.fact))
            .or_else(|| (!is_requested && !former.is_working()).then(|| "it stopped serving".to_owned()))
    }

    /// The crash that has ended a primary. It has not served since, or has crashed and returned between two statuses.
    fn fatal_crash(&self, former: &PodHealth<'_>, missed_at: Timestamp) -> Option<String> {
        let crash = former.last_crash().filter(|crash| crash.at <= missed_at)?;
        let is_recorded = self.recorded_failure(former).is_some_and(|known| crash.at <= known.at.0);
        let has_just_returned =
            former.is_working() && !is_recorded && self.seconds_since(crash.at) <= NOTICED_SECONDS;
        (crash.lasts || has_just_returned).then_some(crash.message)
    }
}

impl PodHealth<'_> {
    /// The pod has never been ready, so it is the replacement of the one that was the primary.
    fn is_new(&self) -> bool {
        let phase = self.pod.and_then(|pod| pod.status.as_ref()?.phase.as_deref());
        let starts = self
            .containers()
            .filter_map(|container| container.state.as_ref()?.running.as_ref()?.started_at.as_ref());
        let started = starts.map(|at| at.0).max();
        let was_never_ready =
            self.unready_since().zip(started).is_some_and(|(unready, started)| unready <= started);
        (phase == Some("Pending") || was_never_ready)
            && self.containers().all(|container| container.restart_count == 0)
    }
}
