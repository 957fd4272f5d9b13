//! Tests the validation rules of the CRDs on the API server: each rejects what it should, and nothing similar.

mod cases;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{DynamicObject, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt};
use quartet_crds::galera_cluster::GaleraCluster;
use quartet_crds::sharded_database::ShardedDatabase;
use quartet_crds::storage_cluster::StorageCluster;
use quartet_crds::sync_cluster::SyncCluster;
use serde_json::{Value, json};

use crate::kubectl::Kubectl;
use crate::paths::Paths;
use crate::stage::Stage;
use crate::subject::{Kind, Subject};
use crate::wait::until;

/// The CRDs and their files.
const CRDS: [(&str, &str); 4] = [
    ("syncclusters.quartet.dev", "synccluster.yaml"),
    ("storageclusters.quartet.dev", "storagecluster.yaml"),
    ("galeraclusters.quartet.dev", "galeracluster.yaml"),
    ("shardeddatabases.quartet.dev", "shardeddatabase.yaml"),
];
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
const SOON: Duration = Duration::from_mins(2);
const PLAIN: &str = "plain";
const STANDBY: &str = "standby";
const RESTORING: &str = "restoring";
const CHOICE_IS_FINAL: &str = "restore.backup and restore.time cannot change";

/// Installs the CRDs with kubectl as in the README, over those that Helm has installed.
pub(super) async fn kubectl_applies(stage: Stage) -> Result<()> {
    let paths = Paths::find()?;
    let kubectl = Kubectl::for_stage(&paths, &stage).await?;
    let folder = paths.checkout().join("crds");
    let output = kubectl.run().args(["apply", "-f"]).arg(&folder).text().await?;
    let crds = Api::<CustomResourceDefinition>::all(stage.client.clone());
    for (name, file) in CRDS {
        ensure!(output.contains(name), "output of kubectl: {output}");
        until(&format!("{name} to be established"), SOON, async || {
            let status = crds.get(name).await?.status.context("no status")?;
            let conditions = status.conditions.unwrap_or_default();
            let established = conditions.iter().find(|condition| condition.type_ == "Established");
            ensure!(established.is_some_and(|condition| condition.status == "True"), "{conditions:?}");
            Ok(())
        })
        .await?;
        // The CRD that Helm installed must have been replaced.
        let text = std::fs::read_to_string(folder.join(file))?;
        let file: CustomResourceDefinition = serde_norway::from_str(&text).context("read the CRD's file")?;
        let live = crds.get(name).await?;
        ensure!(live.annotations().contains_key(LAST_APPLIED), "{name} was not applied by kubectl");
        contains_all(&serde_json::to_value(live.spec)?, &serde_json::to_value(file.spec)?, "spec")?;
    }
    Ok(())
}

/// Checks that `live` has everything that is in the file. The API server adds defaults.
pub(crate) fn contains_all(live: &Value, file: &Value, path: &str) -> Result<()> {
    match (live, file) {
        (Value::Object(live), Value::Object(file)) => file.iter().try_for_each(|(name, file)| {
            contains_all(live.get(name).unwrap_or(&Value::Null), file, &format!("{path}.{name}"))
        }),
        (Value::Array(live), Value::Array(file)) => {
            ensure!(live.len() == file.len(), "{path} has {} items, {} in the file", live.len(), file.len());
            let pairs = live.iter().zip(file).enumerate();
            pairs
                .into_iter()
                .try_for_each(|(at, (live, file))| contains_all(live, file, &format!("{path}[{at}]")))
        }
        (live, file) => {
            ensure!(live == file, "{path} is {live}, {file} in the file");
            Ok(())
        }
    }
}

