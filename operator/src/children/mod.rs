//! Builders for the children of all kinds. They cannot fail, because specs are validated first.

pub mod claim;
pub mod disruption_budget;
pub mod network;
pub mod pod;
pub mod secrets;
pub mod services;
mod spread;
pub mod stateful_set;
pub mod user;

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference};
use quartet_crds::common::PodMetadata;
use sha2::{Digest, Sha256};

use crate::names;

/// The custom resource that the children belong to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parent {
    pub api_version: String,
    pub kind: String,
    /// Value of `app.kubernetes.io/name` on every child.
    pub label: &'static str,
    pub name: String,
    pub namespace: String,
    pub uid: String,
}

impl Parent {
    pub fn of<K: kube::Resource<DynamicType = ()>>(resource: &K, label: &'static str) -> Self {
        Self::new::<K>(resource.meta(), label)
    }

    /// `K`: the type of the resource with this metadata.
    pub fn new<K: kube::Resource<DynamicType = ()>>(metadata: &ObjectMeta, label: &'static str) -> Self {
        Self {
            api_version: K::api_version(&()).into_owned(),
            kind: K::kind(&()).into_owned(),
            label,
            name: metadata.name.clone().unwrap_or_default(),
            namespace: metadata.namespace.clone().unwrap_or_default(),
            uid: metadata.uid.clone().unwrap_or_default(),
        }
    }

    /// The StatefulSet of a resource that has only one. It has the resource's name.
    pub fn set(&self, component: Option<&str>) -> Set {
        Set { parent: self.clone(), name: self.name.clone(), component: component.map(str::to_owned) }
    }

    /// One of several StatefulSets: `store-shard-0` for component `shard-0` of `store`.
    pub fn part(&self, component: &str) -> Set {
        Set { name: format!("{}-{component}", self.name), ..self.set(Some(component)) }
    }

    pub fn metadata(&self, name: impl Into<String>) -> ObjectMeta {
        ObjectMeta { name: Some(name.into()), labels: Some(self.labels(None)), ..ObjectMeta::default() }
    }

    /// Labels of a child. `component`: if the kind has several types of pods.
    pub fn labels(&self, component: Option<&str>) -> BTreeMap<String, String> {
        let mut labels = self.selector_labels(component);
        labels.insert(names::MANAGED_BY.to_owned(), names::QUARTET.to_owned());
        labels
    }

    /// The labels that select pods.
    pub fn selector_labels(&self, component: Option<&str>) -> BTreeMap<String, String> {
        let mut labels = names::selector(self.label, &self.name);
        labels.extend(component.map(|component| (names::COMPONENT.to_owned(), component.to_owned())));
        labels
    }

    pub fn selector(&self, component: Option<&str>) -> LabelSelector {
        LabelSelector { match_labels: Some(self.selector_labels(component)), ..LabelSelector::default() }
    }

    /// The selector as text, for list requests.
    pub fn query(&self, component: Option<&str>) -> String {
        names::query(self.selector_labels(component))
    }

    /// For objects that have another controller, and are only deleted with the resource.
    pub fn owner(&self) -> OwnerReference {
        OwnerReference {
            api_version: self.api_version.clone(),
            kind: self.kind.clone(),
            name: self.name.clone(),
            uid: self.uid.clone(),
            ..OwnerReference::default()
        }
    }

    /// The owner reference for objects that the operator creates.
    pub fn controller(&self) -> OwnerReference {
        OwnerReference { controller: Some(true), block_owner_deletion: Some(true), ..self.owner() }
    }
}

/// One StatefulSet of a resource. Its pods, their claims and its headless Service are named after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Set {
    pub parent: Parent,
    pub name: String,
    /// Label of its pods and claims, if the resource has several types of pods.
    pub component: Option<String>,
}

impl Set {
    pub fn labels(&self) -> BTreeMap<String, String> {
        self.parent.labels(self.component.as_deref())
    }

    pub fn selector_labels(&self) -> BTreeMap<String, String> {
        self.parent.selector_labels(self.component.as_deref())
    }

    pub fn selector(&self) -> LabelSelector {
        self.parent.selector(self.component.as_deref())
    }

    pub fn query(&self) -> String {
        self.parent.query(self.component.as_deref())
    }
}

/// Adds `spec.inheritedMetadata`. Keys that the object has already keep their values.
pub(crate) fn inherit(metadata: &mut ObjectMeta, inherited: Option<&PodMetadata>) {
    let Some(PodMetadata { labels, annotations }) = inherited else { return };
    for (own, more) in [(&mut metadata.labels, labels), (&mut metadata.annotations, annotations)] {
        for (key, value) in more {
            own.get_or_insert_default().entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
}

/// A short hash of several texts.
pub fn hash<T: AsRef<[u8]>>(texts: impl IntoIterator<Item = T>) -> String {
    let mut hasher = Sha256::new();
    for text in texts {
        hasher.update(text);
        hasher.update(b"\n");
    }
    hex::encode(&hasher.finalize()[..8])
}
