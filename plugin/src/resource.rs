//! A resource of any kind, and the objects that belong to it.

use std::fmt;

use anyhow::{Context, Result, ensure};
use k8s_openapi::Metadata;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use quartet_crds::common::{BackupStatus, CommonSpec, TlsStatus};
use quartet_crds::conditions::holds_apart_from_findings;
use quartet_crds::sharded_database::ShardStatus;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::kubectl::{Kubectl, text};
use crate::objects::{label, name};

const KIND_LABEL: &str = "app.kubernetes.io/name";
const NAME_LABEL: &str = "app.kubernetes.io/instance";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Sync,
    Storage,
    Galera,
    Sharded,
}

impl Kind {
    /// The short and the full name.
    fn names(self) -> [&'static str; 2] {
        match self {
            Self::Sync => ["sync", "synccluster"],
            Self::Storage => ["storage", "storagecluster"],
            Self::Galera => ["galera", "galeracluster"],
            Self::Sharded => ["sharded", "shardeddatabase"],
        }
    }

    fn parse(given: &str) -> Option<Self> {
        let singular = given.trim_end_matches(".quartet.dev").trim_end_matches('s');
        [Self::Sync, Self::Storage, Self::Galera, Self::Sharded]
            .into_iter()
            .find(|it| it.names().contains(&singular))
    }

    /// With the group, because other operators have kinds of the same name.
    fn path(self, name: &str) -> String {
        format!("{}s.quartet.dev/{name}", self.names()[1])
    }
}

pub(crate) struct Resource {
    pub(crate) kubectl: Kubectl,
    pub(crate) kind: Kind,
    pub(crate) metadata: ObjectMeta,
    pub(crate) status: Status,
    /// The whole resource, for showing it with the fields that only a newer operator knows.
    pub(crate) object: Value,
}

/// The fields of a status that the plugin acts on. A kind leaves out those that it does not have.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Status {
    observed_generation: Option<i64>,
    conditions: Vec<Condition>,
    pub(crate) member_summary: String,
    pub(crate) members: Vec<Member>,
    shards: Vec<ShardStatus>,
    pub(crate) tls: Option<TlsStatus>,
    pub(crate) open: bool,
    #[serde(flatten)]
    pub(crate) backup: BackupStatus,
}

#[derive(Deserialize)]
pub(crate) struct Member {
    pub(crate) name: String,
    /// The value for `recovery.bootstrapFrom`.
    pub(crate) position: Option<String>,
}

/// What kubectl prints for a selector.
#[derive(Deserialize)]
struct List<T> {
    items: Vec<T>,
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}", text(&self.object["kind"]), self.namespace(), self.name())
    }
}

impl Resource {
    /// `given`: `KIND/NAME`.
    pub(crate) async fn find(kubectl: &Kubectl, given: &str) -> Result<Self> {
        let lower = given.trim().to_lowercase();
        let parsed = lower.split_once('/').and_then(|(kind, name)| Some((Kind::parse(kind)?, name)));
        let (kind, name) = parsed.with_context(|| {
            format!(
                "{given:?} must be KIND/NAME, and KIND one of synccluster, storagecluster, galeracluster and \
                 shardeddatabase; `kubectl get quartet` lists the resources"
            )
        })?;
        Self::read(kubectl, kind, kubectl.json(&["get", &kind.path(name)]).await?)
    }

    pub(crate) fn read(kubectl: &Kubectl, kind: Kind, object: Value) -> Result<Self> {
        let metadata = ObjectMeta::deserialize(&object["metadata"])?;
        let status = Option::<Status>::deserialize(&object["status"])
            .context("cannot read the status; use the plugin of the operator's version")?;
        Ok(Self { kubectl: kubectl.clone(), kind, metadata, status: status.unwrap_or_default(), object })
    }

    /// The resource that a pod or claim belongs to.
    pub(crate) async fn of(kubectl: &Kubectl, child: &impl Metadata<Ty = ObjectMeta>) -> Result<Self> {
        let [kind, owner] = [KIND_LABEL, NAME_LABEL].map(|key| label(child, key).unwrap_or_default());
        ensure!(
            Kind::parse(kind).is_some_and(|it| it.names()[1] == kind),
            "{} is not managed by Quartet",
            name(child)
        );
        Self::find(kubectl, &format!("{kind}/{owner}")).await
    }

    /// None if it was deleted.
    pub(crate) async fn reload(&self) -> Result<Option<Self>> {
        let object: Option<Value> = self.kubectl.json(&["get", &self.path(), "--ignore-not-found"]).await?;
        let current = object.map(|object| Self::read(&self.kubectl, self.kind, object)).transpose()?;
        Ok(current.filter(|current| current.metadata.uid == self.metadata.uid))
    }

    /// Whether there is a resource of this kind and name.
    pub(crate) async fn exists(&self) -> Result<bool> {
        let found: Option<Value> = self.kubectl.json(&["get", &self.path(), "--ignore-not-found"]).await?;
        Ok(found.is_some())
    }

