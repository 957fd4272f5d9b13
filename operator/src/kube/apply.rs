//! Writes children by server-side apply: the API server merges the fields, keeps those of others, and removes those
//! that the operator no longer sets. Deletions have preconditions.

use std::{
    collections::HashMap,
    fmt,
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Mutex, MutexGuard, PoisonError},
};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::{
    Api,
    api::{DeleteParams, DynamicObject, Patch, PatchParams, PostParams, Preconditions},
};
use serde_json::{Value, json};

use super::{Context, FIELD_MANAGER, Refusal, fields, request, request_optional, store};
use crate::{
    children::Parent,
    failure::{Class, Failure},
    names,
    plan::{Child, Deletion, Grounds, ObjectKind},
};

/// Annotation of objects that the operator changes but did not create.
const APPLIED: &str = "quartet.dev/applied";
/// Annotation with the UID of the resource, in case somebody removes the owner reference.
const OWNER: &str = "quartet.dev/owner-uid";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applied {
    Unchanged,
    Written,
    /// The name belongs to an object that Quartet did not create. It was not changed.
    Taken,
}

/// Whether the live object with a child's name belongs to the resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ownership {
    /// There is no object with this name.
    Missing,
    Owned,
    /// Owned, but being deleted.
    Deleting,
    /// Not owned, but about to be deleted: the name will be available soon.
    Obsolete,
    Foreign,
    /// The existing object has been replaced by another one.
    Replaced,
}

impl fmt::Display for Ownership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Missing => "missing",
            Self::Owned => "exists",
            Self::Deleting => "being deleted",
            Self::Obsolete => "waiting for an object of the same name to be deleted",
            Self::Foreign => "the name belongs to another object",
            Self::Replaced => "replaced by another object",
        })
    }
}

/// An object that still exists this long after its deletion is blocked by something, and is reported as taken.
const MAX_DELETION_TIME: SignedDuration = SignedDuration::from_mins(1);

fn ownership(
    live: Option<&ObjectMeta>,
    parent: &Parent,
    existing: Option<&str>,
    now: Timestamp,
) -> Ownership {
    let Some(live) = live else {
        return if existing.is_some() { Ownership::Replaced } else { Ownership::Missing };
    };
    let ours = match existing {
        Some(uid) if live.uid.as_deref() != Some(uid) => return Ownership::Replaced,
        Some(_) => true,
        None => is_owned(live, &parent.uid) || is_orphan(live, parent),
    };
    match (ours, &live.deletion_timestamp) {
        (true, Some(_)) => Ownership::Deleting,
        (true, None) => Ownership::Owned,
        (false, Some(since)) if now.duration_since(since.0) < MAX_DELETION_TIME => Ownership::Obsolete,
        (false, None) if belongs_to_earlier_resource(live, parent) => Ownership::Obsolete,
        (false, _) => Ownership::Foreign,
    }
}

/// A child of an earlier resource with this name, which was deleted. The garbage collector will delete the child.
pub fn belongs_to_earlier_resource(live: &ObjectMeta, parent: &Parent) -> bool {
    let group = |api_version: &str| api_version.split_once('/').map(|(group, _)| group.to_owned());
    live.owner_references.iter().flatten().any(|owner| {
        owner.uid != parent.uid
            && (&owner.kind, &owner.name, group(&owner.api_version))
                == (&parent.kind, &parent.name, group(&parent.api_version))
    })
}

/// The object has all labels of a child of this resource, and no owner. The resource adopts it.
pub(crate) fn is_orphan(live: &ObjectMeta, parent: &Parent) -> bool {
    let has = |key: &str, value: &str| {
        live.labels.as_ref().and_then(|all| all.get(key)).is_some_and(|it| it == value)
    };
    has(names::MANAGED_BY, names::QUARTET)
        && has(names::INSTANCE, &parent.name)
        && (has(names::NAME, parent.label) || has(super::accepted::KIND, parent.label))
        && live.owner_references.as_ref().is_none_or(Vec::is_empty)
        && live.deletion_timestamp.is_none()
}

