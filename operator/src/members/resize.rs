//! Gives new members the size and the class of the spec. Neither a claim template nor a pending claim can be changed, so
//! both are replaced.

use std::cmp::Ordering;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::PersistentVolumeClaim};
use kube::ResourceExt;
use quartet_crds::{conditions::Reason, quantity};

use super::{
    Members, class,
    volumes::{self, is_bound, is_pending, requested},
};
use crate::{
    children::Parent,
    kube::apply::belongs_to_earlier_resource,
    plan::{Deletion, Grounds, ObjectKind, Plan},
};

/// Annotation of a StatefulSet: the size that its volumes should have.
pub(crate) const SIZE: &str = "quartet.dev/volume-size";
/// Annotation of a StatefulSet whose volumes have grown beyond that: the size of new ones.
pub(super) const GROWN_SIZE: &str = "quartet.dev/grown-size";

/// A younger claim may be about to get an existing volume.
const BINDING_TIME: SignedDuration = SignedDuration::from_secs(30);

pub(super) fn wanted(set: &StatefulSet) -> Option<&str> {
    set.annotations().get(SIZE).map(String::as_str)
}

/// Deletes the StatefulSet without its pods if its claim template is outdated, and then pending claims of another size or
/// class.
pub(crate) fn complete<Call>(
    plan: &mut Plan<Call>,
    parent: &Parent,
    members: &Members,
    now: Timestamp,
) -> Option<()> {
    // These steps count the pods of the live StatefulSet.
    let is_busy = plan.has_steps() || matches!(plan.reason, Reason::Hibernating | Reason::Shrinking);
    let live = members.stateful_set.as_ref()?;
    let template = volumes::template(live)?;
    let planned = plan.stateful_set(&live.name_any())?;
    let size = planned.annotations().get(GROWN_SIZE).map(String::as_str).or(wanted(planned))?.to_owned();
    let wanted_class = class::wanted(planned).map(str::to_owned);
    let differs = |claim: &PersistentVolumeClaim| {
        requested(claim).and_then(|own| quantity::compare(own, &size)).is_some_and(Ordering::is_ne)
            || class::is_other(claim, wanted_class.as_deref())
    };

    let is_outdated = differs(template) || class::changes(members, wanted_class.as_deref());
    // The garbage collector would delete new claims that name an earlier resource as their owner.
    if is_outdated || belongs_to_earlier_resource(&template.metadata, parent) {
        let unclaimed = (members.live_replicas()?..u16::MAX).find(|it| !members.claims.contains_key(it))?;
        let replicas = &mut planned.spec.as_mut()?.replicas;
        *replicas = (*replicas).min(Some(unclaimed.into()));
        if !is_busy && live.metadata.deletion_timestamp.is_none() {
            plan.delete.extend(Deletion::new(ObjectKind::StatefulSet, &live.metadata, Grounds::Restart));
        }
        plan.mark_rolling_out();
        return Some(());
    }

    let stuck = members.claims.values().filter(|claim| differs(claim) && never_had_data(claim, now));
    plan.delete.extend(
        stuck.filter_map(|it| {
            Deletion::new(ObjectKind::PersistentVolumeClaim, &it.metadata, Grounds::Retired)
        }),
    );
    Some(())
}

/// The claim has waited for a new, empty volume for some time.
fn never_had_data(claim: &PersistentVolumeClaim, now: Timestamp) -> bool {
    let is_old = claim.creation_timestamp().is_some_and(|made| now.duration_since(made.0) >= BINDING_TIME);
    let is_plain = claim.spec.as_ref().is_some_and(|spec| {
        spec.data_source.is_none() && spec.data_source_ref.is_none() && spec.selector.is_none()
    });
    is_old && is_plain && is_pending(claim) && !is_bound(claim) && claim.metadata.deletion_timestamp.is_none()
}
