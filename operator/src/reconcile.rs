//! The control loop of all kinds: observe → validate → plan → execute → report.
//!
//! Each custom resource has a [`Kind`]: `validate`, `plan` and `status` are pure, `observe` and `call` do IO. Kinds do
//! not import each other and keep no state between reconciliations.
//!
//! All children, including pods and claims, have the labels `app.kubernetes.io/managed-by: quartet`,
//! `app.kubernetes.io/name: <Kind::LABEL>` and `app.kubernetes.io/instance: <name of the resource>`. Watches use them
//! to find the resource of a changed object.

use std::fmt::{self, Debug, Display, Formatter};

use jiff::Timestamp;
use k8s_openapi::{NamespaceResourceScope, apimachinery::pkg::apis::meta::v1::Condition};
use kube::core::object::HasSpec;
use quartet_crds::{
    common::{CommonSpec, DeletionPolicy},
    conditions::Reason,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::{
    failure::Failure,
    health::PodHealth,
    kube::Context,
    members::{Members, expansion::DataVolumes},
    plan::{Guard, ObjectKind, Plan},
    progress::Steps,
    security::Secured,
    spec::faults,
};

mod admission;
mod backups;
mod causes;
mod copies;
mod drive;
mod dry_run;
mod spread;
mod surroundings;
#[cfg(test)]
mod tests;
pub mod updates;
mod versions;
pub use crate::args::Settings;
pub use drive::{Done, Situation, prepare, reconcile};
pub use spread::Quorum;

/// The implementation of one kind of custom resource.
pub trait Kind: Send + Sync + 'static {
    type Resource: kube::Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + HasSpec<Spec: AsRef<CommonSpec> + AsMut<CommonSpec>>
        + Clone
        + Debug
        + Serialize
        + DeserializeOwned
        + Send
        + Sync
        + 'static;
    /// Everything that `observe` has read, as plain data.
    type Observed: Send + Sync;
    /// A validated spec. Building objects from it cannot fail.
    type Valid: Send + Sync;
    /// A command to a member.
    type Call: Clone + Debug + Display + PartialEq + Send + Sync;
    type Status: Serialize;

    /// Value of `app.kubernetes.io/name` on all children, and name of the kind in metrics, for example `synccluster`.
    const LABEL: &'static str;
    /// Whether `spec.restore.time` is allowed.
    const RESTORES_TO_TIME: bool = false;
    /// Whether `spec.backup.compression` may be other than `none`.
    const COMPRESSES_BACKUPS: bool = false;

    /// Reads objects and queries members. A member that does not respond is an observation, not an error.
    fn observe(
        ctx: &Context,
        obj: &Self::Resource,
    ) -> impl Future<Output = Result<Self::Observed, Failure>> + Send;

    fn validate(
        obj: &Self::Resource,
        seen: &Self::Observed,
        inputs: &Inputs,
    ) -> Result<Self::Valid, Vec<Fault>>;

    /// Validates a spec that was accepted before, even if objects that it refers to no longer exist. None if it does
    /// not match this version of the schema.
    fn restore(accepted: &Self::Resource, inputs: &Inputs) -> Option<Self::Valid>;

    /// The accepted spec with those of the kind's own fields that take effect even if the rest of the current spec is
    /// rejected.
    fn effective_spec(_present: &Self::Resource, accepted: Self::Resource) -> Self::Resource {
        accepted
    }

    /// The field of the resource that a child's field is derived from, for error messages.
    fn field(child: ObjectKind, path: &str) -> String {
        faults::origin(child, path)
    }

    /// `obj` has the spec that `valid` was made from: the current one, or the last accepted one. Not called while the
    /// resource is paused.
    fn plan(
        obj: &Self::Resource,
        valid: &Self::Valid,
        seen: &Self::Observed,
        inputs: &Inputs,
    ) -> Plan<Self::Call>;

    /// What TLS and tokens depend on. None for a kind without members.
    fn secured<'a>(obj: &'a Self::Resource, seen: &'a Self::Observed) -> Option<Secured<'a>>;

    /// The members that serve `/v1/backups`, and the one that can take a backup now. None for a kind without backups.
    fn backup_members<'a>(
        _obj: &'a Self::Resource,
        _seen: &'a Self::Observed,
    ) -> Option<(&'a Members, Option<u16>)> {
        None
    }

    /// The groups of members that should not share a host or a zone. By default, all members of a StatefulSet vote.
    fn quorums<'a>(obj: &'a Self::Resource, seen: &'a Self::Observed) -> Vec<Quorum<'a>>
    where
        Self: Sized,
    {
        members_of::<Self>(obj, seen).into_iter().map(|members| Quorum::majority(members, u16::MAX)).collect()
    }

    /// The volumes that `storage.maxSize` applies to.
    fn volumes<'a>(_valid: &Self::Valid, _seen: &'a Self::Observed) -> Vec<DataVolumes<'a>> {
        Vec::new()
    }

    /// Adds the long operations that can keep the resource from being Ready. Restarts of pods are known already.
    fn progress(_obj: &Self::Resource, _seen: &Self::Observed, _steps: &mut Steps) {}

    /// All pods, with what their members report. The causes in the status and the events are made from this.
    fn health<'a>(_obj: &'a Self::Resource, _seen: &'a Self::Observed) -> Vec<PodHealth<'a>> {
        Vec::new()
    }

    /// Sends one command. If the member rejects it, the error has the class Conflict.
    fn call(
        ctx: &Context,
        obj: &Self::Resource,
        seen: &Self::Observed,
        call: &Self::Call,
    ) -> impl Future<Output = Result<(), Failure>> + Send;

    /// The complete next status. `obj` is the live object with its current spec and the status after `plan.record`.
    fn status(obj: &Self::Resource, seen: &Self::Observed, verdict: &Verdict<'_, Self>) -> Self::Status
    where
        Self: Sized;

    /// Takes the conditions out of a status, so that the control loop can add its own.
    fn take_conditions(status: &mut Self::Status) -> Vec<Condition>;

    /// Whether the command takes something out of service. A plan has at most one such step, including deletions of
    /// pods.
    fn is_disruptive(_call: &Self::Call) -> bool {
        false
    }

    /// Whether the command is no part of the plan's step, so that it is also sent while that waits for a backup.
    fn is_upkeep(_call: &Self::Call) -> bool {
        false
    }
}

