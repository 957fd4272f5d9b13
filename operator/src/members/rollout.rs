//! Rolling updates of all kinds: which pods have an old template, and which of them may be replaced.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::{
    apps::v1::{Deployment, DeploymentStatus},
    core::v1::Pod,
};
use quartet_crds::{common::Operation, conditions::Reason};
use uuid::Uuid;

use super::{
    Members,
    pods::{fails_to_start_since, holder, is_dead, is_ready, serves, waits},
};
use crate::{
    names,
    plan::{Deletion, Grounds, ObjectKind, Plan},
};

/// Members respond to the operator within seconds after a start. One that runs for this long without a response has
/// failed.
const SILENCE: SignedDuration = SignedDuration::from_mins(1);

/// The current revision of the pod template. None until the StatefulSet controller has processed it.
fn revision(members: &Members) -> Option<&str> {
    let set = members.stateful_set.as_ref()?;
    let status = set.status.as_ref()?;
    let current = status.observed_generation? >= set.metadata.generation?;
    status.update_revision.as_deref().filter(|_| current)
}

pub fn outdated(members: &Members) -> Vec<(u16, &Pod)> {
    let Some(revision) = revision(members) else { return Vec::new() };
    let is_current = |pod: &Pod| {
        let labels = pod.metadata.labels.as_ref();
        labels.and_then(|labels| labels.get(names::REVISION)).is_none_or(|label| label == revision)
    };
    let pods = members.pods.iter();
    pods.filter(|(_, pod)| pod.metadata.deletion_timestamp.is_none() && !is_current(pod))
        .map(|(ordinal, pod)| (*ordinal, pod))
        .collect()
}

/// Waits until the StatefulSet controller has processed the current template. Before that, the outdated pods are not
/// known.
pub fn wait_for_controller<Call>(members: &Members) -> Option<Plan<Call>> {
    members.stateful_set.as_ref().filter(|_| revision(members).is_none())?;
    let message = "Waiting for Kubernetes to process the new pod template.";
    Some(Plan::wait(Reason::RollingOut, message))
}

/// Replaces an outdated pod in which nothing runs: there is nothing to lose, and reverting a bad template must recover
/// the member. If the pod worked before and now crashes, all other members must be ready: the current template may be
/// the bad one, and may have cost a member already. `name`: the kind's name for a member.
pub fn replace_dead<Call>(members: &Members, name: impl Fn(u16) -> String) -> Option<Plan<Call>> {
    let is_alone = |ordinal: u16| {
        let is_well = |other: u16| other == ordinal || members.pods.get(&other).is_some_and(is_ready);
        (0..members.live_replicas().unwrap_or(0)).all(is_well)
    };
    let may_go = |ordinal: u16, pod: &Pod| {
        holder(pod).is_none() && (is_dead(pod) || (waits(pod) && is_alone(ordinal)))
    };
    let (ordinal, pod) = outdated(members).into_iter().find(|(ordinal, pod)| may_go(*ordinal, pod))?;
    Some(replace(pod, &name(ordinal), "it does not run and has an old template"))
}

fn replace<Call>(pod: &Pod, name: &str, why: &str) -> Plan<Call> {
    let message = format!("Replacing the pod {name}: {why}.");
    Plan::wait(Reason::RollingOut, message).deleting(restart(pod))
}

/// Replaces an outdated pod of a member that has never joined, if it crashes or has not responded for long: there is
/// nothing to lose, and reverting a bad template must recover the member.
pub fn replace_unresponsive<Call>(
    members: &Members,
    now: Timestamp,
    name: impl Fn(u16) -> String,
    never_joined: &[u16],
) -> Option<Plan<Call>> {
    let mut new = outdated(members).into_iter().filter(|(ordinal, _)| never_joined.contains(ordinal));
    let (ordinal, pod) = new.find(|(_, pod)| waits(pod) || has_been_silent(pod, now))?;
    Some(replace(pod, &name(ordinal), "it does not answer and has an old template"))
}

fn has_been_silent(pod: &Pod, now: Timestamp) -> bool {
    fails_to_start_since(pod).is_some_and(|since| now.duration_since(since) >= SILENCE)
}

