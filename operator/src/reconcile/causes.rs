//! Adds to the status what Kubernetes says about a pod that is missing or pending.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use quartet_crds::conditions::Reason;

use crate::{
    kube::{Context, platform},
    members::{
        Members,
        volumes::{is_below, is_pending, requested},
    },
    plan::Plan,
};

/// Every pod is pending for a moment.
const USUAL_WAIT: SignedDuration = SignedDuration::from_secs(10);
/// Maximum number of objects whose events are read.
const LOOKUPS_MAX: usize = 3;

pub(super) async fn add<Call>(ctx: &Context, plan: &mut Plan<Call>, all: &[&Members], now: Timestamp) {
    if plan.has_steps() || plan.reason == Reason::Settled {
        return;
    }
    let suspects: Vec<_> = all.iter().flat_map(|members| suspects(members, now)).take(LOOKUPS_MAX).collect();
    for (kind, object) in suspects {
        // Without the events, the message only lacks a detail.
        if let Ok(Some(note)) = platform::last_warning(&ctx.client, object).await {
            let name = object.name.as_deref().unwrap_or_default();
            plan.message = format!("{} Last warning of {kind} {name}: {note}", plan.message);
            return;
        }
    }
}

/// The objects whose events may explain why a member waits, the most specific first.
fn suspects(members: &Members, now: Timestamp) -> Vec<(&'static str, &ObjectMeta)> {
    let mut found = Vec::new();
    for ordinal in 0..members.live_replicas().unwrap_or(0) {
        let Some(pod) = members.pods.get(&ordinal) else {
            found.extend(members.stateful_set.iter().map(|set| ("StatefulSet", &set.metadata)));
            break;
        };
        let waits = pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Pending"))
            && pod.creation_timestamp().is_none_or(|made| now.duration_since(made.0) >= USUAL_WAIT);
        let claim = members.claims.get(&ordinal).filter(|claim| {
            (waits && is_pending(claim)) || requested(claim).is_some_and(|size| is_below(claim, size))
        });
        found.extend(claim.map(|claim| ("PersistentVolumeClaim", &claim.metadata)));
        found.extend(waits.then_some(("Pod", &pod.metadata)));
    }
    found
}
