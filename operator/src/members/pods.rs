//! The state of a pod, and why its member is not available. The reasons stay the same while Kubernetes retries.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, PodStatus};

use crate::{children::pod::INSTALLER, names, plan::list};

pub fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_ref());
    pod.metadata.deletion_timestamp.is_none()
        && conditions.is_some_and(|all| all.iter().any(|one| one.type_ == "Ready" && one.status == "True"))
}

/// No process runs in the pod, and maybe none ever will: its containers wait for something that may never happen. A
/// member that worked before and crashed is restarted by the kubelet, and does not count.
pub fn is_dead(pod: &Pod) -> bool {
    let Some(status) = &pod.status else { return false };
    match status.phase.as_deref() {
        Some("Failed" | "Succeeded") => true,
        Some("Pending" | "Running") => status.container_statuses.iter().flatten().all(is_stuck),
        _ => false,
    }
}

/// No container runs at the moment, and the kubelet will retry later.
pub fn waits(pod: &Pod) -> bool {
    containers(pod).next().is_some() && containers(pod).all(is_waiting)
}

/// An unfinished init container of another tool that runs, or that mounts the member's volume. Any other one does not
/// count: a service mesh adds one to each pod, also to one that can never start.
pub(crate) fn holder(pod: &Pod) -> Option<&Container> {
    let holds = |container: &&Container| {
        let mut statuses =
            pod.status.iter().flat_map(|status| status.init_container_statuses.iter().flatten());
        let state =
            statuses.find(|status| status.name == container.name).and_then(|status| status.state.as_ref());
        let runs = state.is_some_and(|state| state.running.is_some());
        let is_done = state.and_then(|state| state.terminated.as_ref()).is_some_and(|end| end.exit_code == 0);
        runs || (mounts_volume(container) && !is_done)
    };
    let is_sidecar = |container: &Container| container.restart_policy.as_deref() == Some("Always");

    let all = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    all.filter(|container| container.name != INSTALLER && !is_sidecar(container)).find(holds)
}

pub(crate) fn mounts_volume(container: &Container) -> bool {
    container.volume_mounts.iter().flatten().any(|mount| mount.name == names::VOLUME)
}

fn is_waiting(container: &ContainerStatus) -> bool {
    container.state.as_ref().is_some_and(|state| state.waiting.is_some())
}

/// A container that ran for this long may have worked.
const WORKED: SignedDuration = SignedDuration::from_secs(30);

fn is_stuck(container: &ContainerStatus) -> bool {
    let ended = container.last_state.as_ref().and_then(|state| state.terminated.as_ref());
    let had_worked = ended.is_some_and(|ended| match (&ended.started_at, &ended.finished_at) {
        (Some(started), Some(finished)) => finished.0.duration_since(started.0) >= WORKED,
        // The host went down while the container was running.
        _ => true,
    });
    is_waiting(container) && !had_worked
}

/// Ready by the kubelet's last report. This stays true if the host is disconnected, unlike the pod's Ready condition.
pub fn serves(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_none() && containers(pod).any(|container| container.ready)
}

/// Kubernetes has overruled the kubelet's last report, as it does when a host is lost.
pub fn is_cut_off(pod: &Pod) -> bool {
    pod.status
        .as_ref()
        .is_some_and(|status| is(status, "ContainersReady", "True") && is(status, "Ready", "False"))
}

/// Since when the running container has not passed its startup probe. None if it has passed or does not run. A member
/// that has started once is therefore not affected by network problems.
pub fn fails_to_start_since(pod: &Pod) -> Option<Timestamp> {
    let starting = containers(pod).filter(|container| container.started != Some(true));
    let running = starting.filter_map(|container| container.state.as_ref()?.running.as_ref());
    running.filter_map(|running| Some(running.started_at.as_ref()?.0)).max()
}

fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten())
}

/// The known reasons why these members are missing, as sentences. Empty if there are none.
pub fn explain(pods: &BTreeMap<u16, Pod>, ordinals: &[u16]) -> String {
    let mut problems: Vec<(&str, Vec<u16>)> = Vec::new();
    for ordinal in ordinals {
        let Some(problem) = problem(pods.get(ordinal)) else { continue };
        match problems.iter_mut().find(|(known, _)| *known == problem) {
            Some((_, members)) => members.push(*ordinal),
            None => problems.push((problem, vec![*ordinal])),
        }
    }
    problems
        .iter()
        .fold(String::new(), |text, (problem, members)| format!("{text} Pod {}: {problem}.", list(members)))
}

