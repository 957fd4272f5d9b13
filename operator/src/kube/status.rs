//! Updates of the status.

use kube::{
    Api,
    api::{DynamicObject, Patch, PatchParams},
    core::ApiResource,
};
use serde_json::{Map, Value, json};

use super::{Context, FIELD_MANAGER, request};
use crate::failure::Failure;

/// Merges a patch into the status. Fails with a conflict if the object is no longer in the observed version.
pub async fn patch(
    ctx: &Context,
    resource: &ApiResource,
    observed: &DynamicObject,
    status: Value,
) -> Result<DynamicObject, Failure> {
    let name = observed.metadata.name.as_deref().unwrap_or_default();
    let namespace = observed.metadata.namespace.as_deref().unwrap_or_default();
    let api = Api::<DynamicObject>::namespaced_with(ctx.client.clone(), namespace, resource);
    let patch = json!({
        "metadata": {"uid": observed.metadata.uid, "resourceVersion": observed.metadata.resource_version},
        "status": status,
    });
    let params = PatchParams { field_manager: Some(FIELD_MANAGER.into()), ..PatchParams::default() };
    let what = format!("write the status of {} {name}", resource.kind);
    let written = request(what, api.patch_status(name, &params, &Patch::Merge(&patch))).await;
    ctx.cache.forget(&resource.plural, namespace, &observed.metadata);
    written
}

/// The JSON merge patch (RFC 7396) that turns `old` into `new`. None if they are equal.
pub fn merge_patch(old: &Value, new: &Value) -> Option<Value> {
    let (Value::Object(old), Value::Object(new)) = (old, new) else {
        return (old != new).then(|| new.clone());
    };
    let mut patch = Map::new();
    for (key, value) in new {
        match old.get(key) {
            None => {
                patch.insert(key.clone(), value.clone());
            }
            Some(before) => {
                if let Some(change) = merge_patch(before, value) {
                    patch.insert(key.clone(), change);
                }
            }
        }
    }
    for key in old.keys().filter(|key| !new.contains_key(*key)) {
        patch.insert(key.clone(), Value::Null);
    }
    (!patch.is_empty()).then_some(Value::Object(patch))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_statuses_need_no_patch() {
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}], "replicas": 3});
        assert_eq!(merge_patch(&status, &status), None);
    }

    #[test]
    fn a_merge_patch_changes_adds_and_removes_fields() {
        let old = json!({"a": 1, "gone": {"x": 1}, "deep": {"same": 1, "other": 2}, "list": [1, 2]});
        let new = json!({"a": 1, "deep": {"same": 1, "other": 3}, "list": [1], "new": true});
        assert_eq!(
            merge_patch(&old, &new),
            Some(json!({"gone": null, "deep": {"other": 3}, "list": [1], "new": true}))
        );
    }
}
