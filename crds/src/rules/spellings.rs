//! Other spellings of values get the same verdict, and mean the same to the operator.

use serde_json::{Value, json};

use super::{Validator, resource};
use crate::{
    duration, galera_cluster::GaleraCluster, quantity, sharded_database::ShardedDatabase,
    storage_cluster::StorageCluster, sync_cluster::SyncCluster,
};

/// The same value with every duration, size and enum name in another spelling.
pub(super) fn respelled(schema: &Value, value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            fields.iter().map(|(name, field)| (name, respelled(&schema["properties"][name], field))).collect()
        }
        Value::Array(items) => items.iter().map(|item| respelled(&schema["items"], item)).collect(),
        Value::String(text) if schema["enum"].is_array() => text.to_uppercase().into(),
        Value::String(text) if schema["pattern"] == duration::PATTERN => {
            let length = duration::Duration::new(text).length();
            length.map_or_else(
                || value.clone(),
                |it| format!("0H {}.{:03} s", it.as_secs(), it.subsec_millis()).into(),
            )
        }
        Value::String(text)
            if schema["pattern"] == quantity::PATTERN || schema["pattern"] == quantity::AUTO_PATTERN =>
        {
            let bytes = quantity::Bytes::new(text).bytes().filter(|bytes| bytes % 1024 == 0);
            bytes.map_or_else(|| value.clone(), |bytes| format!("{}.0 kib", bytes / 1024).into())
        }
        _ => value.clone(),
    }
}

#[test]
fn fractions_sums_and_other_units_are_accepted() {
    let kind = Validator::of::<SyncCluster>();
    let spec = json!({
        "storage": {"size": "1.5Gi"}, "queue": {"maxBytes": "16MiB", "visibilityTimeout": "1m30s"},
        "cache": {"maxBytes": "2 mb", "leaseDuration": "1.5s"}, "resources": {"limits": {"memory": "1GiB"}},
    });
    kind.accepts(&spec);
    let read = resource::<SyncCluster>("demo", &spec).spec;
    let sizes =
        [&read.storage.size, &read.queue.max_bytes, &read.cache.max_bytes].map(quantity::Bytes::as_str);
    assert_eq!(sizes, ["1536Mi", "16Mi", "2M"]);
    assert_eq!(read.resources.limits.unwrap().memory.unwrap().0, "1Gi");
    kind.refuses(&json!({"storage": {"size": "0.06GiB"}}), "storage.size must be at least 64Mi");
    kind.refuses(&json!({"cache": {"leaseDuration": "1m0.1s"}}), "must be between 100ms and 1m");
}

#[test]
fn a_value_that_cannot_be_read_is_refused_with_examples() {
    let kind = Validator::of::<SyncCluster>();
    for size in ["a lot", "1,5Gi", "256m", "-1Gi"] {
        kind.refuses(&json!({"storage": {"size": size}}), "must be a size like 512Mi");
    }
    for ttl in ["30", "1m30", "soon", "2d"] {
        kind.refuses(&json!({"lock": {"defaultTtl": ttl}}), "must be a duration in ms, s, m and h");
    }
    let spec = json!({"spec": {"deletionPolicy": "Sometimes"}, "metadata": {"name": "demo"}});
    let refusal = super::judge::<SyncCluster>(&spec, None).unwrap();
    assert!(refusal.contains("must be one of Retain, Delete"), "{refusal}");
}

#[test]
fn every_enum_field_is_read_in_any_case() {
    fn check<K>()
    where
        K: kube::Resource<DynamicType = ()>
            + kube::CustomResourceExt
            + serde::de::DeserializeOwned
            + PartialEq,
    {
        let schema = &super::schemas::<K>().derived;
        let specs = enum_values(&schema["properties"]["spec"]);
        assert!(specs.len() >= 5);
        for spec in specs {
            let other = respelled(&schema["properties"]["spec"], &spec);
            assert!(resource::<K>("demo", &other) == resource::<K>("demo", &spec), "{other}");
        }
    }
    check::<SyncCluster>();
    check::<StorageCluster>();
    check::<GaleraCluster>();
    check::<ShardedDatabase>();
}

/// One object for each value of each enum field.
fn enum_values(schema: &Value) -> Vec<Value> {
    let own = schema["enum"].as_array().into_iter().flatten().cloned();
    let fields = schema["properties"].as_object().into_iter().flatten();
    let with = |name: &str, value: Value| {
        let mut object = required_only(schema);
        object[name] = value;
        object
    };
    own.chain(fields.flat_map(|(name, field)| enum_values(field).into_iter().map(move |it| with(name, it))))
        .collect()
}

/// Required fields are objects or strings.
fn required_only(schema: &Value) -> Value {
    if schema["type"] != "object" {
        return json!("text");
    }
    let names = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    names.map(|name| (name, required_only(&schema["properties"][name]))).collect()
}

#[test]
fn a_pasted_file_loses_its_byte_order_mark() {
    let spec =
        json!({"databases": [{"name": "a", "initSql": "\u{feff}SELECT 1"}], "config": "\u{feff}a = 1"});
    let galera = resource::<GaleraCluster>("shop", &spec).spec;
    assert_eq!((galera.databases[0].init_sql.as_deref(), &*galera.config), (Some("SELECT 1"), "a = 1"));
    let sharded = resource::<ShardedDatabase>("store", &spec).spec;
    assert_eq!(sharded.databases[0].init_sql.as_deref(), Some("SELECT 1"));
}
