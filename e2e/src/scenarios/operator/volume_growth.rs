//! Larger volumes: refused if the StorageClass does not allow expansion, requested otherwise.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Service};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{DeleteParams, ListParams, PostParams};
use kube::core::ObjectMeta;
use kube::{Api, ResourceExt};
use quartet_crds::galera_cluster::GaleraCluster;
use quartet_crds::sync_cluster::SyncCluster;
use serde_json::{Value, json};

use crate::stage::Stage;
use crate::subject::{Kind, Subject, is};
use crate::wait::until;

const DELETION_DEADLINE: Duration = Duration::from_secs(90);
const SOON: Duration = Duration::from_secs(20);
/// Additional time, because several resources are created at once.
const ADDITIONAL: Duration = Duration::from_secs(30);

/// The size of a volume before and after.
#[derive(Clone, Copy)]
struct Sizes {
    small: &'static str,
    large: &'static str,
}

pub(super) async fn of_sync_cluster(stage: Stage) -> Result<()> {
    let spec = json!({"replicas": 1});
    growth::<SyncCluster>(stage, spec, Sizes { small: "64Mi", large: "128Mi" }).await
}

pub(crate) async fn of_galera_cluster(stage: Stage) -> Result<()> {
    let spec = json!({"replicas": 1, "proxy": {"replicas": 1}});
    growth::<GaleraCluster>(stage, spec, Sizes { small: "1Gi", large: "2Gi" }).await
}

async fn growth<K: Kind>(stage: Stage, spec: Value, sizes: Sizes) -> Result<()> {
    // StorageClasses have no namespace, so each scenario needs its own.
    let class = |what: &str| format!("{}-{what}", stage.namespace);
    let (fixed, expandable) = (class("fixed"), class("expandable"));
    copy_default_class(&stage, &fixed, None).await?;
    copy_default_class(&stage, &expandable, Some(true)).await?;
    let on = |class: &str| {
        let mut spec = spec.clone();
        spec["storage"] = json!({"size": sizes.small, "storageClassName": class});
        spec["deletionPolicy"] = json!("Delete");
        spec
    };
    let (refused, growing) = tokio::try_join!(
        refused::<K>(&stage, on(&fixed), sizes),
        grown::<K>(&stage, on(&expandable), sizes)
    )?;
    for subject in [refused, growing] {
        subject.delete(DELETION_DEADLINE).await?;
    }
    for class in [fixed, expandable] {
        Api::<StorageClass>::all(stage.client.clone()).delete(&class, &DeleteParams::default()).await?;
    }
    Ok(())
}

async fn refused<K: Kind>(stage: &Stage, spec: Value, sizes: Sizes) -> Result<Subject<K>> {
    let ready = K::READY_DEADLINE + ADDITIONAL;
    let subject = Subject::create_within(stage, "fixed", spec, ready).await?;
    subject.change(json!({"storage": {"size": sizes.large}})).await?;
    subject
        .condition_message("Accepted", "False", "StorageNotExpandable", &["spec.storage.size"], SOON)
        .await?;
    ensure!(size(&subject).await? == sizes.small, "the claim was changed");
    // The last accepted spec stays in effect.
    let services = stage.api::<Service>();
    let before = services.get("fixed").await?.uid();
    services.delete("fixed", &DeleteParams::default()).await?;
    until("the Service to be recreated", SOON, async || {
        let live = services.get("fixed").await?.uid();
        ensure!(live != before, "it is not deleted yet");
        Ok(())
    })
    .await?;
    // The solution that the condition's message describes.
    subject.change(json!({"storage": {"size": sizes.small}})).await.context("revert the size")?;
    subject.ready(ready).await?;
    Ok(subject)
}

async fn grown<K: Kind>(stage: &Stage, spec: Value, sizes: Sizes) -> Result<Subject<K>> {
    let subject = Subject::create_within(stage, "grows", spec, K::READY_DEADLINE + ADDITIONAL).await?;
    subject.change(json!({"storage": {"size": sizes.large}})).await?;
    until("the claim to request the new size", SOON, async || {
        let size = size(&subject).await?;
        ensure!(size == sizes.large, "it requests {size}");
        Ok(())
    })
    .await?;
    subject.condition("Accepted", "True", "SpecAccepted", SOON).await?;
    // With a fast driver, the volume may have grown already.
    subject
        .wait_status("growing volumes", SOON, |status| {
            is(status, "Progressing", "True", "ResizingVolumes")
                .or_else(|_| is(status, "Ready", "True", "AllMembersReady"))
                .map(drop)
        })
        .await?;
    Ok(subject)
}

async fn size<K: Kind>(subject: &Subject<K>) -> Result<String> {
    let claim = subject.stage.api::<PersistentVolumeClaim>().get(&subject.claim(0)).await?;
    let requests = claim.spec.and_then(|spec| spec.resources?.requests);
    let size = requests.and_then(|requests| Some(requests.get("storage")?.0.clone()));
    size.context("the claim requests no storage")
}

/// Copies the default StorageClass under another name, with or without volume expansion.
pub(crate) async fn copy_default_class(stage: &Stage, name: &str, expansion: Option<bool>) -> Result<()> {
    let classes = Api::<StorageClass>::all(stage.client.clone());
    if classes.get_opt(name).await?.is_some() {
        // Left by a failed run.
        classes.delete(name, &DeleteParams::default()).await?;
    }
    let default = classes.list(&ListParams::default()).await?.items.into_iter().find(|class| {
        class.annotations().get("storageclass.kubernetes.io/is-default-class").is_some_and(|is| is == "true")
    });
    let class = StorageClass {
        metadata: ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() },
        allow_volume_expansion: expansion,
        ..default.context("the cluster has no default StorageClass")?
    };
    classes.create(&PostParams::default(), &class).await?;
    Ok(())
}
