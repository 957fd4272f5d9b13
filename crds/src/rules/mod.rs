//! Tests of the validation rules, evaluated as the API server does.

mod common;
mod examples;
mod galera_cluster;
mod sharded_database;
mod spellings;
mod storage_cluster;
mod sync_cluster;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::{CustomResourceExt, Resource, core::cel};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Validates a resource of one kind by name, spec and, for an update, the old spec. Returns the error, if there is one.
#[derive(Clone, Copy)]
struct Validator(fn(&str, &Value, Option<&Value>) -> Option<String>);

impl Validator {
    const fn of<K>() -> Self
    where
        K: Resource<DynamicType = ()> + CustomResourceExt + DeserializeOwned,
    {
        Self(refusal::<K>)
    }

    fn accepts(self, spec: &Value) {
        assert_eq!((self.0)("demo", spec, None), None, "{spec}");
    }

    fn refuses(self, spec: &Value, why: &str) {
        self.refuses_named("demo", spec, why);
    }

    fn refuses_named(self, name: &str, spec: &Value, why: &str) {
        let refusal = (self.0)(name, spec, None);
        assert!(refusal.as_ref().is_some_and(|said| said.contains(why)), "{name} {spec}: {refusal:?}");
    }

    fn accepts_update(self, new: &Value, old: &Value) {
        assert_eq!((self.0)("demo", new, Some(old)), None, "{old} to {new}");
    }

    fn refuses_update(self, new: &Value, old: &Value, why: &str) {
        let refusal = (self.0)("demo", new, Some(old));
        assert!(refusal.as_ref().is_some_and(|said| said.contains(why)), "{old} to {new}: {refusal:?}");
    }
}

/// Also checks that the verdict is the same for other spellings of the values.
fn refusal<K>(name: &str, new: &Value, old: Option<&Value>) -> Option<String>
where
    K: Resource<DynamicType = ()> + CustomResourceExt + DeserializeOwned,
{
    resource::<K>(name, new);
    let (new, old) = (object::<K>(name, new), old.map(|old| object::<K>(name, old)));
    let verdict = judge::<K>(&new, old.as_ref());
    let respelled = spellings::respelled(&schemas::<K>().derived, &new);
    assert_eq!(judge::<K>(&respelled, old.as_ref()).is_some(), verdict.is_some(), "{respelled}: {verdict:?}");
    verdict
}

/// Applies the defaults and rules of the generated schema.
fn judge<K: CustomResourceExt>(new: &Value, old: Option<&Value>) -> Option<String> {
    let judged = cel::Validator::new().validate_compiled(&schemas::<K>().generated, new, old);
    judged.err().map(|errors| errors.to_string())
}

struct Schemas {
    /// The schema as it is derived, with the lists of enum values.
    derived: Value,
    generated: cel::CompiledSchema,
}

/// Kept, because compiling the rules takes much longer than evaluating them.
fn schemas<K: CustomResourceExt>() -> Arc<Schemas> {
    static KNOWN: Mutex<BTreeMap<&str, Arc<Schemas>>> = Mutex::new(BTreeMap::new());
    let schema = |crd: CustomResourceDefinition| {
        json!(crd.spec.versions[0].schema.as_ref().unwrap().open_api_v3_schema)
    };
    let compile = || {
        let generated = cel::compile_schema(&schema(crate::complete(K::crd(), &[])));
        Arc::new(Schemas { derived: schema(K::crd()), generated })
    };
    Arc::clone(KNOWN.lock().unwrap().entry(K::crd_name()).or_insert_with(compile))
}

fn object<K: Resource<DynamicType = ()>>(name: &str, spec: &Value) -> Value {
    json!({"apiVersion": K::api_version(&()), "kind": K::kind(&()), "metadata": {"name": name}, "spec": spec})
}

/// A resource with defaults for all missing fields.
fn resource<K: Resource<DynamicType = ()> + DeserializeOwned>(name: &str, spec: &Value) -> K {
    serde_json::from_value(object::<K>(name, spec)).unwrap()
}

/// Without limits, validation rules could exceed the API server's cost budget. Kubernetes' own types have their own limits.
#[test]
fn every_list_map_and_string_has_a_maximum_size() {
    for (file, crd) in crate::all() {
        let crd = serde_json::to_value(crd).unwrap();
        let spec = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
        let mut unbounded = Vec::new();
        visit(spec, "spec", &mut unbounded);
        assert_eq!(unbounded, Vec::<String>::new(), "{file}");
    }
}

fn visit(schema: &Value, path: &str, unbounded: &mut Vec<String>) {
    const FOREIGN: [&str; 5] = [
        "spec.scheduling.affinity",
        "spec.scheduling.tolerations",
        "spec.scheduling.topologySpread",
        "spec.networkPolicy.clients.from",
        "spec.env",
    ];
    let bounded = match schema["type"].as_str() {
        Some("array") => schema["maxItems"].is_u64(),
        Some("string") => {
            schema["maxLength"].is_u64() || schema["enum"].is_array() || schema["format"] == "date-time"
        }
        Some("object") if schema["additionalProperties"].is_object() => schema["maxProperties"].is_u64(),
        _ => true,
    };
    if !bounded && !FOREIGN[..1].contains(&path) {
        unbounded.push(path.to_owned());
    }
    if FOREIGN.contains(&path) {
        return;
    }
    if let Some(properties) = schema["properties"].as_object() {
        for (name, inner) in properties {
            visit(inner, &format!("{path}.{name}"), unbounded);
        }
    }
    for inner in [&schema["items"], &schema["additionalProperties"]] {
        if inner.is_object() {
            visit(inner, &format!("{path}[]"), unbounded);
        }
    }
}
