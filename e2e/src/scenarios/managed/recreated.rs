//! Resources that are created again on what is left of them.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use super::all_kinds::{AllKinds, Data, READY_DEADLINE};
use crate::sharded_database::Cluster;
use crate::stage::Stage;
use crate::subject::{Kind, Subject};
use crate::wait::until;

pub(super) async fn adopted(stage: Stage) -> Result<()> {
    let all = AllKinds::apply(&stage, &json!({})).await?;
    let data = Box::pin(Data::fill(&all)).await?;
    let password = all.sharded.secret_value("store-app", "password").await?;
    let credentials = stage.credentials("demo").await?;

    orphan(&all.sync).await?;
    orphan(&all.storage).await?;
    orphan(&all.galera).await?;
    orphan(&all.sharded).await?;
    AllKinds::apply(&stage, &json!({})).await?.ready().await?;
    ensure!(all.sharded.secret_value("store-app", "password").await? == password, "the password has changed");
    ensure!(stage.credentials("demo").await? == credentials, "the token has changed");
    Box::pin(data.check()).await
}

async fn orphan<K: Kind>(subject: &Subject<K>) -> Result<()> {
    subject.api().delete(&subject.name, &DeleteParams::orphan()).await?;
    until("the resource to be deleted", READY_DEADLINE, async || {
        ensure!(subject.api().get_opt(&subject.name).await?.is_none(), "it still exists");
        Ok(())
    })
    .await
}

pub(super) async fn elsewhere(stage: Stage) -> Result<()> {
    let first = Stage::create(stage.client.clone(), "managed-volumes-first", stage.images.clone()).await?;
    let all = AllKinds::apply(&first, &json!({})).await?;
    let mut data = Box::pin(Data::fill(&all)).await?;
    all.delete_with_pods().await?;
    for claim in first.api::<PersistentVolumeClaim>().list(&ListParams::default()).await? {
        hand_over(&claim, &stage).await?;
    }
    first.clear().await?;

    let mut too_small = all.sharded.spec.clone();
    (too_small["shards"], too_small["sharding"]) = (json!(1), json!([]));
    let refused = Cluster::apply(&stage, "store", too_small).await?;
    refused.condition_message("Ready", "False", "SpecInvalid", &["spec.shards"], READY_DEADLINE).await?;
    refused.delete_with_pods(READY_DEADLINE).await?;
    data.all = AllKinds::apply(&stage, &json!({})).await?;
    data.all.ready().await?;
    Box::pin(data.check()).await
}

/// Binds the claim's volume to a new claim that has only its labels.
async fn hand_over(claim: &PersistentVolumeClaim, to: &Stage) -> Result<()> {
    let volume =
        claim.spec.as_ref().and_then(|spec| spec.volume_name.as_ref()).context("a claim has no volume")?;
    let reserved: Value =
        json!({"spec": {"claimRef": {"namespace": to.namespace, "uid": null, "resourceVersion": null}}});
    Api::<PersistentVolume>::all(to.client.clone())
        .patch(volume, &PatchParams::default(), &Patch::Merge(reserved))
        .await?;
    let metadata = json!({"name": claim.name_any(), "labels": claim.labels()});
    let copy = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": claim.spec});
    to.apply(&copy.to_string()).await.map(drop)
}
