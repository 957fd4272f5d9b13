//! The resource that a scenario tests, of any kind. Code for a single kind is in the module of that kind.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::marker::PhantomData;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use futures::future::try_join_all;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::core::object::HasStatus;
use kube::{Api, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::faults::target::Target;
use crate::faults::volume::VolumeDir;
use crate::objects::MANAGER;
use crate::stage::{Stage, text_of};
use crate::wait::until;

/// One of Quartet's kinds.
pub trait Kind:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + HasStatus<Status: Clone + Serialize>
    + Clone
    + Debug
    + DeserializeOwned
{
    /// Maximum time from creation to Ready, when the images are loaded.
    const READY_DEADLINE: Duration;

    fn title() -> String {
        Self::kind(&()).into_owned()
    }
}

/// The fields that the statuses of all kinds have.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CommonStatus {
    observed_generation: Option<i64>,
    #[serde(default)]
    conditions: Vec<Condition>,
}

impl CommonStatus {
    pub fn of(status: &impl Serialize) -> Result<Self> {
        Ok(serde_json::from_value(serde_json::to_value(status)?)?)
    }

    pub fn condition(&self, kind: &str) -> Result<&Condition> {
        let mut all = self.conditions.iter();
        all.find(|condition| condition.type_ == kind).with_context(|| format!("no condition {kind} yet"))
    }
}

#[derive(Clone)]
pub struct Subject<K> {
    pub stage: Stage,
    pub name: String,
    /// The spec that the API server stored when it was applied, with all defaults.
    pub(crate) spec: Value,
    kind: PhantomData<K>,
}

impl<K: Kind> Subject<K> {
    /// Applies a complete spec. Fields that it omits get their defaults.
    pub async fn apply(stage: &Stage, name: &str, mut spec: Value) -> Result<Self> {
        if let Some(server) = stage.server.filter(|it| it.kind == K::title() && spec.get("version").is_none())
        {
            spec["version"] = json!(server.version);
        }
        let object = json!({
            "apiVersion": K::api_version(&()), "kind": K::kind(&()), "metadata": {"name": name}, "spec": spec,
        });
        let mut stored = stage.apply(&object.to_string()).await?.pop().context("nothing was applied")?;
        let spec = stored.data["spec"].take();
        Ok(Self { stage: stage.clone(), name: name.to_owned(), spec, kind: PhantomData })
    }

    /// Creates the resource, waits until it is Ready, and prints how long that took.
    pub async fn create(stage: &Stage, name: &str, spec: Value) -> Result<Self> {
        let started = Instant::now();
        let subject = Self::create_within(stage, name, spec, K::READY_DEADLINE).await?;
        println!("    {} Ready after {:.1?}", subject.title(), started.elapsed());
        Ok(subject)
    }

    /// Like `create`, with a longer deadline, for several resources at once or a busy cluster.
    pub async fn create_within(stage: &Stage, name: &str, spec: Value, deadline: Duration) -> Result<Self> {
        let subject = Self::apply(stage, name, spec).await?;
        subject.ready(deadline).await?;
        Ok(subject)
    }

    pub fn api(&self) -> Api<K> {
        self.stage.api()
    }

    /// Merges a patch into the spec.
    pub async fn change(&self, spec: Value) -> Result<()> {
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        let patch = Patch::Merge(json!({"spec": spec}));
        let changed = self.api().patch(&self.name, &parameters, &patch).await;
        changed.map(drop).with_context(|| format!("change {}", self.title()))
    }

    /// Deletes the resource and waits until it is gone. Its children may still exist.
    pub async fn delete(&self, deadline: Duration) -> Result<()> {
        self.api().delete(&self.name, &DeleteParams::background()).await?;
        until(&format!("{} to be deleted", self.title()), deadline, async || {
            ensure!(self.api().get_opt(&self.name).await?.is_none(), "it still exists");
            Ok(())
        })
        .await
    }

    /// Like `delete`, and also waits until its pods have ended.
    pub async fn delete_with_pods(&self, deadline: Duration) -> Result<()> {
        self.delete(deadline).await?;
        until(&format!("the pods of {} to end", self.title()), deadline, async || {
            let left = self.pods().await?.len();
            ensure!(left == 0, "{left} pods still exist");
            Ok(())
        })
        .await
    }

    pub async fn status(&self) -> Result<K::Status> {
        self.api().get(&self.name).await?.status().cloned().context("no status yet")
    }

    /// Waits until the status is of the current generation and `wanted` accepts it.
    pub async fn wait_status(
        &self,
        what: &str,
        deadline: Duration,
        mut wanted: impl FnMut(&K::Status) -> Result<()>,
    ) -> Result<K::Status> {
        until(&format!("{what} of {}", self.title()), deadline, async || {
            let live = self.api().get(&self.name).await?;
            let status = live.status().context("no status yet")?;
            let (common, generation) = (CommonStatus::of(status)?, live.meta().generation);
            let seen = common.observed_generation;
            ensure!(seen == generation, "the status is of generation {seen:?}, not {generation:?}");
            wanted(status).map_err(|error| match common.condition("Ready") {
                Ok(ready) => anyhow!("{error:#}; Ready={} {}: {}", ready.status, ready.reason, ready.message),
                Err(none) => anyhow!("{error:#}; {none}"),
            })?;
            Ok(status.clone())
        })
        .await
    }

