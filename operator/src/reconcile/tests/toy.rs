//! A minimal kind that uses every feature: a child, a Secret, a member, an operation, and a spec that can be invalid.

use std::fmt;

use k8s_openapi::{
    api::{
        core::v1::{ConfigMap, Secret},
        networking::v1::NetworkPolicy,
    },
    apimachinery::pkg::apis::meta::v1::Condition,
};
use kube::{CustomResource, ResourceExt};
use quartet_crds::{common::CommonSpec, conditions::Reason};
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;

use crate::{
    children::{Parent, secrets},
    failure::{Class, Failure},
    kube::{Context, store},
    members::observe::owned,
    names,
    plan::{Child, ObjectKind, Plan, Record},
    reconcile::{Fault, Inputs, Kind, Verdict},
    spec::faults::fault,
};

#[derive(CustomResource, Clone, Debug, Serialize, Deserialize)]
#[kube(
    group = "quartet.dev",
    version = "v1alpha1",
    kind = "Toy",
    namespaced,
    schema = "disabled",
    status = "ToyStatus"
)]
pub(crate) struct ToySpec {
    pub(crate) size: u32,
    #[serde(default, rename = "hasPolicy")]
    pub(crate) has_policy: bool,
    #[serde(flatten)]
    pub(crate) common: CommonSpec,
}

impl AsRef<CommonSpec> for ToySpec {
    fn as_ref(&self) -> &CommonSpec {
        &self.common
    }
}

impl AsMut<CommonSpec> for ToySpec {
    fn as_mut(&mut self) -> &mut CommonSpec {
        &mut self.common
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ToyStatus {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) conditions: Vec<Condition>,
    #[serde(default)]
    pub(crate) size: u32,
    #[serde(default)]
    pub(crate) reason: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) operation: Option<Resize>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Resize {
    pub(crate) id: Uuid,
    pub(crate) size: u32,
}

impl fmt::Display for Resize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "resize to {}", self.size)
    }
}

pub(crate) struct ToyKind;

pub(crate) struct Observed {
    member_size: u32,
    secret: Option<Secret>,
}

pub(crate) const LARGEST: u32 = 9;

impl Kind for ToyKind {
    type Resource = Toy;
    type Observed = Observed;
    type Valid = u32;
    type Call = Resize;
    type Status = ToyStatus;

    const LABEL: &'static str = "toy";

    async fn observe(ctx: &Context, obj: &Toy) -> Result<Observed, Failure> {
        let namespace = obj.namespace().unwrap_or_default();
        let member = store::get::<ConfigMap>(ctx, &namespace, "member").await?;
        let size = member.and_then(|member| member.data?.get("size")?.parse().ok());
        let parent = Parent::of(obj, Self::LABEL);
        let secret = owned::<Secret>(ctx, &parent, &names::admin(&parent.name)).await?;
        Ok(Observed { member_size: size.unwrap_or(0), secret })
    }

    fn validate(obj: &Toy, _: &Observed, _: &Inputs) -> Result<u32, Vec<Fault>> {
        if obj.spec.size <= LARGEST {
            return Ok(obj.spec.size);
        }
        Err(vec![fault("spec.size", Reason::ResourcesImpossible, format!("at most {LARGEST}"))])
    }

    fn restore(accepted: &Toy, _: &Inputs) -> Option<u32> {
        Some(accepted.spec.size)
    }

    fn field(_: ObjectKind, path: &str) -> String {
        path.replace("data.", "spec.")
    }

    fn plan(obj: &Toy, size: &u32, seen: &Observed, inputs: &Inputs) -> Plan<Resize> {
        let mut plan = Plan::idle(Reason::Settled, "");
        let parent = Parent::of(obj, Self::LABEL);
        plan.apply.push(Child::new(child(&parent, *size)));
        plan.apply.push(Child::new(secrets::admin(&parent, seen.secret.as_ref(), &inputs.secret)));
        if obj.spec.has_policy {
            let metadata = parent.metadata(parent.name.clone());
            plan.apply.push(Child::new(NetworkPolicy { metadata, spec: None }));
        }
        let open = obj.status.as_ref().and_then(|status| status.operation.clone());
        match open {
            Some(open) if seen.member_size == open.size => {
                plan.record = Some(Record { status: json!({"operation": null}), operation: None });
            }
            Some(open) => plan.calls.push(open),
            None if seen.member_size != *size => {
                let resize = Resize { id: inputs.ids[0], size: *size };
                plan.record =
                    Some(Record { status: json!({"operation": resize}), operation: Some(resize.id) });
                plan.calls.push(resize);
            }
            None => {}
        }
        if plan.record.is_some() || !plan.calls.is_empty() {
            plan.reason = Reason::ResizingVolumes;
        }
        plan
    }

    fn secured<'a>(_: &'a Self::Resource, _: &'a Self::Observed) -> Option<crate::security::Secured<'a>> {
        None
    }

    async fn call(ctx: &Context, obj: &Toy, _: &Observed, call: &Resize) -> Result<(), Failure> {
        let path = format!("/member/apis/quartet.dev/v1alpha1/namespaces/default/toys/{}", obj.name_any());
        let request = http::Request::post(path).body(serde_json::to_vec(call).unwrap()).unwrap();
        let answer = ctx.client.request::<serde_json::Value>(request).await;
        answer.map(|_| ()).map_err(|error| Failure::caused(Class::Transient, "resize", error))
    }

    fn status(obj: &Toy, seen: &Observed, verdict: &Verdict<'_, Self>) -> ToyStatus {
        let reason = match (verdict.faults.first(), verdict.outcome.taken.first()) {
            (Some(fault), _) => format!("{} {}", fault.reason, fault.field),
            (None, Some((_, name))) => format!("NameTaken {name}"),
            (None, None) => verdict.plan.reason.to_string(),
        };
        let operation = obj.status.as_ref().and_then(|status| status.operation.clone());
        ToyStatus { size: seen.member_size, reason, operation, ..ToyStatus::default() }
    }

    fn take_conditions(status: &mut ToyStatus) -> Vec<Condition> {
        std::mem::take(&mut status.conditions)
    }
}

fn child(parent: &Parent, size: u32) -> ConfigMap {
    ConfigMap {
        metadata: parent.metadata(parent.name.clone()),
        data: Some([("size".to_owned(), size.to_string())].into()),
        ..ConfigMap::default()
    }
}
