//! Spreads pods over hosts and zones, because pods in the same place fail together.
//!
//! There is no default topology spread constraint. Any constraint turns off the scheduler's own ones, and a constraint
//! for zones makes it ignore all constraints on hosts without a zone label. Anti-affinity has neither problem.

use k8s_openapi::{
    api::core::v1::{
        Affinity, PodAffinityTerm, PodAntiAffinity, TopologySpreadConstraint, WeightedPodAffinityTerm,
    },
    apimachinery::pkg::apis::meta::v1::LabelSelector,
};
use quartet_crds::common::Scheduling;

/// Labels of hosts, and what each pod with the same value counts against a host.
const WEIGHTS: [(&str, i32); 2] = [("kubernetes.io/hostname", 100), ("topology.kubernetes.io/zone", 50)];

/// Other places are preferred, not required, so that small clusters work too.
pub(super) fn affinity(pods: &LabelSelector, scheduling: &Scheduling) -> Affinity {
    let term = |(label, weight): (&str, i32)| WeightedPodAffinityTerm {
        weight,
        pod_affinity_term: PodAffinityTerm {
            label_selector: Some(pods.clone()),
            topology_key: label.to_owned(),
            ..PodAffinityTerm::default()
        },
    };
    let mut affinity = scheduling.affinity.clone().unwrap_or_default();
    affinity.pod_anti_affinity.get_or_insert_with(|| PodAntiAffinity {
        preferred_during_scheduling_ignored_during_execution: Some(WEIGHTS.map(term).into()),
        ..PodAntiAffinity::default()
    });
    affinity
}

/// The constraints of the spec. Those without a selector apply to `pods`.
pub(super) fn constraints(pods: &LabelSelector, scheduling: &Scheduling) -> Vec<TopologySpreadConstraint> {
    let mut constraints = scheduling.topology_spread.clone();
    for constraint in &mut constraints {
        constraint.label_selector.get_or_insert_with(|| pods.clone());
    }
    constraints
}
