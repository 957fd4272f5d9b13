//! Members of all kinds: the pods of a StatefulSet and their volumes.
//!
//! `observe` reads them, and plans use the other functions. Nothing here depends on what the members do.

pub mod call;
pub(crate) mod class;
pub mod connections;
pub mod expansion;
pub mod hibernate;
pub mod observe;
pub mod pods;
pub(crate) mod resize;
pub mod rollout;
pub mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{PersistentVolumeClaim, Pod, Secret},
    policy::v1::PodDisruptionBudget,
    storage::v1::StorageClass,
};

/// Both are valid. Older clusters have the second one.
const IS_DEFAULT: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];

/// Only objects that belong to the resource: children by the owner's UID, pods by that of their StatefulSet, and claims
/// by their labels. If another object has the name of a child, applying the child reports it. Claims are mounted
/// without being applied first, so foreign ones are in `taken`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Members {
    pub stateful_set: Option<StatefulSet>,
    pub disruption_budget: Option<PodDisruptionBudget>,
    /// Contains the token of the members' authenticated port.
    pub secret: Option<Secret>,
    /// Pods of the StatefulSet by ordinal, including those that are being deleted.
    pub pods: BTreeMap<u16, Pod>,
    /// Ordinals whose names are still used by pods of an earlier StatefulSet. Such pods are about to stop.
    pub(crate) earlier_pods: BTreeSet<u16>,
    /// Claims named `data-NAME-ORDINAL`, by ordinal.
    pub claims: BTreeMap<u16, PersistentVolumeClaim>,
    /// Members whose claim names belong to foreign claims.
    pub taken: BTreeSet<u16>,
    /// All StorageClasses of the cluster.
    pub storage_classes: Vec<StorageClass>,
}

/// The members of one StatefulSet and their reports, as plain data.
#[derive(Clone, Debug, PartialEq)]
pub struct Observed<Report> {
    pub members: Members,
    /// Reports of the members that responded on their authenticated port, by ordinal. If an address now belongs to
    /// another member, its report is not included.
    pub reports: BTreeMap<u16, Report>,
}

impl<Report> Observed<Report> {
    pub fn report(&self, ordinal: u16) -> Option<&Report> {
        self.reports.get(&ordinal)
    }
}

impl Members {
    pub fn class(&self, name: &str) -> Option<&StorageClass> {
        self.storage_classes.iter().find(|class| class.metadata.name.as_deref() == Some(name))
    }

    pub fn default_class(&self) -> Option<&StorageClass> {
        self.storage_classes.iter().find(|class| {
            let mut annotations = class.metadata.annotations.iter().flatten();
            annotations.any(|(key, value)| IS_DEFAULT.contains(&key.as_str()) && value == "true")
        })
    }

    /// The name of the StatefulSet. Its pods and claims have it too, and outlive it. Empty if none of them exists.
    pub(crate) fn set_name(&self) -> &str {
        let of_pod = || self.pods.values().next()?.metadata.name.as_deref();
        let of_claim = || Some(self.claims.values().next()?.metadata.name.as_deref()?.split_once('-')?.1);
        let of_member = || Some(of_pod().or_else(of_claim)?.rsplit_once('-')?.0);
        self.stateful_set
            .as_ref()
            .and_then(|set| set.metadata.name.as_deref())
            .or_else(of_member)
            .unwrap_or_default()
    }

    /// Number of pods in the live StatefulSet's spec.
    pub fn live_replicas(&self) -> Option<u16> {
        let replicas = self.stateful_set.as_ref()?.spec.as_ref()?.replicas?;
        u16::try_from(replicas).ok()
    }
}
