//! Kubernetes objects that a plan applies or deletes.

use std::fmt;

use k8s_openapi::{
    api::{
        apps::v1::{ControllerRevision, Deployment, StatefulSet},
        core::v1::{ConfigMap, PersistentVolumeClaim, Pod, PodTemplateSpec, Secret, Service},
        networking::v1::NetworkPolicy,
        policy::v1::PodDisruptionBudget,
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use serde_json::Value;
use uuid::Uuid;

/// A desired child object. Builders omit the namespace and the controller's owner reference: `kube::apply` adds them.
/// Secrets have `data`, never `stringData`, which cannot be compared with the live object. If `metadata.uid` is set,
/// the object contains values of the live one: it is written only while that has this UID, and never created.
#[derive(Clone, Debug, PartialEq)]
pub struct Child {
    pub object: Object,
    /// The UID of an object that the operator did not create (a claim or pod of the StatefulSet). The object is changed
    /// only while it has this UID, and never created. Its owner references are those of the builder.
    pub existing: Option<String>,
}

impl Child {
    pub fn new(object: impl Into<Object>) -> Self {
        Self { object: object.into(), existing: None }
    }

    pub fn existing(object: impl Into<Object>, uid: impl Into<String>) -> Self {
        Self { object: object.into(), existing: Some(uid.into()) }
    }

    pub fn name(&self) -> &str {
        self.object.metadata().name.as_deref().unwrap_or_default()
    }
}

impl fmt::Display for Child {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.object.kind(), self.name())
    }
}

/// Deletion of one object. The preconditions protect a newer object with the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    pub kind: ObjectKind,
    pub name: String,
    pub uid: String,
    pub resource_version: String,
    pub grounds: Grounds,
}

impl Deletion {
    /// None if the object lacks the UID or resourceVersion for the preconditions.
    pub fn new(kind: ObjectKind, metadata: &ObjectMeta, grounds: Grounds) -> Option<Self> {
        Some(Self {
            kind,
            name: metadata.name.clone()?,
            uid: metadata.uid.clone()?,
            resource_version: metadata.resource_version.clone()?,
            grounds,
        })
    }
}

/// Why the operator may delete an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grounds {
    /// A pod that its StatefulSet creates again, or a StatefulSet that the operator creates again for its pods.
    Restart,
    /// The volume of a member that was removed by the recorded operation.
    MemberRemoved { operation: Uuid },
    /// The claim of a retired shard or a removed replica, or one that never had a volume.
    Retired,
    /// A child that the spec no longer needs. A volume only with `deletionPolicy: Delete`.
    Obsolete,
}

impl fmt::Display for Grounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Restart => f.write_str("restart"),
            Self::MemberRemoved { operation } => write!(f, "its member was removed by operation {operation}"),
            Self::Retired => f.write_str("it has no data that is needed"),
            Self::Obsolete => f.write_str("no longer needed"),
        }
    }
}

macro_rules! objects {
    ($($kind:ident: $group:literal, $plural:literal;)*) => {
        /// An object that the operator may write.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Object {
            $($kind(Box<$kind>),)*
        }

        $(impl From<$kind> for Object {
            fn from(object: $kind) -> Self {
                Self::$kind(Box::new(object))
            }
        })*

        impl Object {
            pub fn metadata(&self) -> &ObjectMeta {
                match self {
                    $(Self::$kind(object) => &object.metadata,)*
                }
            }

            pub(crate) fn metadata_mut(&mut self) -> &mut ObjectMeta {
                match self {
                    $(Self::$kind(object) => &mut object.metadata,)*
                }
            }

            pub fn kind(&self) -> ObjectKind {
                match self {
                    $(Self::$kind(_) => ObjectKind::$kind,)*
                }
            }

            pub(crate) fn to_json(&self) -> Result<Vec<u8>, serde_json::Error> {
                match self {
                    $(Self::$kind(object) => serde_json::to_vec(object),)*
                }
            }

            pub fn to_value(&self) -> Result<Value, serde_json::Error> {
                match self {
                    $(Self::$kind(object) => serde_json::to_value(object),)*
                }
            }
        }

        /// All of them have version v1.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum ObjectKind {
            $($kind,)*
        }

        impl ObjectKind {
            pub const ALL: &[Self] = &[$(Self::$kind,)*];

            /// API group and plural name; the core group is empty.
            pub fn resource(self) -> (&'static str, &'static str) {
                match self {
                    $(Self::$kind => ($group, $plural),)*
                }
            }

            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$kind => stringify!($kind),)*
                }
            }
        }
    };
}

objects! {
    StatefulSet: "apps", "statefulsets";
    Deployment: "apps", "deployments";
    Service: "", "services";
    ConfigMap: "", "configmaps";
    Secret: "", "secrets";
    PodDisruptionBudget: "policy", "poddisruptionbudgets";
    NetworkPolicy: "networking.k8s.io", "networkpolicies";
    PersistentVolumeClaim: "", "persistentvolumeclaims";
    Pod: "", "pods";
    ControllerRevision: "apps", "controllerrevisions";
}

impl Object {
    /// The pod template of a StatefulSet or Deployment.
    pub(crate) fn template(&self) -> Option<&PodTemplateSpec> {
        match self {
            Self::StatefulSet(set) => Some(&set.spec.as_ref()?.template),
            Self::Deployment(deployment) => Some(&deployment.spec.as_ref()?.template),
            _ => None,
        }
    }
}

impl fmt::Display for ObjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
