//! Asks the API server whether a new spec can take effect.

use k8s_openapi::{api::core::v1::ServiceAccount, apimachinery::pkg::apis::meta::v1::OwnerReference};
use quartet_crds::{common::CommonSpec, conditions::Reason};

use super::{Fault, Kind};
use crate::{
    children::Parent,
    failure::{Class, Failure},
    kube::{Context, Refusal, apply, platform, store},
    plan::{Child, Plan},
    spec::faults::{fault, priority_class_not_found},
};

/// Maximum number of reported faults per child.
const MAX_FAULTS: usize = 4;

/// Without an answer, the spec waits, and members are repaired by the last accepted one. Fails only with a conflict.
pub(super) async fn check<K: Kind>(
    ctx: &Context,
    parent: &Parent,
    common: &CommonSpec,
    plan: &Plan<K::Call>,
) -> Result<Vec<Fault>, Failure> {
    let checked = async {
        let mut faults = children::<K>(ctx, parent, plan).await?;
        faults.extend(priority_class(ctx, common).await?);
        faults.extend(service_account(ctx, parent, common).await?);
        Ok::<_, Failure>(faults)
    };
    match checked.await {
        Err(failure) if failure.class != Class::Conflict => {
            let message = format!("waiting for the API server to check it: {}", failure.chain());
            Ok(vec![fault("spec", Reason::StepFailed, message)])
        }
        checked => checked,
    }
}

/// The API server accepts a StatefulSet with an unknown PriorityClass, but not its pods: a restart would lose a member.
async fn priority_class(ctx: &Context, common: &CommonSpec) -> Result<Option<Fault>, Failure> {
    let Some(name) = common.scheduling.priority_class_name.as_deref() else { return Ok(None) };
    match platform::has_priority_class(&ctx.client, name).await {
        // The operator's role may lack this permission.
        Err(failure) if failure.class.is_refusal() => Ok(None),
        exists => Ok((!exists?).then(|| priority_class_not_found(name))),
    }
}

/// The same holds for an unknown ServiceAccount.
async fn service_account(
    ctx: &Context,
    parent: &Parent,
    common: &CommonSpec,
) -> Result<Option<Fault>, Failure> {
    let Some(name) = common.service_account_name.as_deref() else { return Ok(None) };
    let message = format!("ServiceAccount \"{name}\" not found in this namespace");
    match store::get::<ServiceAccount>(ctx, &parent.namespace, name).await {
        Err(failure) if failure.class.is_refusal() => Ok(None),
        found => Ok(found?.is_none().then(|| fault("spec.serviceAccountName", Reason::SpecInvalid, message))),
    }
}

/// Applies the children of a new spec as a dry run, because a spec that the API server rejects must not become the
/// accepted one.
async fn children<K: Kind>(
    ctx: &Context,
    parent: &Parent,
    plan: &Plan<K::Call>,
) -> Result<Vec<Fault>, Failure> {
    let mut faults = Vec::new();
    for child in &plan.apply {
        let found = apply::find(ctx, parent, child).await?;
        if let Some(rival) = found.rival() {
            return Ok(vec![name_conflict(rival, child)]);
        }
        match found.dry_run().await {
            Ok(_) => {}
            Err(failure) if failure.class.is_refusal() => faults.extend(rejected::<K>(child, &failure)),
            Err(failure) => return Err(failure),
        }
    }
    Ok(faults)
}

/// Two resources of different kinds cannot have the same name if they need objects of the same names: half of the
/// objects of the second one would never be created.
fn name_conflict(rival: &OwnerReference, child: &Child) -> Fault {
    let rival = format!("{} {}", rival.kind, rival.name);
    let message = format!(
        "{child} already exists and belongs to {rival}. Create this resource under another name, or delete {rival}."
    );
    fault("metadata.name", Reason::NameTaken, message)
}

fn rejected<K: Kind>(child: &Child, failure: &Failure) -> Vec<Fault> {
    let fault = |path: &str, why: &str| {
        let message = format!("the API server rejects {child}: {why}");
        fault(K::field(child.object.kind(), path), Reason::SpecInvalid, message)
    };
    let fields = Refusal::of(failure).map_or(&[][..], |refusal| &refusal.fields);
    if fields.is_empty() {
        return vec![fault("", &failure.chain())];
    }
    // Several fields of the child may be derived from the same field of the spec.
    let mut faults = Vec::new();
    for (path, why) in fields {
        let fault = fault(path, why);
        if faults.len() < MAX_FAULTS && !faults.contains(&fault) {
            faults.push(fault);
        }
    }
    faults
}
