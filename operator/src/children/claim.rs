//! What the operator changes in a member's PersistentVolumeClaim: it increases the size, and sets the labels and the
//! owner reference.

use std::{cmp::Ordering, collections::BTreeMap};

use k8s_openapi::{
    api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements},
    apimachinery::pkg::{
        api::resource::Quantity,
        apis::meta::v1::{ObjectMeta, OwnerReference},
    },
};
use quartet_crds::{
    common::{DeletionPolicy, StorageSpec},
    quantity,
};

use super::{Parent, Set};
use crate::{
    kube::apply::belongs_to_earlier_resource,
    members::{
        Members, class,
        expansion::expansion,
        volumes::{falls_short, is_below, is_pending, is_refused, requested},
    },
    names,
    plan::Child,
};

/// The changes of the members' claims. Each applies only while the claim has the observed UID. `kept`: members whose
/// volumes were retained from an earlier resource and are not used by this one yet. They are not deleted with this
/// resource.
pub fn claims(
    set: &Set,
    storage: &StorageSpec,
    policy: DeletionPolicy,
    members: &Members,
    kept: &[u16],
) -> Vec<Child> {
    let changed = |(ordinal, live): (&u16, &PersistentVolumeClaim)| {
        let uid = live.metadata.uid.clone().unwrap_or_default();
        let policy = if kept.contains(ordinal) { DeletionPolicy::Retain } else { policy };
        claim(set, storage, policy, members, live).map(|claim| Child::existing(claim, uid))
    };
    members.claims.iter().filter_map(changed).collect()
}

/// Members whose volumes will be deleted by the garbage collector, because they belong to an earlier resource with this
/// name. No pod may mount them.
pub fn owned_by_earlier_resource(parent: &Parent, members: &Members) -> Vec<u16> {
    let claims = members.claims.iter();
    claims
        .filter(|(_, claim)| belongs_to_earlier_resource(&claim.metadata, parent))
        .map(|(ordinal, _)| *ordinal)
        .collect()
}

/// If Argo CD finds its objects by labels, it deletes claims without an owner unless they have this annotation.
const NOT_PRUNED: (&str, &str) = ("argocd.argoproj.io/sync-options", "Prune=false,Delete=false");

/// None for a claim that is being deleted or will be, or has no size.
fn claim(
    set: &Set,
    storage: &StorageSpec,
    policy: DeletionPolicy,
    members: &Members,
    live: &PersistentVolumeClaim,
) -> Option<PersistentVolumeClaim> {
    if live.metadata.deletion_timestamp.is_some() || belongs_to_earlier_resource(&live.metadata, &set.parent)
    {
        return None;
    }
    let present = requested(live)?;
    let wanted = storage.size.as_str();
    // Kubernetes lowers a request only to a size above that of the volume. A step towards `maxSize` stays unless the
    // driver has refused it.
    let takes_back = match expansion(live) {
        Some(_) => is_refused(live) && falls_short(live, wanted),
        None => is_below(live, wanted),
    };
    let changes = quantity::compare(wanted, present) == Some(Ordering::Greater) || takes_back;
    let is_fixed =
        class::is_other(live, storage.storage_class_name.as_deref()) && !class::can_expand(members, live);
    // Never omitted: a field that was applied once and is then omitted would be removed.
    let size = if changes && !is_fixed && !is_pending(live) { wanted } else { present };
    Some(PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: live.metadata.name.clone(),
            labels: Some(set.labels()),
            annotations: (policy == DeletionPolicy::Retain)
                .then(|| [NOT_PRUNED].map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
            owner_references: owners(&set.parent, policy),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeClaimSpec {
            resources: Some(of_size(size)),
            ..PersistentVolumeClaimSpec::default()
        }),
        status: None,
    })
}

/// The owner that the claim is deleted with.
fn owners(parent: &Parent, policy: DeletionPolicy) -> Option<Vec<OwnerReference>> {
    match policy {
        DeletionPolicy::Retain => None,
        DeletionPolicy::Delete => Some(vec![parent.owner()]),
    }
}

/// The claim template is immutable. In a live StatefulSet, size, class and owner stay as they are, and the claims
/// themselves are changed. Kubernetes copies the owner reference to each new claim, so that no claim outlives a resource that is
/// deleted before the operator has seen the claim. If the policy has changed to Retain, a new claim keeps the reference
/// until the next reconciliation. Until then only an empty volume can be lost.
pub(super) fn template(
    set: &Set,
    storage: &StorageSpec,
    policy: DeletionPolicy,
    live: Option<&PersistentVolumeClaim>,
) -> PersistentVolumeClaim {
    let size = live.and_then(requested).unwrap_or(storage.size.as_str());
    let class = match live.and_then(|claim| claim.spec.as_ref()) {
        Some(spec) => spec.storage_class_name.clone(),
        None => storage.storage_class_name.clone(),
    };
    PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some(names::VOLUME.to_owned()),
            labels: Some(set.labels()),
            owner_references: live
                .map_or_else(|| owners(&set.parent, policy), |live| live.metadata.owner_references.clone()),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            storage_class_name: class,
            resources: Some(of_size(size)),
            ..PersistentVolumeClaimSpec::default()
        }),
        status: None,
    }
}

pub(crate) fn of_size(size: &str) -> VolumeResourceRequirements {
    VolumeResourceRequirements {
        requests: Some(BTreeMap::from([("storage".to_owned(), Quantity(size.to_owned()))])),
        ..VolumeResourceRequirements::default()
    }
}
