//! When a volume may be replaced: new claims get the class of the spec, and the other members have their copies.
//!
//! Two commands may wait for the same event. So each marks its pod, and looks again before it goes on. At least one of
//! them then sees the other's mark, and takes its own back. A mark ends with its pod.

use anyhow::Result;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use quartet_crds::storage_cluster::RefillStatus;
use serde::Deserialize;
use serde_json::json;

use super::set_of;
use crate::dialog::Step;
use crate::objects::{is_ready, name};
use crate::resource::Resource;

/// Annotation of a pod whose volume is about to be replaced.
const MARK: &str = "quartet.dev/replacing-volume";

/// Ends with the pod marked, if it is this pod's turn.
pub(super) async fn take(resource: &Resource, pod: &str) -> Result<Step> {
    let mut why = obstacle(resource, pod).await?;
    if why.is_none() {
        mark(resource, pod, true).await?;
        let again = obstacle(resource, pod).await;
        if !matches!(again, Ok(None)) {
            mark(resource, pod, false).await?;
        }
        why = again?;
    }

    Ok(match why {
        Some(why) => Step::Continue(format!("Waiting for {why}. --accept-loss does not wait.")),
        None => Step::Break(Ok(format!("Replacing the volume of {pod}."))),
    })
}

pub(super) async fn mark(resource: &Resource, pod: &str, is_set: bool) -> Result<()> {
    if resource.kubectl.find::<Pod>("pod", pod).await?.is_none() {
        return Ok(());
    }
    let patch = json!({"metadata": {"annotations": {MARK: is_set.then_some("true")}}});
    resource.kubectl.patch(&format!("pod/{pod}"), &patch).await
}

async fn obstacle(resource: &Resource, pod: &str) -> Result<Option<String>> {
    let set_name = set_of(pod);
    let Some(set) = resource.kubectl.find::<StatefulSet>("statefulset", set_name).await? else {
        return Ok(Some(format!("the operator to create the StatefulSet {set_name}")));
    };
    if let Some(class) = missing_class(resource, &set) {
        let state = resource.explain("Ready");
        return Ok(Some(format!("the operator to give new claims {class} ({state})")));
    }

    let pods = resource.members().await?;
    let peers = Peers::of(&set, &pods);
    let refill = Option::<RefillStatus>::deserialize(&resource.object["status"]["refill"])?;
    let copies = missing_copies(pod, &refill.unwrap_or_default(), &peers);
    Ok(copies.map(|why| format!("{why}: {pod} may have the last copy of some data")))
}

/// The class of the spec, unless new claims of this StatefulSet get it.
fn missing_class(resource: &Resource, set: &StatefulSet) -> Option<String> {
    let spec = &resource.object["spec"];
    let is_router = name(set) == format!("{}-router", resource.name());
    let of_router = spec["router"]["storage"]["storageClassName"].as_str().filter(|_| is_router);
    let wanted = of_router.or(spec["storage"]["storageClassName"].as_str());

    let template = set.spec.as_ref()?.volume_claim_templates.as_ref()?.first()?;
    let given = template.spec.as_ref()?.storage_class_name.as_deref();
    (given != wanted).then(|| wanted.map_or("the default class".into(), |class| format!("the class {class}")))
}

/// The members of a StatefulSet that may lose their copies.
#[derive(Debug, Default)]
struct Peers {
    /// They may return with empty volumes.
    down: Vec<String>,
    marked: Vec<String>,
}

impl Peers {
    fn of(set: &StatefulSet, pods: &[Pod]) -> Self {
        let mut peers = Self::default();
        for ordinal in 0..set.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(0) {
            let member = format!("{}-{ordinal}", name(set));
            match pods.iter().find(|pod| name(*pod) == member && is_ready(pod)) {
                None => peers.down.push(member),
                Some(pod) if is_marked(pod) => peers.marked.push(member),
                Some(_) => {}
            }
        }
        peers
    }
}

fn is_marked(pod: &Pod) -> bool {
    pod.metadata.annotations.as_ref().is_some_and(|annotations| annotations.contains_key(MARK))
}

fn missing_copies(pod: &str, refill: &RefillStatus, peers: &Peers) -> Option<String> {
    // Its volume may be lost, and the others may be down for that reason.
    let is_down = peers.down.iter().any(|member| member == pod);
    let (own, others): (Vec<&str>, Vec<&str>) =
        refill.members.iter().map(String::as_str).partition(|member| *member == pod);
    if is_down && !own.is_empty() {
        return None;
    }

    if !others.is_empty() && !refill.stuck {
        return Some(format!("the copies of {}", others.join(", ")));
    }
    if is_down {
        return None;
    }
    if let Some(other) = peers.marked.iter().find(|member| *member != pod) {
        return Some(format!("`replace-volume {other}` (if it was interrupted, delete that pod)"));
    }
    (!peers.down.is_empty()).then(|| format!("{} to become ready", peers.down.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(pods: &[&str]) -> Vec<String> {
        pods.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_replacement_waits_while_the_volume_may_have_a_last_copy() {
        type Pods = &'static [&'static str];
        let cases: [(Pods, bool, Pods, Option<&str>); 9] = [
            (&[], false, &[], None),
            (&["files-1"], false, &[], Some("the copies of files-1")),
            (&["files-1"], true, &[], None),
            (&["files-0"], false, &[], None),
            (&["files-0", "files-1"], false, &[], Some("the copies of files-1")),
            (&[], false, &["files-1"], Some("files-1 to become ready")),
            (&["files-1"], false, &["files-0"], Some("the copies of files-1")),
            // Without a quorum, a lost volume is replaced, or an old one attached again.
            (&[], false, &["files-0", "files-1"], None),
            (&["files-0", "files-1"], false, &["files-0", "files-1", "files-2"], None),
        ];
        for (refilling, stuck, down, expected) in cases {
            let refill = RefillStatus { members: names(refilling), stuck, ..RefillStatus::default() };
            let peers = Peers { down: names(down), ..Peers::default() };
            assert_eq!(
                missing_copies("files-0", &refill, &peers).as_deref(),
                expected,
                "{refill:?} {down:?}"
            );
        }
    }

    #[test]
    fn only_the_mark_of_another_pod_holds_up_a_replacement() {
        let waits = |marked: &[&str]| {
            let peers = Peers { marked: names(marked), ..Peers::default() };
            missing_copies("demo-0", &RefillStatus::default(), &peers).is_some()
        };
        assert!(!waits(&["demo-0"]));
        assert!(waits(&["demo-0", "demo-2"]));
    }
}
