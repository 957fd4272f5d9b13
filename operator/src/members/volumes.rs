//! The members' claims: ownership, sizes, and claims of an earlier resource.

use std::cmp::Ordering;

use k8s_openapi::{
    api::{apps::v1::StatefulSet, core::v1::PersistentVolumeClaim},
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time},
};
use quartet_crds::{conditions::Reason, quantity};

use super::{
    Members, class,
    expansion::{bytes, capacity_bytes, steps::rounded_down},
};
use crate::{
    children::{Parent, Set, claim},
    kube::apply,
    names,
    plan::{ObjectKind, Plan, WAITING},
};

const INFEASIBLE: &str = "ControllerResizeInfeasible";

/// The claim was created for a member of this resource, or of an earlier one with the same kind and name: it has their
/// labels, and no other controller. If somebody has removed the labels, the operator's annotation identifies it.
pub fn is_ours(set: &Set, claim: &ObjectMeta) -> bool {
    let parent = &set.parent;
    let label = |key: &str| claim.labels.as_ref().and_then(|labels| labels.get(key));
    let wanted = parent.selector_labels(None);
    let labelled = wanted.iter().all(|(key, value)| label(key) == Some(value));
    let another = wanted.iter().any(|(key, value)| label(key).is_some_and(|other| other != value));
    // If somebody changes the StatefulSet's retention policy, Kubernetes makes the StatefulSet or the pod the
    // controller.
    let is_stranger = |owner: &OwnerReference| {
        let ours = match owner.kind.as_str() {
            "Pod" => names::ordinal(&set.name, &owner.name).is_some(),
            "StatefulSet" => owner.name == set.name,
            kind => kind == parent.kind && owner.name == parent.name,
        };
        owner.controller == Some(true) && !ours
    };
    (labelled || (!another && apply::is_applied(claim)))
        && !claim.owner_references.iter().flatten().any(is_stranger)
}

/// The allowed number of pods: the StatefulSet is not created or scaled if it would mount a claim that is not ours.
pub fn mountable(members: &Members, wanted: u16) -> u16 {
    // If a StatefulSet is deleted without its pods, the next one adopts them.
    let pods = members.pods.last_key_value().map_or(0, |(ordinal, _)| ordinal + 1);
    let live = members.live_replicas().unwrap_or(0).max(pods);
    members.taken.range(live..).next().map_or(wanted, |taken| wanted.min(*taken))
}

/// The foreign claims, for the plan to report them.
pub fn taken(set: &Set, members: &Members) -> Vec<(ObjectKind, String)> {
    let name = |ordinal: &u16| (ObjectKind::PersistentVolumeClaim, names::claim(&set.name, *ordinal));
    members.taken.iter().map(name).collect()
}

/// What the StatefulSet makes new claims from.
pub(crate) fn template(set: &StatefulSet) -> Option<&PersistentVolumeClaim> {
    set.spec.as_ref()?.volume_claim_templates.as_ref()?.first()
}

/// The size that the claim requests.
pub fn requested(claim: &PersistentVolumeClaim) -> Option<&str> {
    let resources = claim.spec.as_ref()?.resources.as_ref()?;
    resources.requests.as_ref()?.get("storage").map(|size| size.0.as_str())
}

/// The claim has a volume.
pub fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
    volume.is_some_and(|volume| !volume.is_empty())
}

/// The claim is waiting for a volume. Its size cannot be changed.
pub(crate) fn is_pending(claim: &PersistentVolumeClaim) -> bool {
    claim.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Pending"))
}

/// The claim is not being deleted, and will not be deleted with an earlier resource.
pub(crate) fn stays(parent: &Parent, claim: &PersistentVolumeClaim) -> bool {
    claim.metadata.deletion_timestamp.is_none()
        && !apply::belongs_to_earlier_resource(&claim.metadata, parent)
}

/// Whether the claim has a volume that is smaller than this.
pub(crate) fn is_below(claim: &PersistentVolumeClaim, size: &str) -> bool {
    let capacity = claim.status.as_ref().and_then(|status| status.capacity.as_ref()?.get("storage"));
    capacity.is_some_and(|capacity| quantity::compare(&capacity.0, size) == Some(Ordering::Less))
}

/// Whether the volume has yet to reach this size. The whole GiB below it count, because a driver may round down to
/// them, unless the claim says that the driver has not finished.
pub(crate) fn falls_short(claim: &PersistentVolumeClaim, size: &str) -> bool {
    let is_rounded = bytes(size).map(rounded_down) == capacity_bytes(claim);
    let is_unfinished = matches!(resize_status(claim, size), Some("ControllerResizeInProgress" | INFEASIBLE));
    is_below(claim, size) && (!is_rounded || is_unfinished)
}

/// The driver has refused the present request for good.
pub(crate) fn is_refused(claim: &PersistentVolumeClaim) -> bool {
    requested(claim).and_then(|size| resize_status(claim, size)) == Some(INFEASIBLE)
}