    /// Fails if it exists. Returns it as it was stored.
    pub(crate) async fn create(&self) -> Result<Self> {
        let manifest = tempfile::NamedTempFile::new()?;
        serde_json::to_writer(manifest.as_file(), &self.object)?;

        let file = format!("--filename={}", manifest.path().display());
        Self::read(&self.kubectl, self.kind, self.kubectl.json(&["create", &file]).await?)
    }

    /// `KIND/NAME` for kubectl.
    pub(crate) fn path(&self) -> String {
        self.kind.path(self.name())
    }

    pub(crate) fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    pub(crate) fn namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    /// `T`: [`CommonSpec`], or the spec of this kind. Read on demand, so that `status` and `report` work with any spec.
    pub(crate) fn spec<T: DeserializeOwned>(&self) -> Result<T> {
        T::deserialize(&self.object["spec"]).with_context(|| format!("cannot read the spec of {self}"))
    }

    /// Whether it is a standby whose promotion is not complete.
    pub(crate) fn is_standby(&self) -> bool {
        self.status.backup.standby().is_some()
    }

    /// Whether the status describes the current spec.
    pub(crate) fn is_observed(&self) -> bool {
        self.status.observed_generation == self.metadata.generation
    }

    /// For what is shown. Commands wait for [`Self::is_settled`].
    pub(crate) fn is_ready(&self) -> bool {
        self.holds("Ready") && self.is_settled()
    }

    /// Whether it is Ready apart from the findings of its members, which a command may be about to cure.
    pub(crate) fn is_settled(&self) -> bool {
        self.condition("Ready").is_some_and(holds_apart_from_findings)
            && self.is_observed()
            && self.metadata.deletion_timestamp.is_none()
    }

    /// Whether it is Available apart from the findings of its members.
    pub(crate) fn has_quorum(&self) -> bool {
        self.condition("Available").is_some_and(holds_apart_from_findings)
    }

    pub(crate) fn holds(&self, condition: &str) -> bool {
        self.condition(condition).is_some_and(|condition| condition.status == "True")
    }

    /// The reason and the message of a condition.
    pub(crate) fn explain(&self, condition: &str) -> String {
        match self.condition(condition) {
            Some(found) => format!("{}: {}", found.reason, quartet_input::terminal::line(&found.message)),
            None => "Unobserved".to_owned(),
        }
    }

    fn condition(&self, name: &str) -> Option<&Condition> {
        self.status.conditions.iter().find(|condition| condition.type_ == name)
    }

    /// Fails if the operator would not act on a request.
    pub(crate) fn ensure_active(&self) -> Result<()> {
        let spec: CommonSpec = self.spec()?;
        ensure!(!spec.paused, "{self} is paused; set spec.paused to false first");
        ensure!(!spec.hibernated, "{self} is hibernated; set spec.hibernated to false first");
        Ok(())
    }

    /// kubectl's option that selects the resource's objects.
    pub(crate) fn selector(&self) -> String {
        format!("--selector={KIND_LABEL}={},{NAME_LABEL}={}", self.kind.names()[1], self.name())
    }

    pub(crate) async fn children<T: DeserializeOwned>(&self, kind: &str) -> Result<Vec<T>> {
        let list: List<T> = self.kubectl.json(&["get", kind, &self.selector()]).await?;
        Ok(list.items)
    }

    /// The pods of the StatefulSets.
    pub(crate) async fn members(&self) -> Result<Vec<Pod>> {
        let mut pods: Vec<Pod> = self.children("pods").await?;
        pods.retain(|pod| label(pod, "statefulset.kubernetes.io/pod-name").is_some());
        Ok(pods)
    }

    /// The number and the status of the serving shard that has this instance.
    pub(crate) fn shard_of(&self, pod: &str) -> Option<(usize, &ShardStatus)> {
        let mut shards = self.status.shards.iter().enumerate();
        shards.find(|(_, shard)| shard.instances.iter().any(|instance| instance.name == pod))
    }

    pub(crate) fn has_primary(&self, pod: &str) -> bool {
        self.status.shards.iter().any(|shard| shard.primary.as_deref() == Some(pod))
    }

    pub(crate) async fn patch(&self, mut patch: Value) -> Result<()> {
        patch["metadata"]["uid"] = json!(self.metadata.uid);
        self.kubectl.patch(&self.path(), &patch).await
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::Args;

    #[test]
    fn commands_do_not_wait_for_findings_and_do_not_take_them_for_a_lost_quorum() {
        let kubectl = Args::parse_from(["x", "status", "storage/files"]).kubectl;
        for (reason, is_finding) in [("VolumeFailing", true), ("ReplicaStalled", true), ("QuorumLost", false)]
        {
            let conditions = ["Ready", "Available"].map(|name| {
                json!({"type": name, "status": "False", "reason": reason, "message": "Why.",
                    "lastTransitionTime": "2026-01-01T00:00:00Z"})
            });
            let object = json!({"metadata": {"name": "files"}, "status": {"conditions": conditions}});
            let resource = Resource::read(&kubectl, Kind::Storage, object).unwrap();

            assert!(!resource.is_ready(), "{reason}");
            assert_eq!([resource.is_settled(), resource.has_quorum()], [is_finding; 2], "{reason}");
        }
    }
}