/// Why the member of this pod may be missing.
pub fn problem(pod: Option<&Pod>) -> Option<&'static str> {
    let Some(pod) = pod else {
        return Some("not created yet; if this lasts, see `kubectl describe statefulset`");
    };
    if pod.metadata.deletion_timestamp.is_some() {
        return Some("stopping; if this lasts, its node may be lost");
    }
    let status = pod.status.as_ref()?;
    if is(status, "PodScheduled", "False") {
        return Some("no node fits its requests, its volume and spec.scheduling; see `kubectl describe pod`");
    }
    if status.phase.as_deref() == Some("Pending") && !is(status, "PodScheduled", "True") {
        return Some("waiting for its volume; if this lasts, see `kubectl describe pvc`");
    }
    if holder(pod).is_some() {
        return Some("waiting for an init container of another tool; see `kubectl describe pod`");
    }
    status.container_statuses.iter().flatten().find_map(of_container)
}

fn is(status: &PodStatus, condition: &str, value: &str) -> bool {
    status.conditions.iter().flatten().any(|one| one.type_ == condition && one.status == value)
}

pub(crate) fn lacks_image(container: &ContainerStatus) -> bool {
    let waiting = container.state.as_ref().and_then(|state| state.waiting.as_ref()?.reason.as_deref());
    matches!(waiting, Some("ErrImagePull" | "ImagePullBackOff" | "InvalidImageName" | "ErrImageNeverPull"))
}

pub(crate) fn of_container(container: &ContainerStatus) -> Option<&'static str> {
    let waiting = container.state.as_ref().and_then(|state| state.waiting.as_ref()?.reason.as_deref());
    match waiting {
        _ if lacks_image(container) => {
            Some("the image cannot be pulled; check spec.image and spec.imagePullSecrets")
        }
        Some("CreateContainerConfigError" | "CreateContainerError" | "RunContainerError") => {
            Some("the container cannot be created; see `kubectl describe pod`")
        }
        Some("ContainerCreating" | "PodInitializing") => {
            Some("the container is being created; if this lasts, see `kubectl describe pod`")
        }
        _ if container.restart_count > 0 && !container.ready => {
            Some("the process exited and was restarted; see `kubectl logs --previous`")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn problem_of(status: &serde_json::Value) -> String {
        let pod: Pod = serde_json::from_value(json!({"metadata": {}, "status": status})).unwrap();
        problem(Some(&pod)).unwrap_or_default().to_owned()
    }

    fn waiting(reason: &str, restarts: i32) -> String {
        problem_of(&json!({"containerStatuses": [{
            "name": "member", "image": "", "imageID": "", "ready": false, "restartCount": restarts,
            "state": {"waiting": {"reason": reason}},
        }]}))
    }

    #[test]
    fn a_member_that_worked_and_crashed_is_not_dead() {
        let dead = |phase: &str, state: serde_json::Value, last: serde_json::Value| {
            let status = json!({"phase": phase, "containerStatuses": [{
                "name": "member", "image": "", "imageID": "", "ready": false, "restartCount": 1,
                "state": state, "lastState": last,
            }]});
            is_dead(&serde_json::from_value(json!({"metadata": {}, "status": status})).unwrap())
        };
        let waits = || json!({"waiting": {"reason": "CrashLoopBackOff"}});
        let ran = |until: &str| {
            let at = |time: &str| format!("2026-12-18T{time}Z");
            json!({"terminated": {"exitCode": 1, "startedAt": at("01:00:00"), "finishedAt": at(until)}})
        };
        assert!(dead("Pending", waits(), json!({})), "its image cannot be pulled");
        assert!(dead("Running", waits(), ran("01:00:02")), "it cannot start");
        assert!(!dead("Running", waits(), ran("09:00:00")), "it had worked");
        assert!(!dead("Running", ran("01:00:02"), json!({})), "its kubelet starts it again");
        assert!(!dead("Running", waits(), json!({"terminated": {"exitCode": 137}})), "its host went down");
        assert!(dead("Failed", ran("09:00:00"), json!({})), "it is not restarted");
    }

    #[test]
    fn the_reason_does_not_change_while_kubernetes_retries() {
        assert!(waiting("ErrImagePull", 0).contains("image"));
        assert_eq!(waiting("ErrImagePull", 0), waiting("ImagePullBackOff", 0));
        assert!(waiting("CrashLoopBackOff", 3).contains("--previous"));
        assert_eq!(waiting("ContainerCreating", 0), waiting("PodInitializing", 0));
        assert!(problem_of(&json!({"phase": "Pending"})).contains("volume"));
        let unscheduled = json!({"conditions": [{"type": "PodScheduled", "status": "False"}]});
        assert!(problem_of(&unscheduled).contains("no node fits"));
        assert!(problem(None).is_some());
    }
}
