//! The custom resources of `quartet.dev` as Rust types, with schema, defaults, validation rules and columns. The YAML files
//! are generated from them. No IO, and nothing about how the operator handles a resource.

// kube's derive macro creates unreachable public types.
#![allow(unreachable_pub)]

pub mod common;
pub mod conditions;
pub mod duration;
pub mod galera_cluster;
pub mod quantity;
pub mod raft;
pub mod sharded_database;
mod spellings;
pub mod storage_cluster;
pub mod sync_cluster;

use conditions::{Observation, Type};
use galera_cluster::GaleraCluster;
use k8s_openapi::{
    apiextensions_apiserver::pkg::apis::apiextensions::v1::{
        CustomResourceColumnDefinition, CustomResourceDefinition, JSON, JSONSchemaProps,
    },
    apimachinery::pkg::apis::meta::v1::Time,
    jiff::Timestamp,
};
use kube::CustomResourceExt;
use serde_json::json;
use sharded_database::ShardedDatabase;
use storage_cluster::StorageCluster;
use sync_cluster::SyncCluster;

pub const GROUP: &str = "quartet.dev";
pub const VERSION: &str = "v1alpha1";

/// A field of every status, for the column PROBLEM. A column's JSONPath cannot select a condition by both type and status.
pub const PROBLEM: &str = "problem";

/// Every kind, with the name of its YAML file.
pub fn all() -> Vec<(&'static str, CustomResourceDefinition)> {
    vec![
        of::<SyncCluster>("synccluster.yaml", &sync_cluster::CONDITIONS),
        of::<StorageCluster>("storagecluster.yaml", &storage_cluster::CONDITIONS),
        of::<GaleraCluster>("galeracluster.yaml", &galera_cluster::CONDITIONS),
        of::<ShardedDatabase>("shardeddatabase.yaml", &sharded_database::CONDITIONS),
    ]
}

fn of<K: CustomResourceExt>(file: &'static str, types: &[Type]) -> (&'static str, CustomResourceDefinition) {
    (file, complete(K::crd(), types))
}

/// Adds what all kinds have in common. New resources get all conditions with status Unknown, even if no operator is running.
fn complete(mut crd: CustomResourceDefinition, types: &[Type]) -> CustomResourceDefinition {
    let observed: Vec<_> = types.iter().copied().map(Observation::unknown).collect();
    let conditions = conditions::update(&[], &observed, None, &Time(Timestamp::UNIX_EPOCH));
    for version in &mut crd.spec.versions {
        let own = version.additional_printer_columns.take().unwrap_or_default();
        version.additional_printer_columns = Some(columns(own));
        let schema = version.schema.as_mut().and_then(|schema| schema.open_api_v3_schema.as_mut());
        let Some(schema) = schema else { continue };
        spellings::accept(schema);
        let properties = schema.properties.as_mut();
        if let Some(status) = properties.and_then(|properties| properties.get_mut("status")) {
            status.default = Some(JSON(json!({"conditions": conditions})));
            status.properties.get_or_insert_default().insert(PROBLEM.to_owned(), problem_schema());
        }
    }
    crd
}

fn problem_schema() -> JSONSchemaProps {
    JSONSchemaProps {
        description: Some("The reason of the condition `Degraded`, while that is True.".to_owned()),
        type_: Some("string".to_owned()),
        ..JSONSchemaProps::default()
    }
}

/// Columns of `kubectl get`: those of all kinds, and the kind's own.
fn columns(own: Vec<CustomResourceColumnDefinition>) -> Vec<CustomResourceColumnDefinition> {
    let column = |name: &str, r#type: &str, json_path: &str| CustomResourceColumnDefinition {
        name: name.to_owned(),
        type_: r#type.to_owned(),
        json_path: json_path.to_owned(),
        ..CustomResourceColumnDefinition::default()
    };
    let ready =
        |name, field| column(name, "string", &format!(".status.conditions[?(@.type==\"Ready\")].{field}"));
    let mut all = vec![
        ready("READY", "status"),
        ready("REASON", "reason"),
        column("MEMBERS", "string", ".status.memberSummary"),
    ];
    // It is usually empty, and must not shift the others for scripts.
    let (last, own): (Vec<_>, Vec<_>) = own.into_iter().partition(|column| column.name == "MOVE");
    all.extend(own);
    all.push(column("VERSION", "string", ".status.version"));
    all.push(column("AGE", "date", ".metadata.creationTimestamp"));
    all.extend(last);
    all.push(CustomResourceColumnDefinition { priority: Some(1), ..ready("MESSAGE", "message") });
    all.push(column("PROBLEM", "string", &format!(".status.{PROBLEM}")));
    all
}

/// The YAML file of a CRD.
pub fn yaml(crd: &CustomResourceDefinition) -> Result<String, serde_norway::Error> {
    let body = serde_norway::to_string(crd)?;
    Ok(format!("# Generated from the types in crds/src by `quartet-operator crds`: edit those.\n{body}"))
}

#[cfg(test)]
mod rules;

#[cfg(test)]
mod tests {
    use std::{env, fs, path::Path};

    #[test]
    fn new_resources_have_all_conditions_as_unknown() {
        let crd = serde_json::to_value(&super::all()[0].1).unwrap();
        let status = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["status"];
        let conditions = status["default"]["conditions"].as_array().unwrap();
        assert_eq!(conditions.len(), 7);
        for condition in conditions {
            assert_eq!(
                (&condition["status"], &condition["reason"]),
                (&"Unknown".into(), &"Unobserved".into())
            );
            for field in status["properties"]["conditions"]["items"]["required"].as_array().unwrap() {
                assert!(!condition[field.as_str().unwrap()].is_null(), "{field}");
            }
        }
    }

    #[test]
    fn the_last_column_is_the_problem() {
        for (file, crd) in super::all() {
            let version = serde_json::json!(crd.spec.versions[0]);
            let last = version["additionalPrinterColumns"].as_array().unwrap().last().unwrap();
            assert_eq!(
                *last,
                serde_json::json!({"name": "PROBLEM", "type": "string", "jsonPath": ".status.problem"})
            );
            let status = &version["schema"]["openAPIV3Schema"]["properties"]["status"];
            assert_eq!(status["properties"]["problem"]["type"], "string", "{file}");
        }
    }

    #[test]
    fn every_field_has_a_description() {
        fn check(schema: &serde_json::Value, path: &str) {
            for (name, field) in schema["properties"].as_object().into_iter().flatten() {
                let path = format!("{path}.{name}");
                assert!(field["description"].is_string(), "{path}");
                check(field.get("items").unwrap_or(field), &path);
            }
        }
        for (file, crd) in super::all() {
            check(&serde_json::json!(crd.spec.versions[0].schema)["openAPIV3Schema"], file);
        }
    }

    /// `QUARTET_WRITE_CRDS=1 cargo test -p quartet-crds` writes the files instead of comparing them.
    #[test]
    fn the_files_match_the_types() {
        for (name, crd) in super::all() {
            let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(name);
            let wanted = super::yaml(&crd).unwrap();
            if env::var_os("QUARTET_WRITE_CRDS").is_some() {
                fs::write(&file, &wanted).unwrap();
            }
            assert_eq!(
                fs::read_to_string(&file).unwrap(),
                wanted,
                "{name} is out of date: write it with QUARTET_WRITE_CRDS=1"
            );
        }
    }
}
