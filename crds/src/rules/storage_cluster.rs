//! Rules of StorageCluster.

use serde_json::json;

use super::{Validator, resource};
use crate::{quantity::Bytes, storage_cluster::StorageCluster};

const KIND: Validator = Validator::of::<StorageCluster>();

#[test]
fn an_empty_spec_is_three_members() {
    KIND.accepts(&json!({}));
    let spec = resource::<StorageCluster>("files", &json!({})).spec;
    assert_eq!((spec.replicas, spec.copies, spec.storage.size), (3, None, Bytes::new("5Gi")));
    assert_eq!(spec.recovery.interval.as_str(), "30s");
}

#[test]
fn each_copy_is_on_another_member() {
    KIND.accepts(&json!({"replicas": 5, "copies": 2}));
    KIND.refuses(&json!({"replicas": 3, "copies": 4}), "copies must not exceed replicas");
    KIND.refuses(&json!({"copies": 0}), "copies must be between 1 and 7");
}

#[test]
fn members_can_be_added_and_removed() {
    KIND.accepts_update(&json!({"replicas": 32}), &json!({"replicas": 3}));
    KIND.accepts_update(&json!({"replicas": 4}), &json!({"replicas": 5}));
    for replicas in [0, 33] {
        KIND.refuses(&json!({"replicas": replicas}), "replicas must be between 1 and 32");
    }
}

#[test]
fn long_durations_can_have_days() {
    for (part, field) in [("scrub", "interval"), ("s3", "uploadExpiry"), ("recovery", "replaceAfter")] {
        for value in ["7d", "30 D", "0.5d", "1d12h", "168h", "2s"] {
            KIND.accepts(&json!({part: {field: value}}));
        }
        for value in ["0d", "0.0d", "1s"] {
            KIND.refuses(&json!({part: {field: value}}), &format!("{part}.{field} must be at least 2s"));
        }
        KIND.refuses(&json!({part: {field: "1w"}}), "must be a duration in s, m, h and d");
    }
    let spec = resource::<StorageCluster>("files", &json!({"scrub": {"interval": "1d12h"}})).spec;
    assert_eq!([spec.scrub.interval.as_str(), spec.s3.upload_expiry.as_str()], ["129600000ms", "7d"]);
}

#[test]
fn buckets_have_names_that_s3_allows() {
    let bucket = |name: &str| json!({"s3": {"buckets": [{"name": name}]}});
    let of_key = |name: &str| json!({"s3": {"keys": [{"name": "app", "buckets": ["backups", name]}]}});
    for name in ["abc", "my.backups-2", "1.2.3"] {
        KIND.accepts(&bucket(name));
        KIND.accepts(&of_key(name));
    }
    for name in ["", "ab", "Backups", "a_b", "-ab", "ab.", "a..b", "10.0.0.1", "xn--a", "*"] {
        KIND.refuses(&bucket(name), "s3.buckets: name must be 3 to 63");
        KIND.refuses(&of_key(name), "s3.keys: each of buckets must be 3 to 63");
    }
}

#[test]
fn domains_are_host_names() {
    let domain = |name: &str| json!({"s3": {"domains": ["s3.example.com", name]}});
    for name in ["localhost", "S3.Example.COM.", "s3.10.0.0.1.example:9000"] {
        KIND.accepts(&domain(name));
    }
    for name in ["", ".", "*.example.com", "https://example.com", "example.com/", "a..b", "a-.b", "10.0.0.1"]
    {
        KIND.refuses(&domain(name), "s3.domains: each must be a host name");
    }
}

#[test]
fn a_key_has_a_name_and_all_or_some_buckets() {
    let key = |key| json!({"s3": {"keys": [key]}});
    KIND.accepts(&key(json!({"name": "app", "readOnly": true})));
    KIND.refuses(&key(json!({"name": "app", "buckets": []})), "buckets must not be empty");
    KIND.refuses(&key(json!({"name": "My_App"})), "s3.keys: name must be");
}

#[test]
fn mysql_is_a_galera_cluster_with_a_database_or_a_url() {
    let mysql = |mysql| json!({"metadata": {"mysql": mysql}});
    let named = json!({"name": "shop"});
    KIND.accepts(&mysql(json!({"galeraClusterRef": named, "database": "files"})));
    KIND.accepts(&mysql(json!({"urlSecretRef": named})));
    for (spec, why) in [
        (json!({}), "either galeraClusterRef or urlSecretRef"),
        (json!({"galeraClusterRef": named, "database": "a", "urlSecretRef": named}), "either"),
        (json!({"galeraClusterRef": named}), "database is required"),
        (json!({"urlSecretRef": named, "database": "a"}), "not allowed with urlSecretRef"),
        (json!({"galeraClusterRef": named, "database": "MySQL"}), "must not be mysql"),
        (json!({"galeraClusterRef": named, "database": "a`b"}), "must be letters"),
        (json!({"galeraClusterRef": {"name": "other/shop"}, "database": "a"}), "in this namespace"),
        (json!({"urlSecretRef": {"name": "other/shop"}}), "in this namespace"),
    ] {
        KIND.refuses(&mysql(spec), why);
    }
}

#[test]
fn durations_are_bounded() {
    for (field, value) in [("interval", "0s"), ("healthTimeout", "99ms"), ("replicationTimeout", "2h")] {
        KIND.refuses(&json!({"recovery": {field: value}}), &format!("recovery.{field} must be between"));
    }
    KIND.accepts(&json!({"recovery": {"interval": "1h", "healthTimeout": "1m", "replicationTimeout": "1s"}}));
}