/// The operator has written to this object, even if it did not create it.
pub fn is_applied(live: &ObjectMeta) -> bool {
    live.annotations.as_ref().is_some_and(|all| all.contains_key(APPLIED))
}

pub fn is_owned(live: &ObjectMeta, owner_uid: &str) -> bool {
    let annotated =
        live.annotations.as_ref().and_then(|all| all.get(OWNER)).is_some_and(|uid| uid == owner_uid);
    is_referenced(live, owner_uid) || annotated
}

pub fn is_referenced(live: &ObjectMeta, owner_uid: &str) -> bool {
    live.owner_references.iter().flatten().any(|reference| reference.uid == owner_uid)
}

/// Hashes of what was last written and of the API server's response, by the object's UID. While both are unchanged,
/// nothing is written, even if a webhook changes what is applied.
#[derive(Debug, Default)]
pub struct Written(Mutex<HashMap<String, u64>>);

impl Written {
    /// If there are more, all are dropped, and every child is applied again.
    const MAX_ENTRIES: usize = 100_000;

    fn is_known(&self, desired: &Value, live: &DynamicObject) -> bool {
        let uid = live.metadata.uid.as_deref().unwrap_or_default();
        self.all().get(uid) == Some(&digest(desired, live))
    }

    fn note(&self, desired: &Value, answer: &DynamicObject) {
        let mut all = self.all();
        if all.len() >= Self::MAX_ENTRIES {
            all.clear();
        }
        all.insert(answer.metadata.uid.clone().unwrap_or_default(), digest(desired, answer));
    }

    fn all(&self) -> MutexGuard<'_, HashMap<String, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn digest(desired: &Value, live: &DynamicObject) -> u64 {
    let mut hasher = DefaultHasher::new();
    (desired.to_string(), content(live).to_string()).hash(&mut hasher);
    hasher.finish()
}

/// The object without the status and the metadata that every write changes.
fn content(live: &DynamicObject) -> Value {
    let mut live = live.clone();
    live.metadata.managed_fields = None;
    live.metadata.resource_version = None;
    live.metadata.generation = None;
    let mut content = serde_json::to_value(live).unwrap_or_default();
    if let Some(fields) = content.as_object_mut() {
        fields.remove("status");
    }
    content
}

/// A child, and the live object with its name.
pub struct Found<'a> {
    api: Api<DynamicObject>,
    parent: &'a Parent,
    child: &'a Child,
    pub live: Option<DynamicObject>,
    desired: Value,
    pub ownership: Ownership,
}

/// Reads the live object. Changes nothing.
pub async fn find<'a>(ctx: &Context, parent: &'a Parent, child: &'a Child) -> Result<Found<'a>, Failure> {
    let resource = store::api_resource(child.object.kind());
    let live = store::raw(ctx, &resource, &parent.namespace, child.name()).await?;
    compare(ctx, parent, child, live)
}

pub(super) fn compare<'a>(
    ctx: &Context,
    parent: &'a Parent,
    child: &'a Child,
    live: Option<DynamicObject>,
) -> Result<Found<'a>, Failure> {
    let resource = store::api_resource(child.object.kind());
    let object = child
        .object
        .to_value()
        .map_err(|error| Failure::caused(Class::Invalid, format!("serialize {child}"), error))?;
    let metadata = live.as_ref().map(|live| &live.metadata);
    let ownership = match child.object.metadata().uid.as_deref() {
        Some(uid) if metadata.and_then(|live| live.uid.as_deref()) != Some(uid) => Ownership::Replaced,
        _ => ownership(metadata, parent, child.existing.as_deref(), Timestamp::now()),
    };
    let api = Api::<DynamicObject>::namespaced_with(ctx.client.clone(), &parent.namespace, &resource);
    let desired = complete(object, parent, child.existing.is_some());
    Ok(Found { api, parent, child, live, desired, ownership })
}

