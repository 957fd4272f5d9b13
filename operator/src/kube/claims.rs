//! Changes of claims beside those of a plan.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::{
    Api, Resource, ResourceExt,
    api::{Patch, PatchParams},
};
use serde_json::{Value, json};

use super::{Context, request};
use crate::failure::Failure;

/// The next apply would remove the fields of the operator's usual manager.
const FIELD_MANAGER: &str = "quartet-operator-expansion";

/// Fails with a conflict if the claim is no longer in the observed version.
pub(crate) async fn patch(
    ctx: &Context,
    observed: &PersistentVolumeClaim,
    mut patch: Value,
) -> Result<(), Failure> {
    let namespace = observed.namespace().unwrap_or_default();
    let api = Api::<PersistentVolumeClaim>::namespaced(ctx.client.clone(), &namespace);
    let params = PatchParams { field_manager: Some(FIELD_MANAGER.into()), ..PatchParams::default() };
    patch["metadata"]["resourceVersion"] = json!(observed.metadata.resource_version);

    let written =
        request("change the claim", api.patch(&observed.name_any(), &params, &Patch::Merge(&patch))).await;
    ctx.cache.forget(&PersistentVolumeClaim::plural(&()), &namespace, &observed.metadata);
    written.map(drop)
}
