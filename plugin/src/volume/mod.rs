//! `replace-volume`. It never deletes a volume: the claim goes only after its volume is set to `Retain`.

mod mark;
mod turn;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use quartet_crds::storage_cluster::StorageClusterSpec;
use serde_json::json;

use crate::dialog::{Dialog, step};
use crate::kubectl::Kubectl;
use crate::objects::{is_ready, name};
use crate::resource::{Kind, Resource};
use crate::status;

pub(crate) async fn replace(kubectl: &Kubectl, dialog: &Dialog, pod: &str, accept_loss: bool) -> Result<()> {
    let claim_name = format!("data-{pod}");
    let claim = kubectl
        .find::<PersistentVolumeClaim>("pvc", &claim_name)
        .await?
        .with_context(|| format!("{pod} has no volume: PersistentVolumeClaim {claim_name} not found"))?;
    let resource = Resource::of(kubectl, &claim).await?;
    let was_up = kubectl.find::<Pod>("pod", pod).await?.is_some_and(|live| is_ready(&live));
    dialog.confirm(&consequences(&resource, pod).await?)?;
    if !accept_loss {
        let take_turn = async |now: &Resource| turn::take(now, pod, was_up).await;
        dialog.until(&resource, "nothing was changed", take_turn).await?;
    }

    if let Err(error) = keep_volume(kubectl, &claim).await {
        mark::set(kubectl, pod, false).await?;
        return Err(error.context("nothing was changed"));
    }

    let old_uid = kubectl.find::<Pod>("pod", pod).await?.and_then(|old| old.metadata.uid);
    kubectl.run(&["delete", &format!("pvc/{claim_name}"), "--wait=false"]).await?;
    let deleted = kubectl.run(&["delete", &format!("pod/{pod}"), "--wait=false", "--ignore-not-found"]).await;
    deleted.with_context(|| format!("the claim is being deleted; to finish, delete pod {pod}"))?;

    let check = async |now: &Resource| {
        let new = kubectl.find::<Pod>("pod", pod).await?;
        let is_back = new.is_some_and(|new| new.metadata.uid != old_uid && is_ready(&new));
        let done = if now.is_ready() {
            format!("{pod} has another volume, and {now} is Ready.")
        } else {
            format!("{pod} has another volume, but {now} is not Ready. {}", now.explain("Ready"))
        };
        Ok(step(now, is_back && now.is_settled(), done))
    };
    dialog.wait(&resource, check).await
}

/// Keeps the volume of the claim that the user has agreed to replace.
async fn keep_volume(kubectl: &Kubectl, agreed: &PersistentVolumeClaim) -> Result<()> {
    let current = kubectl
        .find::<PersistentVolumeClaim>("pvc", name(agreed))
        .await?
        .filter(|current| current.metadata.uid == agreed.metadata.uid)
        .with_context(|| format!("{} was replaced meanwhile", name(agreed)))?;
    let Some(volume) = current.spec.and_then(|spec| spec.volume_name) else { return Ok(()) };

    keep(kubectl, &volume).await.context("cannot keep the old volume")
}

/// The name of a pod's StatefulSet.
fn set_of(pod: &str) -> &str {
    pod.rsplit_once('-').map_or(pod, |(set, _)| set)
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

    let mut peers = resource.members().await?;
    peers.retain(|peer| name(peer) != pod && set_of(name(peer)) == set_of(pod));
    let down: Vec<_> = peers.iter().filter(|peer| !is_ready(peer)).map(name).collect();
    if resource.is_standby() && resource.shard_of(pod).is_some() && pod.ends_with("-0") {
        lines.push(
            "WARNING: it has the standby's only copy of this shard. The standby cannot be promoted until the \
             shard is restored from the bucket again."
                .to_owned(),
        );
    } else if peers.is_empty() {
        lines.push("WARNING: no other pod has a copy. All its data will be missing.".to_owned());
    } else if !down.is_empty() {
        lines.push(format!(
            "WARNING: {} not ready. The quorum or the only copy of some data may be lost.",
            down.join(", ")
        ));
    } else if turn::voters(resource) == 2 {
        lines.push("WARNING: only two members vote, and the quorum needs both.".to_owned());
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
        let setting = copies.map_or_default(|copies| format!("; spec.copies is {copies}"));
        lines.push(format!("Files without another copy will be missing{setting}."));
    }
    if !resource.is_ready() {
        lines.push(format!("The resource is not Ready. {}", resource.explain("Ready")));
    }
    // It may say that the volume has the only good copy.
    lines.extend(status::problem(resource));
    Ok(lines.join("\n"))
}