/// Replaces an outdated pod that is of no use, if no member serves clients: waiting for the others before a restart
/// would never end. `is_useless`: by the member's report, or by its silence. Its second argument is true if that has
/// lasted for long.
pub fn replace_unavailable<Call>(
    members: &Members,
    now: Timestamp,
    name: impl Fn(u16) -> String,
    is_useless: impl Fn(u16, bool) -> bool,
) -> Option<Plan<Call>> {
    if members.pods.values().any(serves) {
        return None;
    }
    let (ordinal, pod) = outdated(members)
        .into_iter()
        .find(|(ordinal, pod)| is_useless(*ordinal, has_been_silent(pod, now)))?;
    Some(replace(pod, &name(ordinal), "no member is available, and it has an old template"))
}

/// Waits for pods that are missing or being deleted: the next one is not restarted before they are back. `to_go`: the
/// number of outdated pods.
pub fn wait_for_pods<Call>(members: &Members, wanted: u16, to_go: usize) -> Option<Plan<Call>> {
    let stays = |ordinal: &u16| {
        members.pods.get(ordinal).is_some_and(|pod| pod.metadata.deletion_timestamp.is_none())
    };
    let missing: Vec<u16> = (0..wanted).filter(|ordinal| !stays(ordinal)).collect();
    (!missing.is_empty()).then(|| {
        let message = format!(
            "Rolling update, {to_go} to go: waiting for {}.",
            names::pods(members.set_name(), &missing)
        );
        Plan::wait(Reason::RollingOut, message)
    })
}

/// Whether the restart of this pod was recorded. Then it is the next one.
pub fn is_recorded<Kind, Own>(restart: Option<(Uuid, &Operation<Kind, Own>)>, pod: &Pod) -> bool {
    let recorded = restart.and_then(|(_, restart)| restart.members.first()?.uid.as_ref());
    recorded.is_some() && recorded == pod.metadata.uid.as_ref()
}

/// The timeout for moving clients and leaderships is over: a member that cannot drain must not block the operation
/// forever.
pub fn is_overdue<Kind, Own>(
    operation: &Operation<Kind, Own>,
    now: Timestamp,
    limit: SignedDuration,
) -> bool {
    operation.started_at.as_ref().is_none_or(|started| now.duration_since(started.0) >= limit)
}

/// Deletes the pod. The StatefulSet creates it again with the current template.
pub fn restart(pod: &Pod) -> Vec<Deletion> {
    Deletion::new(ObjectKind::Pod, &pod.metadata, Grounds::Restart).into_iter().collect()
}

