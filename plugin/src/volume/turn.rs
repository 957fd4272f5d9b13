//! When a volume may be replaced: new claims get the class of the spec, and the other members have their copies and a
//! quorum.
//!
//! Two commands may wait for the same event. So each [marks](mark) its pod, and looks again before it goes on. At least
//! one of them then sees the other's mark, and takes its own back.

use anyhow::{Result, anyhow};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use quartet_crds::sharded_database::ShardedDatabaseSpec;
use quartet_crds::storage_cluster::RefillStatus;
use serde::Deserialize;

use super::{mark, set_of};
use crate::dialog::Step;
use crate::kubectl::{Kubectl, is_forbidden, list};
use crate::objects::{is_ready, name};
use crate::resource::{Kind, Resource};

enum Obstacle {
    WaitFor(String),
    Refusal(String),
}

/// Ends with the pod marked, if it is this pod's turn. `was_up`: it was ready when the command began.
pub(super) async fn take(resource: &Resource, pod: &str, was_up: bool) -> Result<Step> {
    Ok(match Box::pin(mark_if_free(resource, pod, was_up)).await {
        Ok(None) => Step::Break(Ok(format!("Replacing the volume of {pod}."))),
        Ok(Some(Obstacle::WaitFor(what))) => {
            Step::Continue(format!("Waiting for {what}. --accept-loss does not wait."))
        }
        Ok(Some(Obstacle::Refusal(why))) => Step::Break(Err(anyhow!("nothing was changed: {why}"))),
        Err(error) if is_forbidden(&error) => Step::Break(Err(error.context("nothing was changed"))),
        Err(error) => return Err(error),
    })
}

/// The members of a SyncCluster or StorageCluster that vote and answer.
pub(super) fn voters(resource: &Resource) -> usize {
    let members = list(&resource.object["status"]["members"]).iter();
    members.filter(|member| member["voter"] == true || member["role"] == "Voter").count()
}

async fn mark_if_free(resource: &Resource, pod: &str, was_up: bool) -> Result<Option<Obstacle>> {
    if let Some(found) = Box::pin(obstacle(resource, pod, was_up)).await? {
        return Ok(Some(found));
    }

    mark::set(&resource.kubectl, pod, true).await?;
    let again = Box::pin(obstacle(resource, pod, was_up)).await;
    if !matches!(again, Ok(None)) {
        mark::set(&resource.kubectl, pod, false).await?;
    }
    again
}

async fn obstacle(resource: &Resource, pod: &str, was_up: bool) -> Result<Option<Obstacle>> {
    let set_name = set_of(pod);
    let pods = resource.members().await?;
    let is_up = pods.iter().any(|live| name(live) == pod && is_ready(live));
    // Less is checked for a pod that is down. A restart during the wait must not have that effect.
    if was_up && !is_up {
        return Ok(Some(Obstacle::WaitFor(format!("{pod} to become ready again"))));
    }
    if is_up && let Some(found) = obstacle_of_ready_pod(resource) {
        return Ok(Some(found));
    }

    let mut members = members_in_spec(resource, set_name)?;
    match resource.kubectl.find::<StatefulSet>("statefulset", set_name).await {
        Ok(Some(set)) => {
            if let Some(class) = missing_class(resource, &set) {
                let state = resource.explain("Ready");
                return Ok(Some(Obstacle::WaitFor(format!(
                    "the operator to give new claims {class} ({state})"
                ))));
            }
            let present = set.spec.and_then(|spec| spec.replicas).unwrap_or(0);
            // A GaleraCluster may restart its only member before it adds the next.
            members = if present == 1 { members } else { present };
        }
        Ok(None) => {
            return Ok(Some(Obstacle::WaitFor(format!("the operator to create the StatefulSet {set_name}"))));
        }
        Err(error) if !is_forbidden(&error) => return Err(error),
        // A resource that is Ready has the members of its spec. For a pod that is down, the others do not matter.
        Err(_) if resource.is_settled() || (!is_up && resource.is_observed()) => {}
        Err(_) => {
            return Ok(Some(Obstacle::Refusal(format!(
                "{resource} is not Ready, so its status does not prove that this is safe. Try again when it is, or \
                 ask for the permission to get statefulsets.apps"
            ))));
        }
    }

    let refill =
        Option::<RefillStatus>::deserialize(&resource.object["status"]["refill"])?.unwrap_or_default();
    if refill.growing_to.is_some() && !is_up && has_never_answered(resource, pod) {
        return Ok(None);
    }
    let peers = Peers::of(&resource.kubectl, set_name, members, &pods).await?;
    let copies = missing_copies(pod, &refill, &peers);
    Ok(copies.map(|why| Obstacle::WaitFor(format!("{why}: {pod} may have the last copy of some data"))))
}

