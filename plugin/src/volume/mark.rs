//! The mark of a pod whose volume is about to be replaced. It ends with its pod.
//!
//! It is an annotation of the pod. A user who may not patch pods annotates the PersistentVolume with the pod's UID.

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

use crate::kubectl::{Kubectl, is_forbidden};
use crate::objects::name;

const ANNOTATION: &str = "quartet.dev/replacing-volume";

pub(super) async fn set(kubectl: &Kubectl, pod: &str, is_marked: bool) -> Result<()> {
    let Some(uid) = kubectl.find::<Pod>("pod", pod).await?.map(|live| live.metadata.uid) else {
        return Ok(());
    };
    let patch = json!({"metadata": {"annotations": {ANNOTATION: uid.filter(|_| is_marked)}}});

    match kubectl.patch(&format!("pod/{pod}"), &patch).await {
        Err(error) if is_forbidden(&error) => match volume_of(kubectl, pod).await? {
            Some(volume) => kubectl.patch(&format!("pv/{}", name(&volume)), &patch).await,
            None => Ok(()),
        },
        patched => patched,
    }
}

pub(super) async fn is_set(kubectl: &Kubectl, pod: &Pod) -> Result<bool> {
    if annotation(&pod.metadata).is_some() {
        return Ok(true);
    }

    let uid = pod.metadata.uid.as_ref().context("a pod has no UID")?;
    // Without a volume, the replacement has begun since the pod was read.
    let volume = volume_of(kubectl, name(pod)).await?;
    Ok(volume.is_none_or(|volume| annotation(&volume.metadata) == Some(uid)))
}

fn annotation(metadata: &ObjectMeta) -> Option<&String> {
    metadata.annotations.as_ref()?.get(ANNOTATION)
}

async fn volume_of(kubectl: &Kubectl, pod: &str) -> Result<Option<PersistentVolume>> {
    let claim = kubectl.find::<PersistentVolumeClaim>("pvc", &format!("data-{pod}")).await?;
    match claim.and_then(|claim| claim.spec?.volume_name) {
        Some(volume) => kubectl.find("pv", &volume).await,
        None => Ok(None),
    }
}
