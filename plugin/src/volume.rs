//! `replace-volume`. It never deletes a volume: the claim goes only after its volume is set to `Retain`.

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use quartet_crds::storage_cluster::{RefillStatus, StorageClusterSpec};
use serde::Deserialize;
use serde_json::json;

use crate::dialog::{Dialog, Step, step};
use crate::kubectl::Kubectl;
use crate::objects::{is_ready, name};
use crate::resource::{Kind, Resource};

pub(crate) async fn replace(kubectl: &Kubectl, dialog: &Dialog, pod: &str, accept_loss: bool) -> Result<()> {
    let claim_name = format!("data-{pod}");
    let find_claim = async || kubectl.find::<PersistentVolumeClaim>("pvc", &claim_name).await;
    let claim = find_claim()
        .await?
        .with_context(|| format!("{pod} has no volume: PersistentVolumeClaim {claim_name} not found"))?;
    let resource = Resource::of(kubectl, &claim).await?;
    dialog.confirm(&consequences(&resource, pod).await?)?;
    if resource.kind == Kind::Storage && !accept_loss {
        dialog
            .until(&resource, "nothing was changed", async |now: &Resource| check_copies(now, pod).await)
            .await?;
    }

    let current = find_claim()
        .await?
        .filter(|current| current.metadata.uid == claim.metadata.uid)
        .with_context(|| format!("{claim_name} was replaced meanwhile; nothing was changed"))?;
    if let Some(volume) = current.spec.and_then(|spec| spec.volume_name) {
        keep(kubectl, &volume).await.context("cannot keep the old volume, so nothing was changed")?;
    }

    let old_uid = kubectl.find::<Pod>("pod", pod).await?.and_then(|old| old.metadata.uid);
    kubectl.run(&["delete", &format!("pvc/{claim_name}"), "--wait=false"]).await?;
    let deleted = kubectl.run(&["delete", &format!("pod/{pod}"), "--wait=false", "--ignore-not-found"]).await;
    deleted.with_context(|| format!("the claim is being deleted; to finish, delete pod {pod}"))?;

    let check = async |now: &Resource| {
        let new = kubectl.find::<Pod>("pod", pod).await?;
        let is_back = new.is_some_and(|new| new.metadata.uid != old_uid && is_ready(&new));
        Ok(step(now, is_back && now.is_ready(), format!("{pod} has another volume, and {now} is Ready.")))
    };
    dialog.wait(&resource, check).await
}

async fn check_copies(resource: &Resource, pod: &str) -> Result<Step> {
    let refill =
        Option::<RefillStatus>::deserialize(&resource.object["status"]["refill"])?.unwrap_or_default();
    let pods = resource.members().await?;
    let members = resource.status.members.iter().map(|member| member.name.as_str());
    let down: Vec<&str> = members
        .filter(|member| !pods.iter().any(|other| name(other) == *member && is_ready(other)))
        .collect();

    Ok(match obstacle(pod, &refill, &down) {
        Some(why) => Step::Continue(format!(
            "Waiting for {why}: {pod} may have the last copy of some files. --accept-loss does not wait."
        )),
        None => Step::Break(Ok(format!("Replacing the volume of {pod}."))),
    })
}

/// What the replacement of a volume waits for. `down`: the members that are not ready.
fn obstacle(pod: &str, refill: &RefillStatus, down: &[&str]) -> Option<String> {
    // Its volume may be lost, and the others may be down for that reason.
    let is_down = down.contains(&pod);
    let (own, others): (Vec<&str>, Vec<&str>) =
        refill.members.iter().map(String::as_str).partition(|member| *member == pod);
    if is_down && !own.is_empty() {
        return None;
    }

    if !others.is_empty() && !refill.stuck {
        return Some(format!("the copies of {}", others.join(", ")));
    }
    // They may return with empty volumes.
    (!is_down && !down.is_empty()).then(|| format!("{} to become ready", down.join(", ")))
}

async fn keep(kubectl: &Kubectl, volume: &str) -> Result<()> {
    if kubectl.find::<PersistentVolume>("pv", volume).await?.is_some() {
        kubectl
            .patch(&format!("pv/{volume}"), &json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}))
            .await?;
        println!("PersistentVolume {volume} is kept until you delete it.");
    }
    Ok(())
}

async fn consequences(resource: &Resource, pod: &str) -> Result<String> {
    let mut lines =
        vec![format!("{pod} of {resource} restarts with an empty volume. The old volume is kept.")];

    let set = |pod: &str| pod.rsplit_once('-').map(|(set, _)| set.to_owned());
    let mut peers = resource.members().await?;
    peers.retain(|peer| name(peer) != pod && set(name(peer)) == set(pod));
    let down: Vec<_> = peers.iter().filter(|peer| !is_ready(peer)).map(name).collect();
    if peers.is_empty() {
        lines.push("WARNING: no other pod has a copy. All its data will be missing.".to_owned());
    } else if !down.is_empty() {
        lines.push(format!(
            "WARNING: {} not ready. The quorum or the only copy of some data may be lost.",
            down.join(", ")
        ));
    } else if resource.has_primary(pod) {
        lines.push(
            "WARNING: it is a primary. Writes that no replica has may be lost. Promote a replica first."
                .to_owned(),
        );
    } else {
        lines.push("It receives its data from the others.".to_owned());
    }

    if resource.kind == Kind::Storage {
        let copies = resource.spec::<StorageClusterSpec>()?.copies;
        let setting = copies.map(|copies| format!("; spec.copies is {copies}")).unwrap_or_default();
        lines.push(format!("Files without another copy will be missing{setting}."));
    }
    if !resource.is_ready() {
        lines.push(format!("The resource is not Ready. {}", resource.explain("Ready")));
    }
    Ok(lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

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
            let members = refilling.iter().map(ToString::to_string).collect();
            let refill = RefillStatus { members, stuck, ..RefillStatus::default() };
            assert_eq!(obstacle("files-0", &refill, down).as_deref(), expected, "{refill:?} {down:?}");
        }
    }
}