impl Found<'_> {
    /// Another resource of Quartet that the object belongs to.
    pub fn rival(&self) -> Option<&OwnerReference> {
        let owners = self.live.as_ref()?.metadata.owner_references.iter().flatten();
        let is_quartets = |owner: &&OwnerReference| owner.api_version.starts_with("quartet.dev/");
        owners.filter(|_| self.ownership == Ownership::Foreign).find(is_quartets)
    }

    /// The deletion of the live object, if it belongs to the resource.
    pub fn obsolete(&self) -> Option<Deletion> {
        let live = self.live.as_ref().filter(|_| self.ownership == Ownership::Owned)?;
        Deletion::new(self.child.object.kind(), &live.metadata, Grounds::Obsolete)
    }

    pub(super) fn is_unchanged(&self, ctx: &Context) -> bool {
        match (self.ownership, &self.live) {
            (Ownership::Owned, Some(live)) => ctx.written.is_known(&self.desired, live),
            (ownership, _) => ownership == Ownership::Deleting,
        }
    }

    /// Creates or changes the object, unless it belongs to somebody else.
    pub async fn apply(self, ctx: &Context) -> Result<Applied, Failure> {
        if self.is_unchanged(ctx) {
            return Ok(Applied::Unchanged);
        }
        let (applied, object) = (self.write(ctx).await, &self.child.object);
        ctx.cache.forget(object.kind().resource().1, &self.parent.namespace, object.metadata());
        applied
    }

    async fn write(&self, ctx: &Context) -> Result<Applied, Failure> {
        let (kind, name) = (self.child.object.kind().as_str(), self.child.name());
        let live = match (self.ownership, &self.live) {
            (Ownership::Deleting, _) => return Ok(Applied::Unchanged),
            (Ownership::Foreign, _) => return Ok(Applied::Taken),
            (Ownership::Obsolete, _) => return Err(self.conflict("create", self.ownership)),
            (Ownership::Replaced, _) => return Err(self.conflict("apply", self.ownership)),
            (Ownership::Owned, Some(live)) => live,
            (Ownership::Missing | Ownership::Owned, _) => {
                tracing::info!(kind, name, "creating");
                let made = self.create(false).await?;
                ctx.written.note(&self.desired, &made);
                return Ok(Applied::Written);
            }
        };
        let existing = self.child.existing.is_some();
        let mut metadata = live.metadata.clone();
        if !existing && !is_owned(&metadata, &self.parent.uid) {
            fields::adopt(&mut metadata);
        }
        if let Some(entries) = fields::take_over(&metadata, &self.parent.uid, existing) {
            fields::write(&self.api, live, entries).await?;
        }
        let answer = self.change(live, false).await?;
        ctx.written.note(&self.desired, &answer);
        let Some(field) = difference(&content(live), &content(&answer)) else {
            return Ok(Applied::Unchanged);
        };
        tracing::info!(kind, name, field, "changed");
        Ok(Applied::Written)
    }

    /// Applies the object as a dry run. Returns the first field that would change, `missing`, or why nothing would be
    /// written. None if the object is up to date.
    pub async fn dry_run(&self) -> Result<Option<String>, Failure> {
        match (self.ownership, &self.live) {
            (Ownership::Missing, _) => self.create(true).await.map(drop)?,
            (Ownership::Owned, Some(live)) => {
                let answer = self.change(live, true).await?;
                let field = difference(&content(live), &content(&answer));
                return Ok(field.map(|field| format!("differs in {field}")));
            }
            _ => {}
        }
        Ok(Some(self.ownership.to_string()))
    }

    /// Nothing was written. The reconciliation is repeated soon, and the status does not report it.
    fn conflict(&self, verb: &str, ownership: Ownership) -> Failure {
        Failure::new(Class::Conflict, format!("{verb} {}: {ownership}", self.child))
    }

    /// Uses create instead of apply: if another object has taken the name in the meantime, it is not changed.
    async fn create(&self, dry_run: bool) -> Result<DynamicObject, Failure> {
        let what = format!("create {}", self.child);
        let object: DynamicObject = serde_json::from_value(self.desired.clone())
            .map_err(|error| Failure::caused(Class::Invalid, what.clone(), error))?;
        let params = PostParams { dry_run, field_manager: Some(FIELD_MANAGER.into()) };
        request(what, self.api.create(&params, &object)).await
    }

    /// Forces the apply, but only while the live object has the UID that was read.
    async fn change(&self, live: &DynamicObject, dry_run: bool) -> Result<DynamicObject, Failure> {
        let mut guarded = self.desired.clone();
        if let Some(metadata) = guarded.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.insert("uid".into(), json!(live.metadata.uid));
        }
        let params = PatchParams { dry_run, ..PatchParams::apply(FIELD_MANAGER).force() };
        let patch = Patch::Apply(&guarded);
        let applied = self.api.patch(self.child.name(), &params, &patch);
        request(format!("apply {}", self.child), applied).await.map_err(|failure| {
            if is_of_another(&failure) { self.conflict("apply", Ownership::Replaced) } else { failure }
        })
    }
}

