//! The manifests in `examples/`.

use std::path::Path;

use kube::{CustomResourceExt, Resource};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Validator, schemas};
use crate::{
    galera_cluster::GaleraCluster, sharded_database::ShardedDatabase, storage_cluster::StorageCluster,
    sync_cluster::SyncCluster,
};

#[test]
fn every_kind_has_valid_examples() {
    for folder in ["minimal", "production", "samples"] {
        check::<SyncCluster>(folder);
        check::<StorageCluster>(folder);
        check::<GaleraCluster>(folder);
        check::<ShardedDatabase>(folder);
    }
    check::<ShardedDatabase>("postgresql");
    check::<ShardedDatabase>("standby");
}

fn check<K: Resource<DynamicType = ()> + CustomResourceExt + DeserializeOwned>(folder: &str) {
    let file = format!("../examples/{folder}/{}.yaml", K::kind(&()).to_lowercase());
    let text = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(&file)).unwrap();
    let example: Value = serde_norway::from_str(&text).unwrap();
    assert_eq!(example["apiVersion"], *K::api_version(&()), "{file}");
    assert_eq!(example["kind"], *K::kind(&()), "{file}");
    has_only_known_fields(&example["spec"], &schemas::<K>().derived["properties"]["spec"], &file);
    Validator::of::<K>().accepts(&example["spec"]);
}

fn has_only_known_fields(value: &Value, schema: &Value, path: &str) {
    for item in value.as_array().into_iter().flatten() {
        has_only_known_fields(item, &schema["items"], path);
    }
    for (name, inner) in value.as_object().into_iter().flatten() {
        let (known, path) = (schema["properties"].get(name), format!("{path}: {name}"));
        let known = known.or_else(|| schema.get("additionalProperties"));
        has_only_known_fields(inner, known.unwrap_or_else(|| panic!("{path} is not a field")), &path);
    }
}
