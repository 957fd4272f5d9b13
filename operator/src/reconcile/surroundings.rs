//! Pods that cannot start for a reason outside of the resource: another tool holds them, or their network does not fit.
//!
//! A restore of a namespace, as with Velero, creates each pod with an init container that waits until its volume is
//! filled. A replacement would lack that container, and start on a part of the data. So such a pod is never deleted.

use std::net::Ipv6Addr;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use quartet_crds::conditions::Reason;

use crate::{
    failure::Failure,
    kube::{Context, store},
    members::{
        Members,
        pods::{holder, mounts_volume},
    },
    plan::{IDLE, ObjectKind, Plan},
};

/// Takes a step out of the plan if it deletes a pod that is held.
pub(super) async fn keep_held_pods<Call>(
    ctx: &Context,
    namespace: &str,
    plan: &mut Plan<Call>,
    all: &[&Members],
) -> Result<(), Failure> {
    let Some(deleted) = plan.delete.iter().find(|it| it.kind == ObjectKind::Pod) else { return Ok(()) };
    let pod = match pods(all).find(|pod| pod.name_any() == deleted.name) {
        Some(pod) => Some(pod.clone()),
        None => store::get::<Pod>(ctx, namespace, &deleted.name).await?,
    };

    if let Some(message) = pod.as_ref().and_then(why_held) {
        plan.delete.clear();
        plan.calls.clear();
        plan.record = None;
        wait(plan, Reason::StartingMembers, message);
    }
    Ok(())
}

/// Names the cause in a plan that only waits. That replaces its advice, which is for members that are lost.
pub(super) fn explain<Call>(plan: &mut Plan<Call>, all: &[&Members]) {
    if plan.has_steps() || matches!(plan.reason, Reason::Paused | Reason::Hibernating) {
        return;
    }

    let is_filled = |pod: &&Pod| holder(pod).is_some_and(mounts_volume);
    if let Some(message) = pods(all).find(is_filled).and_then(why_held) {
        return wait(plan, Reason::StartingMembers, message);
    }
    if plan.reason == Reason::Settled {
        return;
    }

    if let Some(pod) = pods(all).find(|pod| has_ipv6_first(pod)) {
        let message = format!(
            "The first address of pod {} is an IPv6 address. Members need a Kubernetes cluster with IPv4, or a \
             dual-stack one with IPv4 first.",
            pod.name_any()
        );
        wait(plan, Reason::MemberBlocked, message);
    } else if let Some(message) = pods(all).find_map(why_held).filter(|it| *it != plan.message) {
        plan.message = format!("{} {message}", plan.message);
    }
}

fn pods<'a>(all: &[&'a Members]) -> impl Iterator<Item = &'a Pod> {
    all.iter().flat_map(|members| members.pods.values())
}

fn why_held(pod: &Pod) -> Option<String> {
    Some(format!(
        "Waiting for the init container \"{}\" of pod {}, which another tool has added. It may be restoring data, so \
         the operator does not replace the pod. If this lasts, check that tool.",
        holder(pod)?.name,
        pod.name_any()
    ))
}

/// Kubelets probe that address, and members listen only on IPv4.
fn has_ipv6_first(pod: &Pod) -> bool {
    let address = pod.status.as_ref().and_then(|status| status.pod_ip.as_deref());
    address.is_some_and(|address| address.parse::<Ipv6Addr>().is_ok())
}

/// A watch reports when the pod changes.
fn wait<Call>(plan: &mut Plan<Call>, reason: Reason, message: String) {
    plan.reason = reason;
    plan.set_message(message);
    plan.recheck_after = Some(IDLE);
}