/// The part of the spec that every kind has.
pub fn common<K: Kind>(obj: &K::Resource) -> &CommonSpec {
    obj.spec().as_ref()
}

/// The members of each StatefulSet.
pub(crate) fn members_of<'a, K: Kind>(obj: &'a K::Resource, seen: &'a K::Observed) -> Vec<&'a Members> {
    K::secured(obj, seen).map_or_default(|secured| secured.members)
}

/// The plan for a resource with this spec. Empty while it is paused.
pub fn plan<K: Kind>(
    obj: &K::Resource,
    valid: &K::Valid,
    seen: &K::Observed,
    inputs: &Inputs,
) -> Plan<K::Call> {
    let common = common::<K>(obj);
    let mut plan = if common.paused { Plan::paused() } else { K::plan(obj, valid, seen, inputs) };
    for members in members_of::<K>(obj, seen) {
        updates::request_restart(&mut plan, kube::Resource::meta(obj), members);
    }
    for volumes in K::volumes(valid, seen) {
        volumes.size_new_claims(&mut plan);
    }
    if !common.network_policy.enabled {
        let policies = plan.apply.extract_if(.., |child| child.object.kind() == ObjectKind::NetworkPolicy);
        plan.unwanted.extend(policies);
    }
    plan
}

/// The accepted spec with those fields of the current one that take effect even if the rest is rejected.
/// `deletionPolicy: Retain` has to take effect at once, because it protects volumes.
pub fn effective_spec<K: Kind>(present: &K::Resource, mut accepted: K::Resource) -> K::Resource {
    let now = common::<K>(present);
    let kept: &mut CommonSpec = accepted.spec_mut().as_mut();
    (kept.deletion_policy, kept.paused) = (now.deletion_policy, now.paused);
    K::effective_spec(present, accepted)
}

/// What the safety rules for plans need. Every kind's status has its open operation in the same place.
pub fn guard<K: Kind>(obj: &K::Resource) -> Guard {
    let retain = common::<K>(obj).deletion_policy == DeletionPolicy::Retain;
    let status = status_of::<K>(obj);
    let id = status.pointer("/operation/id").and_then(Value::as_str);
    Guard { retain, open: id.and_then(|id| id.parse().ok()) }
}

/// The status as the kind's type serializes it: the API server may return the same number as `0` or as `0.0`.
fn status_of<K: Kind>(obj: &K::Resource) -> Value {
    let mut resource = serde_json::to_value(obj).unwrap_or_default();
    resource.get_mut("status").map(Value::take).filter(Value::is_object).unwrap_or_else(|| json!({}))
}

/// Inputs of the pure functions that are not read from the cluster.
#[derive(Clone, Debug)]
pub struct Inputs {
    pub settings: Settings,
    pub now: Timestamp,
    /// New random IDs, for a plan that opens an operation or creates a cluster.
    pub ids: [Uuid; 2],
    /// New random bytes in lower-case hex (64 characters), for a plan that creates a secret.
    pub secret: String,
}

/// An error in a spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// Path in the resource: `spec.storage.storageClassName`.
    pub field: String,
    pub reason: Reason,
    /// What is wrong, and what is allowed.
    pub message: String,
}

impl Display for Fault {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.message)
    }
}

/// The plan and its result, for the status.
pub struct Verdict<'a, K: Kind> {
    /// Errors in the current spec. Empty if it is accepted.
    pub faults: &'a [Fault],
    /// The spec in effect: the current one, or the last accepted one. None if no spec was ever accepted.
    pub valid: Option<&'a K::Valid>,
    pub plan: &'a Plan<K::Call>,
    pub outcome: &'a Outcome,
    pub inputs: &'a Inputs,
}

/// The result of executing a plan.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Children whose names belong to other objects. Those are not changed, and the other steps continue.
    pub taken: Vec<(ObjectKind, String)>,
    /// A StatefulSet or Deployment was written. The result of this change has not been observed yet.
    pub rollout_started: bool,
    /// The first error. If a child fails, steps that do not depend on it are still executed.
    pub failure: Option<Failure>,
    /// The record, a deletion or a command failed, not only a child.
    pub steps_failed: bool,
}

impl Outcome {
    /// The result before anything is executed.
    pub fn of<Call>(plan: &Plan<Call>) -> Self {
        Self { taken: plan.taken.clone(), ..Self::default() }
    }
}
