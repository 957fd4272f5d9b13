//! Adds to the status what Kubernetes says about a pod that is missing or pending.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::{
    api::{apps::v1::Deployment, core::v1::Pod},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::ResourceExt;
use quartet_crds::conditions::Reason;

use crate::{
    kube::{Context, platform, store},
    members::{
        Members,
        volumes::{falls_short, is_pending, requested},
    },
    names,
    plan::{ObjectKind, Plan},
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
    let namespace = all.iter().find_map(|members| members.stateful_set.as_ref()?.namespace());
    let deployment = plan.apply.iter().find(|child| child.object.kind() == ObjectKind::Deployment);
    if let (Some(namespace), Some(deployment)) = (namespace, deployment)
        && let Some((object, note)) = of_deployment(ctx, &namespace, deployment.name(), now).await
        && !plan.message.contains(&note)
    {
        plan.message = format!("{} Last warning of {object}: {note}", plan.message);
    }
}

/// The object that explains why a pod of the Deployment is missing or pending, and its warning.
async fn of_deployment(
    ctx: &Context,
    namespace: &str,
    name: &str,
    now: Timestamp,
) -> Option<(String, String)> {
    let live = store::get::<Deployment>(ctx, namespace, name).await.ok()??;
    let conditions = live.status?.conditions.unwrap_or_default();
    if let Some(failure) = conditions.into_iter().find(|it| it.type_ == "ReplicaFailure") {
        return Some((format!("Deployment {name}"), failure.message?));
    }
    let labels = names::query(live.spec?.selector.match_labels?);
    let pods = store::list::<Pod>(ctx, namespace, &labels).await.ok()?;
    let pod = pods.iter().find(|pod| waits(pod, now))?;
    let note = platform::last_warning(&ctx.client, &pod.metadata).await.ok()??;
    Some((format!("Pod {}", pod.name_any()), note))
}

fn waits(pod: &Pod, now: Timestamp) -> bool {
    pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Pending"))
        && pod.creation_timestamp().is_none_or(|made| now.duration_since(made.0) >= USUAL_WAIT)
}

/// The objects whose events may explain why a member waits, the most specific first.
fn suspects(members: &Members, now: Timestamp) -> Vec<(&'static str, &ObjectMeta)> {
    let mut found = Vec::new();
    for ordinal in 0..members.live_replicas().unwrap_or(0) {
        let Some(pod) = members.pods.get(&ordinal) else {
            found.extend(members.stateful_set.iter().map(|set| ("StatefulSet", &set.metadata)));
            break;
        };
        let waits = waits(pod, now);
        let claim = members.claims.get(&ordinal).filter(|claim| {
            (waits && is_pending(claim)) || requested(claim).is_some_and(|size| falls_short(claim, size))
        });
        found.extend(claim.map(|claim| ("PersistentVolumeClaim", &claim.metadata)));
        found.extend(waits.then_some(("Pod", &pod.metadata)));
    }
    found
}
