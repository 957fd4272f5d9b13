//! The StorageClass of the members' volumes. A changed class applies to new claims, and the user replaces the others:
//! the operator never does, because a volume may have the only copy.

use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::PersistentVolumeClaim};
use kube::ResourceExt;
use quartet_crds::conditions::{Observation, Reason, Type};

use super::Members;
use crate::{plan::list, status::Conditions};

/// Annotation of a StatefulSet: the class that its volumes should have. Absent if the spec names none.
pub(crate) const CLASS: &str = "quartet.dev/volume-class";
/// So many pods fit into the message of a condition.
const NAMED_MAX: usize = 12;

pub(crate) fn wanted(set: &StatefulSet) -> Option<&str> {
    set.annotations().get(CLASS).map(String::as_str)
}

pub(crate) fn of(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.storage_class_name.as_deref()
}

/// Without a class in the spec, any class is right: the cluster's default may have changed.
pub(crate) fn is_other(claim: &PersistentVolumeClaim, wanted: Option<&str>) -> bool {
    wanted.is_some() && of(claim) != wanted
}

pub(crate) fn can_expand(members: &Members, claim: &PersistentVolumeClaim) -> bool {
    let class = of(claim).and_then(|name| members.class(name));
    class.is_some_and(|class| class.allow_volume_expansion == Some(true))
}

/// Whether new claims would get another class than the live StatefulSet gives them.
pub(crate) fn changes(members: &Members, wanted: Option<&str>) -> bool {
    let template = members.stateful_set.as_ref().and_then(super::volumes::template);
    template.is_some_and(|template| of(template) != wanted)
}

/// Adds the condition `OldStorageClass`, or removes it.
pub(crate) fn report(all: &[&Members], conditions: &mut Conditions) {
    let pods: Vec<String> = all.iter().flat_map(|members| on_other_class(members)).collect();
    if !pods.is_empty() {
        conditions.set(&observation(pods));
    } else if all.iter().all(|members| members.stateful_set.is_some()) {
        conditions.remove(Type::OldStorageClass);
    }
}

/// The names of these pods. None while the StatefulSet is being replaced.
fn on_other_class(members: &Members) -> Vec<String> {
    let Some(set) = &members.stateful_set else { return Vec::new() };
    let claims = members.claims.iter().filter(|(_, claim)| is_other(claim, wanted(set)));
    claims.map(|(ordinal, _)| crate::names::member(&set.name_any(), *ordinal)).collect()
}

fn observation(mut pods: Vec<String>) -> Observation {
    if pods.len() > NAMED_MAX {
        let more = pods.split_off(NAMED_MAX).len();
        pods.push(format!("{more} more"));
    }
    let message = format!(
        "Not on the StorageClass of the spec yet: {}. Run `kubectl quartet replace-volume POD` for each. If \
         the data has only one copy, add one first.",
        list(pods)
    );
    Observation::new(Type::OldStorageClass, true, Reason::VolumesNotReplaced, message)
}
