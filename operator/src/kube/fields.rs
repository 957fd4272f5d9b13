//! Ownership of fields (`metadata.managedFields`).
//!
//! A server-side apply removes a field that the operator no longer sets only if the operator alone owns it, by an
//! earlier apply. So before an apply, the operator takes over the fields that must not remain: everything that it wrote
//! when it created the object, list entries that others have added in `spec` (a container, a port), and the reference
//! to its resource that Kubernetes copies from a claim template.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{FieldsV1, ManagedFieldsEntry, ObjectMeta};
use kube::{
    Api,
    api::{DynamicObject, Patch, PatchParams},
};
use serde_json::{Map, Value, json};

use super::{FIELD_MANAGER, request};
use crate::failure::Failure;

/// The entries after the takeover. None if there is nothing to take over. `existing`: the operator did not create the
/// object, and its lists belong to others.
pub(super) fn take_over(
    metadata: &ObjectMeta,
    owner_uid: &str,
    existing: bool,
) -> Option<Vec<ManagedFieldsEntry>> {
    let (mut applied, mut others, mut taken) = (None, Vec::new(), json!({}));
    // The entry whose API version applies to the fields that are taken over.
    let mut like = None;
    for mut entry in metadata.managed_fields.iter().flatten().cloned() {
        let is_ours = entry.manager.as_deref() == Some(FIELD_MANAGER) && entry.subresource.is_none();
        match (is_ours, entry.operation.as_deref(), &mut entry.fields_v1) {
            (true, Some("Apply"), _) => applied = Some(entry),
            (true, _, Some(fields)) => {
                merge(&mut taken, std::mem::take(&mut fields.0));
                like = Some(entry);
            }
            (false, _, Some(fields)) if entry.subresource.is_none() => {
                let part = take_foreign(&mut fields.0, owner_uid, existing);
                if part != json!({}) {
                    merge(&mut taken, part);
                    like.get_or_insert_with(|| entry.clone());
                }
                others.push(entry);
            }
            _ => others.push(entry),
        }
    }
    let new = |like| ManagedFieldsEntry {
        manager: Some(FIELD_MANAGER.to_owned()),
        operation: Some("Apply".to_owned()),
        fields_v1: None,
        ..like
    };
    let like = like?;
    let mut applied = applied.unwrap_or_else(|| new(like));
    merge(&mut applied.fields_v1.get_or_insert_with(|| FieldsV1(json!({}))).0, taken);
    others.push(applied);
    Some(others)
}

/// A tool that has restored an object owns all its fields. This counts its files and pod template as written by the
/// operator, so that those of the earlier resource are removed, such as its bucket for backups.
pub(super) fn adopt(metadata: &mut ObjectMeta) {
    let (entries, mut ours) = (metadata.managed_fields.get_or_insert_default(), Vec::new());
    let is_ours = |path: &[&str]| matches!(path, ["f:data"] | ["f:spec", "f:template"]);
    for entry in entries.iter_mut().filter(|it| it.manager.as_deref() != Some(FIELD_MANAGER)) {
        let Some(part) = entry.fields_v1.as_mut().and_then(|fields| take(&mut fields.0, &[], &is_ours))
        else {
            continue;
        };
        let (manager, operation) = (Some(FIELD_MANAGER.to_owned()), Some("Update".to_owned()));
        ours.push(ManagedFieldsEntry {
            manager,
            operation,
            fields_v1: Some(FieldsV1(part)),
            ..entry.clone()
        });
    }
    entries.extend(ours);
}

/// Removes the fields that must not remain from another manager's entry, and returns them.
fn take_foreign(fields: &mut Value, owner_uid: &str, existing: bool) -> Value {
    let owner = format!("k:{}", json!({"uid": owner_uid}));
    let is_owner =
        |path: &[&str]| path.first() == Some(&"f:metadata") && path.last() == Some(&owner.as_str());
    let is_entry = |path: &[&str]| {
        !existing && path.first() == Some(&"f:spec") && path.last().is_some_and(|key| key.starts_with("k:"))
    };
    take(fields, &[], &|path| is_owner(path) || is_entry(path)).unwrap_or_else(|| json!({}))
}

/// Removes the matching fields, and returns them with their paths.
fn take(fields: &mut Value, path: &[&str], is_taken: &impl Fn(&[&str]) -> bool) -> Option<Value> {
    let mut taken = Map::new();
    for (key, mut inner) in std::mem::take(fields.as_object_mut()?) {
        let here = [path, &[key.as_str()]].concat();
        if is_taken(&here) {
            taken.insert(key, inner);
            continue;
        }
        let part = take(&mut inner, &here, is_taken);
        // An empty object stands for the field itself, which was not owned before.
        let is_left = part.is_none() || inner.as_object().is_some_and(|inner| !inner.is_empty());
        taken.extend(part.map(|part| (key.clone(), part)));
        if is_left {
            fields[key] = inner;
        }
    }
    (!taken.is_empty()).then_some(Value::Object(taken))
}

