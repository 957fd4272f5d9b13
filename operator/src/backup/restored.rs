//! The claims and the volumes record a completed restore, or a standby. So a resource that is created again with the
//! same `spec.restore` continues with their data.

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use quartet_client::{
    about::{EXPECTED_RESTORE_FILE, RESTORED_FILE},
    backup::standby::{self, Standby},
};
use quartet_crds::{
    common::{Restore, RestoreStatus},
    conditions::Reason,
};
use serde_json::json;

use super::View;
use crate::{
    children::{hash, secrets},
    kube::apply::is_applied,
    members::volumes::stays,
    names,
    plan::{Object, ObjectKind, Plan, Record, WAITING},
    security::planned,
};

/// A hash of what `spec.restore` asked for, and `status.restore`.
const ANNOTATION: &str = "quartet.dev/restored";

/// By this time, a member has usually started.
const START_TIME: SignedDuration = SignedDuration::from_mins(5);

fn source(spec: &Restore) -> String {
    hash([json!((&spec.s3.bucket, &spec.s3.prefix, &spec.backup, &spec.time)).to_string()])
}

/// The status of the restore that has filled these claims, if the spec asks for the same one.
pub(crate) fn recall(view: &View<'_>, claims: &[&PersistentVolumeClaim]) -> Option<RestoreStatus> {
    if !claims.iter().all(|claim| stays(&view.parent, claim)) {
        return None;
    }

    let (recorded, status) = newest(claims.iter().filter_map(|claim| claim.annotations().get(ANNOTATION)))?;
    // Without `spec.restore`, a standby's volumes would be taken for empty ones. Its status gets that spec refused.
    let fits =
        view.spec.restore.as_ref().map_or(status.completed_at.is_none(), |spec| recorded == source(spec));
    fits.then_some(status)
}

/// The record of a standby changes with its promotion, so its copies can differ.
fn newest(records: impl Iterator<Item = impl AsRef<str>>) -> Option<(String, RestoreStatus)> {
    records
        .filter_map(|text| serde_json::from_str::<(String, RestoreStatus)>(text.as_ref()).ok())
        .max_by_key(|(_, status)| (status.completed_at.is_some(), status.promoted_at.is_some()))
}

/// Whether only the volumes can tell if `spec.restore` has filled them, because the claims have lost their annotations.
pub(crate) fn is_unknown(view: &View<'_>, claims: &[&PersistentVolumeClaim]) -> bool {
    let is_bare = |claim: &&PersistentVolumeClaim| stays(&view.parent, claim) && !is_applied(&claim.metadata);
    view.spec.restore.is_some()
        && view.status.restore.is_none()
        && view.has_volumes
        && claims.iter().all(is_bare)
}

/// Lets only those members start whose volumes record this restore, and leaves the claims as they are. `records`: of
/// the members that have started. `age`: of the resource.
pub(crate) fn examine<Call>(
    plan: &mut Plan<Call>,
    view: &View<'_>,
    records: impl Iterator<Item = String>,
    age: SignedDuration,
) {
    let Some(spec) = &view.spec.restore else { return };
    add_file(plan, view, EXPECTED_RESTORE_FILE, &source(spec));
    if spec.follow.is_some() {
        add_file(plan, view, standby::FILE, &json!(Standby::default()).to_string());
    }
    plan.apply.retain(|child| child.object.kind() != ObjectKind::PersistentVolumeClaim);
    plan.calls.clear();
    plan.delete.retain(|it| it.kind == ObjectKind::Pod && plan.record.is_none());
    let found = newest(records).filter(|(recorded, _)| *recorded == source(spec));
    plan.record = found.map(|(_, status)| Record { status: json!({"restore": status}), operation: None });
    let is_late = plan.record.is_none() && age > START_TIME && !view.spec.hibernated;
    plan.reason = if is_late { Reason::RestoreFailed } else { Reason::StartingMembers };
    plan.set_message(
        "Volumes exist, and members start only if spec.restore has filled them. To use their data in any case, remove \
         spec.restore. To restore, use another name.",
    );
    plan.recheck_after = Some(WAITING);
}

pub(super) fn add_file<Call>(plan: &mut Plan<Call>, view: &View<'_>, name: &str, text: &str) {
    if let Some(admin) = planned(plan, &names::admin(&view.parent.name)) {
        admin.data.get_or_insert_default().insert(name.to_owned(), secrets::text(text));
    }
}

/// Gives the record to the plan's claims, and to the members for their volumes. Once the restore is complete, changes of
/// `spec.restore` do not change it.
pub(crate) fn record<Call>(plan: &mut Plan<Call>, view: &View<'_>, claims: &[&PersistentVolumeClaim]) {
    let current = || {
        let mut status = view.status.restore.clone()?;
        if status.completed_at.is_none() {
            view.status.standby()?.chosen_at.as_ref()?;
            // They change every minute. But a promotion that has begun must keep its floor.
            status.replayed_until = None;
            status.highest_replayed_until.take_if(|_| status.promoted_at.is_none());
        }
        Some((source(view.spec.restore.as_ref()?), status))
    };
    let staying = claims.iter().filter(|claim| stays(&view.parent, claim));
    let record = match newest(staying.filter_map(|claim| claim.annotations().get(ANNOTATION))) {
        Some((source, status)) if status.completed_at.is_some() => Some((source, status)),
        // `spec.restore` may be removed right after a promotion.
        Some((source, status)) => {
            current().or_else(|| Some((source, view.status.restore.clone().unwrap_or(status))))
        }
        None => current(),
    };
    let Some(record) = record else { return };

    let text = json!(record).to_string();
    add_file(plan, view, RESTORED_FILE, &text);
    for child in &mut plan.apply {
        if let Object::PersistentVolumeClaim(claim) = &mut child.object {
            claim.annotations_mut().insert(ANNOTATION.to_owned(), text.clone());
        }
    }
}