    pub async fn ready(&self, deadline: Duration) -> Result<K::Status> {
        self.wait_status("Ready", deadline, |status| is(status, "Ready", "True", "AllMembersReady").map(drop))
            .await
    }

    /// Waits for a condition with this status and reason.
    pub async fn condition(
        &self,
        kind: &str,
        status: &str,
        reason: &str,
        deadline: Duration,
    ) -> Result<Condition> {
        let what = format!("{kind}={status} {reason}");
        let seen = self.wait_status(&what, deadline, |seen| is(seen, kind, status, reason).map(drop)).await?;
        is(&seen, kind, status, reason)
    }

    /// Like `condition`. Prints the condition's message and checks that it contains all `parts`.
    pub async fn condition_message(
        &self,
        kind: &str,
        status: &str,
        reason: &str,
        parts: &[&str],
        deadline: Duration,
    ) -> Result<()> {
        let message = self.condition(kind, status, reason, deadline).await?.message;
        println!("    {message}");
        let missing = parts.iter().find(|part| !message.contains(**part));
        ensure!(missing.is_none(), "the message does not contain {missing:?}: {message}");
        Ok(())
    }

    pub(crate) fn title(&self) -> String {
        format!("{} {}", K::title(), self.name)
    }

    /// Label selector of all its children.
    pub fn labels(&self) -> String {
        let kind = K::title().to_lowercase();
        format!("app.kubernetes.io/name={kind},app.kubernetes.io/instance={}", self.name)
    }

    pub async fn pods(&self) -> Result<Vec<Pod>> {
        self.stage.pods(&self.labels()).await
    }

    pub fn pod(&self, ordinal: u16) -> String {
        format!("{}-{ordinal}", self.name)
    }

    pub async fn target(&self, ordinal: u16) -> Result<Target> {
        self.stage.target(&self.pod(ordinal)).await
    }

    pub async fn targets(&self, replicas: u16) -> Result<Vec<Target>> {
        try_join_all((0..replicas).map(|ordinal| self.target(ordinal))).await
    }

    pub fn claim(&self, ordinal: u16) -> String {
        format!("data-{}-{ordinal}", self.name)
    }

    /// The member's volume on its host.
    pub async fn volume(&self, ordinal: u16) -> Result<VolumeDir> {
        self.volume_of(&self.pod(ordinal)).await
    }

    pub async fn volume_of(&self, pod: &str) -> Result<VolumeDir> {
        VolumeDir::find(&self.stage.client, &self.stage.namespace, &format!("data-{pod}")).await
    }

    pub async fn secret_value(&self, secret: &str, key: &str) -> Result<String> {
        text_of(&self.stage.api::<Secret>().get(secret).await?, key)
    }

    /// UIDs of the PersistentVolumeClaims by name.
    pub async fn claims(&self) -> Result<BTreeMap<String, String>> {
        let claims = self.stage.api::<PersistentVolumeClaim>();
        let listed = claims.list(&ListParams::default().labels(&self.labels())).await?;
        let uid = |claim: PersistentVolumeClaim| (claim.name_any(), claim.uid().unwrap_or_default());
        Ok(listed.items.into_iter().map(uid).collect())
    }
}

/// Returns the condition if it has this status and reason. Otherwise the error contains the actual ones.
pub fn is(status: &impl Serialize, kind: &str, wanted: &str, reason: &str) -> Result<Condition> {
    let status = CommonStatus::of(status)?;
    let condition = status.condition(kind)?;
    let generation = condition.observed_generation;
    ensure!(generation == status.observed_generation, "{kind} is of generation {generation:?}");
    let Condition { status: now, reason: why, message, .. } = condition;
    ensure!(now == wanted && why == reason, "{kind}={now} {why}: {message}");
    Ok(condition.clone())
}

#[cfg(test)]
mod tests {
    use quartet_crds::sync_cluster::SyncClusterStatus;

    use super::*;

    #[test]
    fn a_condition_of_an_older_generation_is_ignored() {
        let status = |generation: i64| -> SyncClusterStatus {
            serde_json::from_value(json!({
                "observedGeneration": 2, "conditions": [{
                    "type": "Ready", "status": "True", "reason": "AllMembersReady", "message": "",
                    "observedGeneration": generation, "lastTransitionTime": "2026-01-01T00:00:00Z",
                }],
            }))
            .unwrap()
        };
        assert!(is(&status(2), "Ready", "True", "AllMembersReady").is_ok());
        assert!(is(&status(2), "Ready", "True", "Hibernated").is_err());
        assert!(is(&status(1), "Ready", "True", "AllMembersReady").is_err());
        assert!(is(&status(2), "Accepted", "True", "SpecAccepted").is_err());
    }
}