/// A member with an empty volume is added by a quorum of the old voters, and one of two is none.
fn obstacle_of_ready_pod(resource: &Resource) -> Option<Obstacle> {
    if !resource.is_observed() {
        return Some(Obstacle::WaitFor("the operator to see the changed spec".to_owned()));
    }

    let members = list(&resource.object["status"]["members"]).len();
    if matches!(resource.kind, Kind::Sync | Kind::Storage) && members == 2 {
        return Some(Obstacle::Refusal(format!(
            "{resource} has two voters, and would lose its quorum. Set spec.replicas to 3 first, or use --accept-loss"
        )));
    }
    (voters(resource) == 2)
        .then(|| Obstacle::WaitFor(format!("a third voter ({})", resource.explain("Ready"))))
}

/// Such a member has no copies, and the growth may be waiting for it.
fn has_never_answered(resource: &Resource, pod: &str) -> bool {
    let mut members = list(&resource.object["status"]["members"]).iter();
    members.any(|member| member["name"] == pod && member["incarnation"].is_null())
}

fn members_in_spec(resource: &Resource, set_name: &str) -> Result<i32> {
    if resource.kind != Kind::Sharded {
        return Ok(i32::deserialize(&resource.object["spec"]["replicas"])?);
    }

    let spec: ShardedDatabaseSpec = resource.spec()?;
    Ok(if is_of_routers(resource, set_name) { spec.router.replicas } else { spec.replicas_per_shard + 1 })
}

fn is_of_routers(resource: &Resource, set_name: &str) -> bool {
    set_name == format!("{}-router", resource.name())
}

/// The class of the spec, unless new claims of this StatefulSet get it.
fn missing_class(resource: &Resource, set: &StatefulSet) -> Option<String> {
    let spec = &resource.object["spec"];
    let is_router = is_of_routers(resource, name(set));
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
    async fn of(kubectl: &Kubectl, set_name: &str, members: i32, pods: &[Pod]) -> Result<Self> {
        let mut peers = Self::default();
        for ordinal in 0..members {
            let member = format!("{set_name}-{ordinal}");
            match pods.iter().find(|pod| name(*pod) == member && is_ready(pod)) {
                None => peers.down.push(member),
                Some(pod) if mark::is_set(kubectl, pod).await? => peers.marked.push(member),
                Some(_) => {}
            }
        }
        Ok(peers)
    }
}

fn missing_copies(pod: &str, refill: &RefillStatus, peers: &Peers) -> Option<String> {
    // Its volume may be lost, and the others may be down for that reason.
    let is_down = peers.down.iter().any(|member| member == pod);
    let (own, others): (Vec<&str>, Vec<&str>) =
        refill.members.iter().map(String::as_str).partition(|member| *member == pod);
    if is_down && !own.is_empty() && refill.growing_to.is_none() {
        return None;
    }

    if !others.is_empty() && !refill.stuck {
        return Some(match refill.growing_to {
            Some(copies) => format!("{copies} copies of each file"),
            None => format!("the copies of {}", others.join(", ")),
        });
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
    fn while_the_files_get_more_copies_even_a_pod_that_is_down_may_have_the_last() {
        let members = names(&["files-0", "files-1", "files-2"]);
        let refill = RefillStatus { members, growing_to: Some(3), ..RefillStatus::default() };
        for down in [&[][..], &["files-0"]] {
            let peers = Peers { down: names(down), ..Peers::default() };
            assert_eq!(missing_copies("files-0", &refill, &peers).as_deref(), Some("3 copies of each file"));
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
