//! The API server accepts a StatefulSet whose pods it would refuse. So the operator asks about the pods: before it
//! accepts a new template, and again before it stops a working member.

use k8s_openapi::{
    api::{
        apps::v1::StatefulSet,
        core::v1::{Container, PersistentVolumeClaimVolumeSource, Pod, PodSpec, ResourceQuota, Volume},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::ResourceExt;
use quartet_crds::{conditions::Reason, quantity};

use super::Fault;
use crate::{
    failure::{Class, Failure},
    kube::{Context, platform, store},
    members::{Members, pods::is_ready, rollout::outdated},
    names,
    plan::{IDLE, Object, ObjectKind, Plan},
    spec::faults::fault,
};

/// `changed`: the names of the StatefulSets whose templates the new spec changes.
pub(super) async fn check_spec<Call>(
    ctx: &Context,
    plan: &Plan<Call>,
    all: &[&Members],
    changed: &[String],
) -> Option<Fault> {
    let sets = plan.apply.iter().filter_map(|child| {
        let Object::StatefulSet(set) = &child.object else { return None };
        let members = all
            .iter()
            .find(|it| it.stateful_set.as_ref().is_some_and(|live| live.name_any() == child.name()))?;
        changed.contains(&set.name_any()).then(|| (&**set, members.pods.values().collect()))
    });
    let sets: Vec<_> = sets.collect();
    let failure = check(ctx, &sets).await.err()?;
    let reason = if failure.class.is_refusal() { Reason::SpecInvalid } else { Reason::StepFailed };
    Some(fault("spec", reason, format!("the changed pods could not be created: {}", failure.chain())))
}

/// Takes a step of a rolling update out of the plan if the pod could not return.
pub(super) async fn guard_restart<Call>(ctx: &Context, plan: &mut Plan<Call>, all: &[&Members]) {
    if plan.reason != Reason::RollingOut || !plan.has_steps() {
        return;
    }
    let deleted = plan.delete.iter().find(|it| it.kind == ObjectKind::Pod);
    let next = all.iter().find_map(|members| {
        let pod = match deleted {
            Some(deleted) => members.pods.values().find(|pod| pod.name_any() == deleted.name)?,
            // A member is being drained.
            None => outdated(members).first()?.1,
        };
        is_ready(pod).then_some((members.stateful_set.as_ref()?, vec![pod]))
    });
    let Err(failure) = check(ctx, next.as_slice()).await else { return };
    plan.delete.retain(|it| it.kind != ObjectKind::Pod);
    plan.calls.clear();
    (plan.record, plan.reason, plan.recheck_after) = (None, Reason::RolloutWaiting, Some(IDLE));
    plan.set_message(format!(
        "No pod is restarted, because it could not be created again: {}",
        failure.chain()
    ));
}

/// Fails unless these pods can be replaced by pods of these StatefulSets. A check that the operator may not make is
/// left out.
async fn check(ctx: &Context, sets: &[(&StatefulSet, Vec<&Pod>)]) -> Result<(), Failure> {
    let (mut namespace, mut exceeded) = (None, String::new());
    for (set, pods) in sets {
        let Some(old) = pods.first() else { continue };
        namespace = old.namespace();
        let Err(failure) = platform::try_pod(&ctx.client, &replacement(set, old)).await else { continue };
        let text = failure.chain();
        // Quotas are checked last, and count the old pod too. The name is found to be taken only after them.
        if text.contains("exceeded quota") {
            exceeded += &text;
        } else if failure.class != Class::Conflict && !forbids_the_check(ctx, &text, old).await {
            return Err(failure);
        }
    }
    let Some(namespace) = namespace else { return Ok(()) };
    let quotas = match store::list::<ResourceQuota>(ctx, &namespace, "").await {
        Err(failure) if failure.class.is_refusal() => return Ok(()),
        quotas => quotas?,
    };
    let applies = |quota: &&ResourceQuota| {
        quota.spec.as_ref().is_none_or(|spec| spec.scopes.is_none() && spec.scope_selector.is_none())
            || exceeded.contains(&format!("exceeded quota: {},", quota.name_any()))
    };
    let lacking = quotas.iter().filter(applies).find_map(|quota| lacks(quota, sets));
    lacking.map_or(Ok(()), |why| Err(Failure::new(Class::Blocked, why)))
}

/// Whether a refusal is for the operator rather than for the new pod. A policy may depend on who asks, so it counts
/// only if it accepts the running pod from the operator.
async fn forbids_the_check(ctx: &Context, refusal: &str, old: &Pod) -> bool {
    let is_of_policy =
        |text: &str| ["admission webhook", "ValidatingAdmissionPolicy"].iter().any(|it| text.contains(it));
    if !is_of_policy(refusal) {
        return refusal.contains("cannot create resource");
    }
    let ObjectMeta { labels, annotations, .. } = old.metadata.clone();
    let spec =
        PodSpec { node_name: None, ephemeral_containers: None, ..old.spec.clone().unwrap_or_default() };
    let same = in_place_of(old, ObjectMeta { labels, annotations, ..ObjectMeta::default() }, spec);
    platform::try_pod(&ctx.client, &same).await.is_err_and(|failure| is_of_policy(&failure.chain()))
}

/// The pod that the StatefulSet would create in place of this one.
fn replacement(set: &StatefulSet, old: &Pod) -> Pod {
    let template = set.spec.as_ref().map_or_default(|spec| spec.template.clone());
    let mut spec = template.spec.unwrap_or_default();
    let claim_name = format!("{}-{}", names::VOLUME, old.name_any());
    spec.volumes.get_or_insert_default().push(Volume {
        name: names::VOLUME.to_owned(),
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource { claim_name, read_only: None }),
        ..Volume::default()
    });
    in_place_of(old, template.metadata.unwrap_or_default(), spec)
}

fn in_place_of(old: &Pod, metadata: ObjectMeta, spec: PodSpec) -> Pod {
    let ObjectMeta { name, namespace, mut owner_references, .. } = old.metadata.clone();
    for owner in owner_references.iter_mut().flatten() {
        // Setting this needs another permission.
        owner.block_owner_deletion = None;
    }
    let metadata = ObjectMeta { name, namespace, owner_references, ..metadata };
    Pod { metadata, spec: Some(spec), status: None }
}

/// What the quota has too little of, once all these pods are replaced.
fn lacks(quota: &ResourceQuota, sets: &[(&StatefulSet, Vec<&Pod>)]) -> Option<String> {
    let status = quota.status.as_ref()?;
    status.hard.as_ref()?.iter().find_map(|(key, hard)| {
        let (mut before, mut after) = (0, 0);
        for (set, pods) in sets {
            for old in pods.iter().filter_map(|pod| pod.spec.as_ref()) {
                before += usage(key, old, old);
                after += usage(key, set.spec.as_ref()?.template.spec.as_ref()?, old);
            }
        }
        let used = status.used.as_ref()?.get(key)?;
        let needed = quantity::milli(&used.0)?.saturating_sub(before) + after;
        (after > 0 && needed > quantity::milli(&hard.0)?).then(|| {
            let needed = match key.rsplit('.').next() {
                Some("cpu") => format!("{needed}m"),
                Some("memory" | "ephemeral-storage") => format!("{}Mi", needed.div_ceil(1000 << 20)),
                _ => needed.div_ceil(1000).to_string(),
            };
            format!(
                "ResourceQuota {} has too little {key}: it allows {}, and the namespace needs {needed}. \
                 Raise the quota, or lower the pods' resources",
                quota.name_any(),
                hard.0
            )
        })
    })
}

/// What a pod counts towards this key of a quota, in thousandths. `old` has the defaults that admission has added.
fn usage(key: &str, pod: &PodSpec, old: &PodSpec) -> u128 {
    if matches!(key, "pods" | "count/pods") {
        return 1000;
    }
    let (part, name) = key.split_once('.').unwrap_or(("requests", key));
    let amount = |container: &Container| {
        let resources = container.resources.as_ref()?;
        let amounts = if part == "limits" { &resources.limits } else { &resources.requests };
        quantity::milli(&amounts.as_ref()?.get(name)?.0)
    };
    let renewed = |old: &Container| pod.containers.iter().find(|it| it.name == old.name).and_then(amount);
    old.containers.iter().filter_map(|old| renewed(old).or_else(|| amount(old))).sum()
}