/// What is missing until all pods of a Deployment have the current template and are available, by the rules of `kubectl
/// rollout status`.
pub fn remaining_rollout(deployment: &Deployment) -> Option<String> {
    let status = deployment.status.as_ref();
    if status.and_then(|status| status.observed_generation) < deployment.metadata.generation {
        return Some("Kubernetes has not processed the change yet".to_owned());
    }
    let count = |of: fn(&DeploymentStatus) -> Option<i32>| status.and_then(of).unwrap_or(0);
    let wanted = deployment.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1);
    let (updated, available) =
        (count(|status| status.updated_replicas), count(|status| status.available_replicas));
    let old = count(|status| status.replicas) - updated;
    if updated < wanted {
        let mut conditions = status.iter().flat_map(|status| status.conditions.iter().flatten());
        let failure = conditions.find(|it| it.type_ == "ReplicaFailure").and_then(|it| it.message.as_ref());
        Some(format!(
            "{updated} of {wanted} are updated{}",
            failure.map_or_default(|why| format!(" ({why})"))
        ))
    } else if old > 0 {
        Some(format!("{old} old ones are still running"))
    } else {
        (available < updated).then(|| format!("{available} of {updated} updated ones are available"))
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::{
        api::apps::v1::{DeploymentSpec, StatefulSet, StatefulSetStatus},
        apimachinery::pkg::apis::meta::v1::ObjectMeta,
    };

    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_rollout_waits_for_the_stateful_set_controller() {
        let members = |generation, observed: Option<i64>| Members {
            stateful_set: Some(StatefulSet {
                metadata: ObjectMeta { generation: Some(generation), ..ObjectMeta::default() },
                status: Some(StatefulSetStatus {
                    observed_generation: observed,
                    update_revision: observed.map(|observed| format!("shop-{observed}")),
                    ..StatefulSetStatus::default()
                }),
                ..StatefulSet::default()
            }),
            ..Members::default()
        };
        assert_eq!(wait_for_controller::<()>(&Members::default()), None, "there is no StatefulSet");
        assert_eq!(wait_for_controller::<()>(&members(2, Some(2))), None);
        for stale in [members(2, Some(1)), members(1, None)] {
            assert_eq!(wait_for_controller::<()>(&stale).map(|step| step.reason), Some(Reason::RollingOut));
        }
    }

    /// The member crashed after hours of work, and has not been restarted yet.
    #[test]
    fn a_crashed_member_that_worked_is_replaced_only_while_all_others_are_ready() {
        let set: StatefulSet = serde_json::from_value(json!({
            "metadata": {"generation": 1}, "spec": {"replicas": 3, "selector": {}, "template": {}, "serviceName": ""},
            "status": {"observedGeneration": 1, "updateRevision": "new", "replicas": 3},
        }))
        .unwrap();
        let pod = |revision: &str, ready: &str, state: Value| -> Pod {
            let last = json!({"terminated": {
                "exitCode": 1, "startedAt": "2026-12-18T01:00:00Z", "finishedAt": "2026-12-18T09:00:00Z",
            }});
            serde_json::from_value(json!({
                "metadata": {"name": "shop", "uid": "1", "resourceVersion": "1", "labels": {(names::REVISION): revision}},
                "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": ready}],
                    "containerStatuses": [{"name": "member", "image": "", "imageID": "", "ready": false,
                        "restartCount": 1, "state": state, "lastState": last}]},
            }))
            .unwrap()
        };
        let crashed = || pod("old", "False", json!({"waiting": {"reason": "CrashLoopBackOff"}}));
        let other = |ready| pod("new", ready, json!({"running": {}}));
        let replaced = |others: Vec<(u16, Pod)>| {
            let pods = others.into_iter().chain([(1, crashed())]).collect();
            let members = Members { stateful_set: Some(set.clone()), pods, ..Members::default() };
            replace_dead::<()>(&members, |ordinal| ordinal.to_string()).is_some()
        };
        assert!(replaced(vec![(0, other("True")), (2, other("True"))]));
        assert!(!replaced(vec![(0, other("True")), (2, other("False"))]), "the current template may be bad");
        assert!(!replaced(vec![(0, other("True"))]), "a pod is missing");
    }

    /// Two replicas, generation 2. The arguments: observed generation, updated, all and available pods.
    fn deployment(observed: i64, updated: i32, all: i32, available: i32) -> Deployment {
        Deployment {
            metadata: ObjectMeta { generation: Some(2), ..ObjectMeta::default() },
            spec: Some(DeploymentSpec { replicas: Some(2), ..DeploymentSpec::default() }),
            status: Some(DeploymentStatus {
                observed_generation: Some(observed),
                updated_replicas: Some(updated),
                replicas: Some(all),
                available_replicas: Some(available),
                ..DeploymentStatus::default()
            }),
        }
    }

    #[test]
    fn a_rollout_is_finished_when_only_updated_and_available_pods_are_left() {
        assert_eq!(remaining_rollout(&deployment(2, 2, 2, 2)), None);
        for (left, rolling) in [
            ("not processed", deployment(1, 2, 2, 2)),
            ("not processed", Deployment { status: None, ..deployment(2, 2, 2, 2) }),
            ("1 of 2 are updated", deployment(2, 1, 3, 3)),
            ("1 old ones", deployment(2, 2, 3, 3)),
            ("1 of 2 updated ones are available", deployment(2, 2, 2, 1)),
        ] {
            assert!(remaining_rollout(&rolling).is_some_and(|message| message.contains(left)), "{left}");
        }
    }
}
