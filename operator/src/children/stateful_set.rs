//! StatefulSets of members, with their claims.

use std::collections::BTreeMap;

use k8s_openapi::api::{
    apps::v1::{
        StatefulSet, StatefulSetPersistentVolumeClaimRetentionPolicy, StatefulSetSpec,
        StatefulSetUpdateStrategy,
    },
    core::v1::PodTemplateSpec,
};
use quartet_crds::common::{DeletionPolicy, StorageSpec};

use super::{Set, claim};
use crate::{
    members::{Members, class, resize, volumes},
    names,
    plan::{Child, Plan},
};

/// Annotation with the number of [`Members::earlier_pods`]. Kubernetes does not notice when they are gone, and waits up to
/// 16 minutes before it tries again to create pods with their names. Any change of the StatefulSet ends that wait.
const EARLIER_PODS: &str = "quartet.dev/earlier-pods";

/// The template for the members of one StatefulSet.
pub struct Template<'a> {
    pub set: &'a Set,
    pub pod: PodTemplateSpec,
    pub storage: &'a StorageSpec,
    pub policy: DeletionPolicy,
}

impl Template<'_> {
    /// Pods start in parallel, and are restarted only when the operator deletes them. Volumes outlive the StatefulSet.
    pub fn stateful_set(&self, replicas: u16, members: &Members) -> StatefulSet {
        let retain = || Some("Retain".to_owned());
        let live_claim = members.stateful_set.as_ref().and_then(volumes::template);

        let mut metadata = self.set.parent.metadata(self.set.name.clone());
        let annotations = metadata.annotations.insert(BTreeMap::new());
        annotations.insert(resize::SIZE.to_owned(), self.storage.size.as_str().to_owned());
        if let Some(name) = &self.storage.storage_class_name {
            annotations.insert(class::CLASS.to_owned(), name.clone());
        }
        if !members.earlier_pods.is_empty() {
            annotations.insert(EARLIER_PODS.to_owned(), members.earlier_pods.len().to_string());
        }

        StatefulSet {
            metadata,
            spec: Some(StatefulSetSpec {
                replicas: Some(i32::from(replicas)),
                service_name: Some(names::members(&self.set.name)),
                selector: self.set.selector(),
                pod_management_policy: Some("Parallel".to_owned()),
                update_strategy: Some(StatefulSetUpdateStrategy {
                    type_: Some("OnDelete".to_owned()),
                    rolling_update: None,
                }),
                persistent_volume_claim_retention_policy: Some(
                    StatefulSetPersistentVolumeClaimRetentionPolicy {
                        when_deleted: retain(),
                        when_scaled: retain(),
                    },
                ),
                template: self.pod.clone(),
                volume_claim_templates: Some(vec![claim::template(
                    self.set,
                    self.storage,
                    self.policy,
                    live_claim,
                )]),
                ..StatefulSetSpec::default()
            }),
            status: None,
        }
    }

    /// Adds the StatefulSet and the changes of its claims to a plan. It has fewer than `pods` pods if claims are taken.
    /// `kept`: members with volumes of an earlier resource that this one does not use yet.
    pub fn apply<Call>(&self, plan: &mut Plan<Call>, members: &Members, pods: u16, kept: &[u16]) {
        if members.stateful_set.is_some()
            || claim::owned_by_earlier_resource(&self.set.parent, members).is_empty()
        {
            let pods = volumes::mountable(members, pods);
            plan.apply.push(Child::new(self.stateful_set(pods, members)));
        }
        plan.apply.extend(claim::claims(self.set, self.storage, self.policy, members, kept));
        plan.taken.extend(volumes::taken(self.set, members));
    }
}