/// None if the claim's status is about another size, as it is for a moment after the request has changed.
fn resize_status<'a>(claim: &'a PersistentVolumeClaim, size: &str) -> Option<&'a str> {
    let status = claim.status.as_ref()?;
    let allocated = status.allocated_resources.as_ref()?.get("storage")?;
    let state = status.allocated_resource_statuses.as_ref()?.get("storage")?;
    quantity::compare(&allocated.0, size)?.is_eq().then_some(state.as_str())
}

/// Waits until the volumes have the requested size.
pub fn resizing<Call>(members: &Members, replicas: u16) -> Option<Plan<Call>> {
    let growing = growing(members, replicas);
    (!growing.is_empty()).then(|| {
        let message = format!("Expanding the volumes of {}.", names::pods(members.set_name(), &growing));
        Plan::wait(Reason::ResizingVolumes, message).after(WAITING)
    })
}

/// Members whose volumes are smaller than requested. Kubernetes keeps a request that the spec has taken back.
/// Volumes of another class do not count, because they are to be replaced.
fn growing(members: &Members, replicas: u16) -> Vec<u16> {
    let wanted = members.stateful_set.as_ref().and_then(super::resize::wanted);
    let wanted_class = members.stateful_set.as_ref().and_then(class::wanted);
    let grows = |claim: &PersistentVolumeClaim| {
        requested(claim).is_some_and(|size| falls_short(claim, size))
            && wanted.is_none_or(|size| falls_short(claim, size))
            && !class::is_other(claim, wanted_class)
    };
    members.claims.range(..replicas).filter(|(_, claim)| grows(claim)).map(|(ordinal, _)| *ordinal).collect()
}

/// Waits for members that still run on volumes of an earlier resource. These are deleted, so their reports do not
/// count.
pub fn wait_for_deletion<Call>(parent: &Parent, members: &Members) -> Option<Plan<Call>> {
    let leaving = claim::owned_by_earlier_resource(parent, members);
    (!leaving.is_empty()).then(|| {
        let message = format!(
            "Waiting for the volumes of {} to be deleted. They belong to an earlier resource of this name.",
            names::pods(members.set_name(), &leaving)
        );
        Plan::wait(Reason::StartingMembers, message)
    })
}

/// Volumes of an earlier resource, until it is known that they contain the cluster of this resource.
pub fn retained(members: &Members, is_taken_up: bool, created_at: Option<&Time>) -> Vec<u16> {
    if is_taken_up { Vec::new() } else { with_unknown_data(members, 0, created_at) }
}

/// Volumes that are older than the resource, and whose contents are unknown because no pod mounts them.
pub fn with_unknown_data(members: &Members, replicas: u16, created_at: Option<&Time>) -> Vec<u16> {
    let Some(created_at) = created_at else { return Vec::new() };
    let beyond = members.claims.iter().filter(|(ordinal, _)| **ordinal >= replicas);
    beyond
        .filter(|(_, claim)| claim.metadata.deletion_timestamp.is_none())
        .filter(|(_, claim)| claim.metadata.creation_timestamp.as_ref().is_some_and(|made| made < created_at))
        .map(|(ordinal, _)| *ordinal)
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::fixture::parent;

    fn is_ours(metadata: &Value) -> bool {
        super::is_ours(&parent("demo").set(None), &serde_json::from_value(metadata.clone()).unwrap())
    }

    fn labels(kind: &str, resource: &str) -> Value {
        json!({"app.kubernetes.io/name": kind, "app.kubernetes.io/instance": resource})
    }

    #[test]
    fn a_claim_is_ours_if_it_has_the_labels_of_the_kind_and_name() {
        assert!(is_ours(&json!({"labels": labels("synccluster", "demo")})));
        for theirs in [
            json!({}),
            json!({"labels": {"app": "mine"}}),
            json!({"labels": {"app.kubernetes.io/instance": "demo"}}),
            json!({"labels": labels("galeracluster", "demo")}),
            json!({"labels": labels("synccluster", "another")}),
        ] {
            assert!(!is_ours(&theirs), "{theirs}");
        }
    }

    #[test]
    fn a_claim_without_labels_is_identified_by_the_annotation() {
        let annotations = json!({"quartet.dev/applied": "1"});
        assert!(is_ours(&json!({"annotations": annotations})));
        let relabelled = json!({"annotations": annotations, "labels": labels("galeracluster", "demo")});
        assert!(!is_ours(&relabelled));
    }

    #[test]
    fn a_claim_with_another_controller_is_foreign_even_with_our_labels() {
        let controlled = |kind: &str, name: &str, controller: bool| {
            let owner =
                json!({"apiVersion": "v1", "kind": kind, "name": name, "uid": "1", "controller": controller});
            is_ours(&json!({"labels": labels("synccluster", "demo"), "ownerReferences": [owner]}))
        };
        assert!(!controlled("Restore", "demo", true) && !controlled("StatefulSet", "another", true));
        assert!(!controlled("Pod", "another-0", true));
        assert!(controlled("StatefulSet", "demo", true) && controlled("Pod", "demo-0", true));
        assert!(controlled("Restore", "demo", false));
    }
}