/// For an apply with a UID, the API server returns a conflict if there is no object, and reports the UID as immutable
/// if there is another object.
fn is_of_another(failure: &Failure) -> bool {
    Refusal::of(failure)
        .is_some_and(|refusal| refusal.fields.iter().any(|(field, _)| field == "metadata.uid"))
}

/// Path of the first field in which two versions of an object differ.
fn difference(before: &Value, after: &Value) -> Option<String> {
    let (Value::Object(old), Value::Object(new)) = (before, after) else {
        return (before != after).then(String::new);
    };
    let key = old.keys().chain(new.keys()).find(|key| old.get(*key) != new.get(*key))?;
    let inner = difference(old.get(key).unwrap_or(&Value::Null), new.get(key).unwrap_or(&Value::Null));
    Some([key.clone(), inner.unwrap_or_default()].join(".").trim_end_matches('.').to_owned())
}

/// Adds the metadata that all children have.
fn complete(mut object: Value, parent: &Parent, existing: bool) -> Value {
    let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) else { return object };
    metadata.remove("uid");
    metadata.insert("namespace".into(), json!(parent.namespace));
    let mark = if existing { (APPLIED, "true") } else { (OWNER, parent.uid.as_str()) };
    if let Some(annotations) = metadata.entry("annotations").or_insert_with(|| json!({})).as_object_mut() {
        annotations.insert(mark.0.into(), json!(mark.1));
    }
    if !existing {
        metadata.insert("ownerReferences".into(), json!([parent.controller()]));
    }
    object
}

/// Deletes the object only in the version that was read. An object that no longer exists counts as deleted.
pub async fn delete(ctx: &Context, namespace: &str, deletion: &Deletion) -> Result<(), Failure> {
    let resource = store::api_resource(deletion.kind);
    let api = Api::<DynamicObject>::namespaced_with(ctx.client.clone(), namespace, &resource);
    let keeps_pods = (deletion.kind, deletion.grounds) == (ObjectKind::StatefulSet, Grounds::Restart);
    let params = DeleteParams {
        preconditions: Some(Preconditions {
            uid: Some(deletion.uid.clone()),
            resource_version: Some(deletion.resource_version.clone()),
        }),
        ..if keeps_pods { DeleteParams::orphan() } else { DeleteParams::background() }
    };
    let what = format!("delete {} {}", deletion.kind, deletion.name);
    let deleted = request_optional(what, api.delete(&deletion.name, &params)).await.map(drop);
    let object = ObjectMeta { name: Some(deletion.name.clone()), ..ObjectMeta::default() };
    ctx.cache.forget(&resource.plural, namespace, &object);
    deleted
}

#[cfg(test)]
mod tests;
