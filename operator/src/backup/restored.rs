//! The claims record a completed restore. So a resource that is created again with the same `spec.restore` continues
//! with their data.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use quartet_crds::common::{Restore, RestoreStatus};
use serde_json::json;

use super::View;
use crate::{
    children::hash,
    members::volumes::stays,
    plan::{Object, Plan},
};

/// A hash of what `spec.restore` asked for, and `status.restore`.
const ANNOTATION: &str = "quartet.dev/restored";

fn source(spec: &Restore) -> String {
    hash([json!((&spec.s3.bucket, &spec.s3.prefix, &spec.backup, &spec.time)).to_string()])
}

/// The status of the restore that has filled these claims, if the spec asks for the same one.
pub(crate) fn recall(view: &View<'_>, claims: &[&PersistentVolumeClaim]) -> Option<RestoreStatus> {
    let spec =
        view.spec.restore.as_ref().filter(|_| claims.iter().all(|claim| stays(&view.parent, claim)))?;
    let text = claims.iter().find_map(|claim| claim.annotations().get(ANNOTATION))?;
    let (recorded, status): (String, RestoreStatus) = serde_json::from_str(text).ok()?;
    (recorded == source(spec)).then_some(status)
}

/// Annotates the plan's claims. Later changes of `spec.restore` do not change the annotation.
pub(crate) fn record<Call>(plan: &mut Plan<Call>, view: &View<'_>, claims: &[&PersistentVolumeClaim]) {
    let done = view.status.restore.as_ref().filter(|status| status.completed_at.is_some());
    let new = || Some(json!((source(view.spec.restore.as_ref()?), done?)).to_string());
    let mut staying = claims.iter().filter(|claim| stays(&view.parent, claim));
    let Some(text) = staying.find_map(|claim| claim.annotations().get(ANNOTATION).cloned()).or_else(new)
    else {
        return;
    };
    for child in &mut plan.apply {
        if let Object::PersistentVolumeClaim(claim) = &mut child.object {
            claim.annotations_mut().insert(ANNOTATION.to_owned(), text.clone());
        }
    }
}
