//! Stores the last accepted spec in a ControllerRevision, so that members are still repaired while the current spec is
//! rejected.
//!
//! The data of a ControllerRevision is immutable. So each accepted spec gets a new one, named after its generation. The
//! newest one is used, and the older ones are deleted.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::apps::v1::ControllerRevision,
    apimachinery::pkg::{apis::meta::v1::ObjectMeta, runtime::RawExtension},
};
use serde_json::{Value, json};

use super::{
    Context,
    apply::{self, Applied, Ownership},
    store,
};
use crate::{
    children::{Parent, inherit},
    failure::Failure,
    names,
    plan::{Child, Deletion, Grounds, ObjectKind},
};

/// Label of these revisions. They must not have the labels of pods: a StatefulSet would adopt one without an owner. Its
/// own revisions have the labels of its pods, and even its annotations.
const ROLE: (&str, &str) = ("quartet.dev/role", "accepted-spec");
/// Used instead of `app.kubernetes.io/name`.
pub const KIND: &str = "quartet.dev/kind";

/// A spec that was accepted.
#[derive(Clone, Debug, PartialEq)]
pub struct Accepted {
    pub generation: i64,
    pub spec: Value,
    /// Deletes its revision when it is obsolete.
    deletion: Deletion,
}

fn labels(parent: &Parent) -> BTreeMap<String, String> {
    let labels =
        [(names::MANAGED_BY, names::QUARTET), (names::INSTANCE, &parent.name), (KIND, parent.label), ROLE];
    labels.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// All stored specs, newest first.
pub async fn load(ctx: &Context, parent: &Parent) -> Result<Vec<Accepted>, Failure> {
    let labels = names::query(labels(parent));
    let found = store::list::<ControllerRevision>(ctx, &parent.namespace, &labels).await?;
    Ok(newest_first(found, &parent.uid))
}

fn newest_first(found: Vec<ControllerRevision>, owner_uid: &str) -> Vec<Accepted> {
    let mut accepted: Vec<_> = found
        .into_iter()
        // Without the owner reference, the revision would outlive the resource. It is created again.
        .filter(|revision| apply::is_referenced(&revision.metadata, owner_uid))
        .filter(|revision| revision.metadata.deletion_timestamp.is_none())
        .filter_map(|revision| {
            Some(Accepted {
                generation: revision.revision,
                deletion: obsolete(&revision.metadata)?,
                spec: revision.data?.0.get("spec")?.clone(),
            })
        })
        .collect();
    accepted.sort_by_key(|revision| std::cmp::Reverse(revision.generation));
    accepted
}

fn obsolete(revision: &ObjectMeta) -> Option<Deletion> {
    Deletion::new(ObjectKind::ControllerRevision, revision, Grounds::Obsolete)
}

pub fn is_kept(kept: &[Accepted], spec: &Value) -> bool {
    kept.first().is_some_and(|newest| newest.spec == *spec)
}

/// Stores `spec`, accepted at `generation`, as `name`, unless it is stored already. Returns false if the name belongs
/// to an object that Quartet did not create.
pub async fn keep(
    ctx: &Context,
    parent: &Parent,
    kept: &[Accepted],
    name: &str,
    generation: i64,
    spec: &Value,
) -> Result<bool, Failure> {
    let mut old = kept;
    if is_kept(kept, spec) {
        old = kept.get(1..).unwrap_or_default();
    } else {
        if kept.is_empty() {
            delete_orphans(ctx, parent).await?;
        }
        // Create the new one before deleting the old ones, so that there is always one.
        match create(ctx, parent, name, generation, spec).await? {
            Applied::Written => {}
            Applied::Taken => return Ok(false),
            // An earlier revision with this name is being deleted.
            Applied::Unchanged => return Ok(true),
        }
    }
    for old in old.iter().filter(|old| old.deletion.name != name) {
        apply::delete(ctx, &parent.namespace, &old.deletion).await?;
    }
    Ok(true)
}

/// The revisions of an earlier resource would never be deleted otherwise.
async fn delete_orphans(ctx: &Context, parent: &Parent) -> Result<(), Failure> {
    for old in
        store::list::<ControllerRevision>(ctx, &parent.namespace, &names::query(labels(parent))).await?
    {
        if let Some(old) = obsolete(&old.metadata).filter(|_| apply::is_orphan(&old.metadata, parent)) {
            apply::delete(ctx, &parent.namespace, &old).await?;
        }
    }
    Ok(())
}

async fn create(
    ctx: &Context,
    parent: &Parent,
    name: &str,
    generation: i64,
    spec: &Value,
) -> Result<Applied, Failure> {
    let mut child = Child::new(ControllerRevision {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            labels: Some(labels(parent)),
            ..ObjectMeta::default()
        },
        data: Some(RawExtension(json!({"spec": spec}))),
        revision: generation,
    });
    let inherited = serde_json::from_value(spec["inheritedMetadata"].clone()).ok();
    inherit(child.object.metadata_mut(), inherited.as_ref());
    let mut found = apply::find(ctx, parent, &child).await?;
    if let (Ownership::Owned, Some(live)) = (found.ownership, &found.live) {
        // Its labels were edited, or a new version of the schema adds another default.
        if let Some(old) = obsolete(&live.metadata) {
            apply::delete(ctx, &parent.namespace, &old).await?;
        }
        found = apply::find(ctx, parent, &child).await?;
    }
    found.apply(ctx).await
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

    use super::*;

    fn revision(name: &str, owner: &str, generation: i64, spec: &Value) -> ControllerRevision {
        let owner = OwnerReference { uid: owner.into(), ..OwnerReference::default() };
        ControllerRevision {
            metadata: ObjectMeta {
                name: Some(name.into()),
                uid: Some(format!("uid of {name}")),
                resource_version: Some("7".into()),
                owner_references: Some(vec![owner]),
                ..ObjectMeta::default()
            },
            data: Some(RawExtension(json!({"spec": spec}))),
            revision: generation,
        }
    }

    #[test]
    fn the_newest_own_revision_is_used() {
        let (three, five) = (json!({"replicas": 3}), json!({"replicas": 5}));
        let found = newest_first(
            vec![
                revision("demo-1", "ours", 1, &three),
                revision("demo-9", "the StatefulSet", 9, &json!({})),
                revision("demo-2", "ours", 2, &five),
            ],
            "ours",
        );
        assert_eq!(found.iter().map(|kept| kept.generation).collect::<Vec<_>>(), [2, 1]);
        assert!(is_kept(&found, &five) && !is_kept(&found, &three), "only the newest counts");
    }

    #[test]
    fn no_stateful_set_can_adopt_a_stored_spec() {
        let parent = crate::fixture::parent("demo");
        let labels = labels(&parent);
        assert!(parent.selector_labels(None).iter().any(|(key, value)| labels.get(key) != Some(value)));
    }
}