/// Specs and changes that a kind must reject, each with a part of the error message, and those that it must accept.
#[derive(Default)]
struct Cases {
    refused: Vec<(Value, &'static str)>,
    accepted: Vec<Value>,
    /// The spec of the resource that is changed, besides a volume of 1 GiB. It is paused, so nothing of it runs.
    changed: Value,
    refused_changes: Vec<(Value, &'static str)>,
    accepted_changes: Vec<Value>,
    /// These are tried on [`cases::standby`].
    refused_standby_changes: Vec<(Value, &'static str)>,
}

impl Cases {
    fn with(mut self, own: Self) -> Self {
        self.refused.extend(own.refused);
        self.accepted.extend(own.accepted);
        self.changed = own.changed;
        self.refused_changes.extend(own.refused_changes);
        self.accepted_changes.extend(own.accepted_changes);
        self.refused_standby_changes.extend(own.refused_standby_changes);
        self
    }
}

pub(super) async fn rules(stage: Stage) -> Result<()> {
    check::<SyncCluster>(&stage, cases::sync_cluster()).await?;
    check::<StorageCluster>(&stage, cases::storage_cluster()).await?;
    check::<GaleraCluster>(&stage, cases::galera_cluster()).await?;
    check::<ShardedDatabase>(&stage, cases::sharded_database()).await
}

async fn check<K: Kind>(stage: &Stage, cases: Cases) -> Result<()> {
    let mut refusals = String::new();
    let mut is_refused = |what: &str, expected: &str, result: Result<DynamicObject>| match result {
        Ok(_) => bail!("{} with {what} is accepted", K::title()),
        Err(error) => {
            let message = format!("{error:#}");
            ensure!(message.contains(expected), "{what}: expected the error \"{expected}\": {message}");
            refusals.push_str(&message);
            Ok(())
        }
    };
    for (spec, why) in &cases.refused {
        is_refused(&spec.to_string(), why, create::<K>(stage, "demo", spec).await)?;
    }
    for (name, why) in cases::refused_names() {
        is_refused(&format!("the name {name}"), why, create::<K>(stage, &name, &json!({})).await)?;
    }
    for spec in &cases.accepted {
        let created = create::<K>(stage, &"a".repeat(40), spec).await;
        created.with_context(|| format!("{} with {spec} is not accepted", K::title()))?;
    }
    let mut spec = json!({"paused": true, "storage": {"size": "1Gi"}});
    if let (Some(spec), Some(own)) = (spec.as_object_mut(), cases.changed.as_object()) {
        spec.extend(own.clone());
    }
    Subject::<K>::apply(stage, PLAIN, spec).await?;
    for (change, why) in &cases.refused_changes {
        is_refused(&change.to_string(), why, patch::<K>(stage, PLAIN, change).await)?;
    }
    for change in &cases.accepted_changes {
        let patched = patch::<K>(stage, PLAIN, change).await;
        patched.with_context(|| format!("the change of a {} to {change} is not accepted", K::title()))?;
    }
    for (change, why) in &cases.refused_standby_changes {
        Subject::<K>::apply(stage, STANDBY, cases::standby()).await?;
        is_refused(&change.to_string(), why, patch::<K>(stage, STANDBY, change).await)?;
    }
    is_refused("another backup", CHOICE_IS_FINAL, Err(change_chosen_backup::<K>(stage).await?))?;
    let untested: Vec<_> =
        rules_of::<K>(stage).await?.into_iter().filter(|message| !refusals.contains(message)).collect();
    ensure!(untested.is_empty(), "no case tests these rules of {}: {untested:#?}", K::title());
    Ok(())
}

/// Returns the refusal. The resource is paused, so the test writes the choice into its status.
async fn change_chosen_backup<K: Kind>(stage: &Stage) -> Result<anyhow::Error> {
    let restore = json!({"s3": {"bucket": "backups", "secretRef": {"name": "s3"}}});
    Subject::<K>::apply(stage, RESTORING, json!({"paused": true, "restore": restore})).await?;
    let change = json!({"restore": {"backup": "another"}});
    patch::<K>(stage, RESTORING, &change).await.context("a change before the choice")?;

    let chosen = json!({"status": {"restore": {"startedAt": "2027-01-31T14:05:00Z", "backup": "first"}}});
    // The operator's first status can replace this one.
    until("the change to be refused", SOON, async || {
        let resources = stage.resources(&K::kind(&()));
        resources.patch_status(RESTORING, &PatchParams::default(), &Patch::Merge(&chosen)).await?;
        patch::<K>(stage, RESTORING, &change).await.err().context("it is accepted")
    })
    .await
}

/// A dry run: stores nothing.
async fn create<K: Kind>(stage: &Stage, name: &str, spec: &Value) -> Result<DynamicObject> {
    let object = serde_json::from_value(json!({
        "apiVersion": K::api_version(&()), "kind": K::kind(&()), "metadata": {"name": name}, "spec": spec,
    }))?;
    let parameters = PostParams { dry_run: true, ..PostParams::default() };
    Ok(stage.resources(&K::kind(&())).create(&parameters, &object).await?)
}

async fn patch<K: Kind>(stage: &Stage, name: &str, spec: &Value) -> Result<DynamicObject> {
    let parameters = PatchParams { dry_run: true, ..PatchParams::default() };
    let patch = Patch::Merge(json!({"spec": spec}));
    Ok(stage.resources(&K::kind(&())).patch(name, &parameters, &patch).await?)
}

/// The messages of all validation rules in the installed CRD.
async fn rules_of<K: Kind>(stage: &Stage) -> Result<BTreeSet<String>> {
    let name = format!("{}.{}", K::plural(&()), K::group(&()));
    let crd = Api::<CustomResourceDefinition>::all(stage.client.clone()).get(&name).await?;
    let mut messages = BTreeSet::new();
    collect(&serde_json::to_value(crd.spec)?, &mut messages);
    ensure!(messages.len() >= 14, "{name} on the API server has too few rules: {messages:#?}");
    Ok(messages)
}

fn collect(value: &Value, messages: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            for (name, inner) in fields {
                if name == "x-kubernetes-validations" {
                    let rules = inner.as_array().into_iter().flatten();
                    messages.extend(rules.filter_map(|rule| Some(rule["message"].as_str()?.to_owned())));
                } else {
                    collect(inner, messages);
                }
            }
        }
        Value::Array(items) => items.iter().for_each(|item| collect(item, messages)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn every_rule_of_the_crds_has_a_case() {
        let kinds = [
            cases::sync_cluster(),
            cases::storage_cluster(),
            cases::galera_cluster(),
            cases::sharded_database(),
        ];
        for ((_, file), cases) in CRDS.into_iter().zip(kinds) {
            let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crds").join(file);
            let mut rules = BTreeSet::new();
            collect(&serde_norway::from_str(&std::fs::read_to_string(path).unwrap()).unwrap(), &mut rules);
            assert!(!rules.is_empty(), "{file} has no rules");
            let of_specs = cases
                .refused
                .iter()
                .chain(&cases.refused_changes)
                .chain(&cases.refused_standby_changes)
                .map(|(_, why)| *why)
                .chain([CHOICE_IS_FINAL]);
            for why in of_specs.chain(cases::refused_names().into_iter().map(|(_, why)| why)) {
                rules.retain(|message| !message.contains(why));
            }
            assert!(rules.is_empty(), "no case tests these rules of {file}: {rules:#?}");
        }
    }
}