fn merge(fields: &mut Value, more: Value) {
    let (Value::Object(fields), Value::Object(more)) = (fields, more) else { return };
    for (key, inner) in more {
        merge(fields.entry(key).or_insert_with(|| json!({})), inner);
    }
}

/// Writes the entries if the object still has the version that was read.
pub(super) async fn write(
    api: &Api<DynamicObject>,
    live: &DynamicObject,
    entries: Vec<ManagedFieldsEntry>,
) -> Result<DynamicObject, Failure> {
    let name = live.metadata.name.as_deref().unwrap_or_default();
    let patch = json!({"metadata": {
        "uid": live.metadata.uid, "resourceVersion": live.metadata.resource_version, "managedFields": entries,
    }});
    let params = PatchParams { field_manager: Some(FIELD_MANAGER.into()), ..PatchParams::default() };
    request(format!("take over fields of {name}"), api.patch(name, &params, &Patch::Merge(&patch))).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(manager: &str, operation: &str, fields: &Value) -> Value {
        json!({"manager": manager, "operation": operation, "apiVersion": "v1", "fieldsType": "FieldsV1",
            "fieldsV1": fields})
    }

    fn after(entries: &[Value], existing: bool) -> Option<Value> {
        let metadata = serde_json::from_value(json!({"managedFields": entries})).unwrap();
        take_over(&metadata, "ours", existing).map(|entries| json!(entries))
    }

    #[test]
    fn the_files_of_a_restored_object_are_taken_over_but_not_its_labels() {
        let (data, labels) = (json!({"f:backup.json": {}}), json!({"f:labels": {"f:restore": {}}}));
        let entry = json!({"manager": "tool", "operation": "Update", "fieldsV1": {"f:data": data, "f:metadata": labels}});
        let mut restored: ObjectMeta = serde_json::from_value(json!({"managedFields": [entry]})).unwrap();
        adopt(&mut restored);
        let expected = json!([
            {"manager": "tool", "operation": "Update", "fieldsV1": {"f:metadata": labels}},
            {"manager": FIELD_MANAGER, "operation": "Apply", "fieldsV1": {"f:data": data}},
        ]);
        assert_eq!(json!(take_over(&restored, "owner", false)), expected);
    }

    #[test]
    fn created_fields_become_applied_fields() {
        let theirs = entry("kubectl", "Update", &json!({"f:data": {"f:theirs": {}}}));
        let applied = entry(FIELD_MANAGER, "Apply", &json!({"f:data": {"f:b": {}}}));
        let created = entry(FIELD_MANAGER, "Update", &json!({"f:data": {".": {}, "f:a": {}}}));
        assert_eq!(after(&[theirs.clone(), applied.clone()], false), None);
        let same = entry(FIELD_MANAGER, "Apply", &json!({"f:data": {".": {}, "f:a": {}}}));
        assert_eq!(after(std::slice::from_ref(&created), false), Some(json!([same])));
        let both = entry(FIELD_MANAGER, "Apply", &json!({"f:data": {".": {}, "f:a": {}, "f:b": {}}}));
        assert_eq!(after(&[created, theirs.clone(), applied], false), Some(json!([theirs, both])));
    }

    #[test]
    fn list_entries_that_others_added_to_the_spec_are_taken_over() {
        let container = json!({".": {}, "f:image": {}});
        let added = json!({"f:containers": {"k:{\"name\":\"theirs\"}": container}});
        let theirs = entry("kubectl", "Update", &json!({"f:spec": {"f:replicas": {}, "f:template": added}}));
        let ours = entry(FIELD_MANAGER, "Apply", &json!({"f:spec": {"f:template": added}}));
        let left = entry("kubectl", "Update", &json!({"f:spec": {"f:replicas": {}}}));
        assert_eq!(after(std::slice::from_ref(&theirs), false), Some(json!([left, ours])));
        assert_eq!(after(&[theirs], true), None, "the lists of a pod belong to its StatefulSet");
    }

    #[test]
    fn only_our_own_owner_reference_is_taken_over() {
        let owners = |uids: &[&str]| {
            let keys = uids.iter().map(|uid| (format!("k:{{\"uid\":\"{uid}\"}}"), json!({})));
            json!({"f:metadata": {"f:ownerReferences": keys.collect::<Map<_, _>>()}})
        };
        let copied = entry("kube-controller-manager", "Update", &owners(&["ours", "theirs"]));
        let left = entry("kube-controller-manager", "Update", &owners(&["theirs"]));
        let ours = entry(FIELD_MANAGER, "Apply", &owners(&["ours"]));
        assert_eq!(after(&[copied], true), Some(json!([left, ours])));
    }
}
