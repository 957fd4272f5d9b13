//! A resource of any kind, and the objects that belong to it.

use std::fmt;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::kubectl::{Kubectl, condition, is_ready, list, name, text, uid};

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
    pub(crate) object: Value,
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
        let object = kubectl.json(&["get", &kind.path(name)]).await?;
        Ok(Self { kubectl: kubectl.clone(), kind, object })
    }

    /// The resource that a pod or claim belongs to.
    pub(crate) async fn of(kubectl: &Kubectl, child: &Value) -> Result<Self> {
        let [kind, owner] = [KIND_LABEL, NAME_LABEL].map(|label| text(&child["metadata"]["labels"][label]));
        ensure!(
            Kind::parse(kind).is_some_and(|it| it.names()[1] == kind),
            "{} is not managed by Quartet",
            name(child)
        );
        Self::find(kubectl, &format!("{kind}/{owner}")).await
    }

    /// None if it was deleted.
    pub(crate) async fn reload(&self) -> Result<Option<Self>> {
        let object = self.kubectl.json(&["get", &self.kind.path(self.name()), "--ignore-not-found"]).await?;
        Ok((uid(&object) == uid(&self.object)).then(|| Self {
            kubectl: self.kubectl.clone(),
            kind: self.kind,
            object,
        }))
    }

    pub(crate) fn name(&self) -> &str {
        name(&self.object)
    }

    pub(crate) fn namespace(&self) -> &str {
        text(&self.object["metadata"]["namespace"])
    }

    pub(crate) fn spec(&self) -> &Value {
        &self.object["spec"]
    }

    pub(crate) fn status(&self) -> &Value {
        &self.object["status"]
    }

    pub(crate) fn is_ready(&self) -> bool {
        is_ready(&self.object) && self.status()["observedGeneration"] == self.object["metadata"]["generation"]
    }

    /// The reason and the message of a condition.
    pub(crate) fn explain(&self, kind: &str) -> String {
        let condition = condition(&self.object, kind);
        let message = crate::terminal::line(text(&condition["message"]));
        format!("{}: {message}", condition["reason"].as_str().unwrap_or("Unobserved"))
    }

    /// Fails if the operator would not act on a request.
    pub(crate) fn ensure_active(&self) -> Result<()> {
        for field in ["paused", "hibernated"] {
            ensure!(self.spec()[field] != true, "{self} is {field}; set spec.{field} to false first");
        }
        Ok(())
    }

    /// kubectl's option that selects the resource's objects.
    pub(crate) fn selector(&self) -> String {
        format!("--selector={KIND_LABEL}={},{NAME_LABEL}={}", self.kind.names()[1], self.name())
    }

    pub(crate) async fn children(&self, kind: &str) -> Result<Vec<Value>> {
        Ok(list(&self.kubectl.json(&["get", kind, &self.selector()]).await?["items"]).to_vec())
    }

    /// The pods of the StatefulSets.
    pub(crate) async fn members(&self) -> Result<Vec<Value>> {
        let mut pods = self.children("pods").await?;
        pods.retain(|pod| pod["metadata"]["labels"]["statefulset.kubernetes.io/pod-name"].is_string());
        Ok(pods)
    }

    /// The number and the status of the serving shard that has this instance.
    pub(crate) fn shard_of(&self, pod: &str) -> Option<(usize, &Value)> {
        let mut shards = list(&self.status()["shards"]).iter().enumerate();
        shards.find(|(_, shard)| list(&shard["instances"]).iter().any(|it| it["name"] == pod))
    }

    pub(crate) async fn patch(&self, mut patch: Value) -> Result<()> {
        patch["metadata"]["uid"] = json!(uid(&self.object));
        self.kubectl.patch(&self.kind.path(self.name()), &patch).await
    }
}
