//! Tests of the child objects.

use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};

use super::cluster;
use crate::{
    children::secrets::{self, value},
    fixture::parent,
    members::Members,
    names,
    raft::Desired,
};

fn desired(spec: Value) -> Desired {
    let mut cluster = cluster();
    cluster.resource.spec = serde_json::from_value(spec).unwrap();
    cluster.valid()
}

fn json(object: impl serde::Serialize) -> Value {
    serde_json::to_value(object).unwrap()
}

/// The spec of the StatefulSet.
fn set(spec: Value) -> Value {
    json(desired(spec).stateful_set(3, &Members::default()).spec)
}

fn pod(spec: Value) -> Value {
    set(spec)["template"]["spec"].take()
}

#[test]
fn patterns_of_keys_reach_the_members_unchanged() {
    let settings = desired(json!({"cache": {"durableKeys": ["session:*", "a, b"]}})).settings;
    assert_eq!(settings["QUARTET_DURABLE_KEYS"], r#"["session:*","a, b"]"#);
    assert!(!settings.contains_key("QUARTET_EVICTABLE_KEYS"));
}

#[test]
fn pods_meet_the_restricted_pod_security_standard() {
    let pod = pod(json!({}));
    assert_eq!(pod["securityContext"]["runAsNonRoot"], true);
    assert_eq!(pod["securityContext"]["seccompProfile"]["type"], "RuntimeDefault");
    let container = &pod["containers"][0]["securityContext"];
    assert_eq!(container["allowPrivilegeEscalation"], false);
    assert_eq!(container["readOnlyRootFilesystem"], true);
    assert_eq!(container["capabilities"]["drop"], json!(["ALL"]));
    assert_eq!(pod["automountServiceAccountToken"], false);
}

#[test]
fn pods_are_not_restarted_automatically_and_volumes_outlive_the_stateful_set() {
    let set = set(json!({}));
    assert_eq!(set["updateStrategy"]["type"], "OnDelete");
    assert_eq!(set["podManagementPolicy"], "Parallel");
    let kept = json!({"whenDeleted": "Retain", "whenScaled": "Retain"});
    assert_eq!(set["persistentVolumeClaimRetentionPolicy"], kept);
}

#[test]
fn a_change_of_settings_changes_the_template() {
    let changed = || json!({"lock": {"defaultTtl": "5s"}, "partitions": 3});
    let template = |spec| set(spec)["template"].take();
    assert_eq!(template(json!({})), template(json!({"replicas": 5})));
    assert_ne!(template(json!({"partitions": 3})), template(changed()));
    let data = desired(changed()).config_map().data.unwrap();
    for (name, value) in [
        ("QUARTET_CLUSTER", "demo"),
        ("QUARTET_LOCK_DEFAULT_TTL", "5s"),
        ("QUARTET_PARTITIONS", "3"),
        ("QUARTET_REDIS", "0.0.0.0:6379"),
        ("QUARTET_CACHE_MAX_BYTES", "64Mi"),
        ("QUARTET_CACHE_LEASE", "2s"),
    ] {
        assert_eq!(data[name], value, "{name}");
    }
}

#[test]
fn labels_of_the_user_do_not_replace_ours() {
    let set = set(json!({"podTemplate": {"metadata": {"labels": {"team": "a"}}}}));
    let labels = &set["template"]["metadata"]["labels"];
    assert_eq!((&labels["team"], &labels[names::INSTANCE]), (&json!("a"), &json!("demo")));
    assert_eq!(labels[names::MANAGED_BY], "quartet");
}

#[test]
fn members_prefer_different_hosts_and_zones_unless_the_spec_has_its_own_anti_affinity() {
    let avoided = |affinity: Value| {
        let pod = pod(json!({"scheduling": {"affinity": affinity}}));
        let terms = &pod["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"];
        let terms = terms.as_array().into_iter().flatten();
        terms.map(|term| term["podAffinityTerm"]["topologyKey"].clone()).collect::<Vec<_>>()
    };
    for affinity in [json!(null), json!({"nodeAffinity": {}})] {
        assert_eq!(avoided(affinity), ["kubernetes.io/hostname", "topology.kubernetes.io/zone"]);
    }
    assert!(avoided(json!({"podAntiAffinity": {}})).is_empty());
}

#[test]
fn the_schedulers_own_spreading_is_replaced_only_by_that_of_the_spec() {
    let spread = |spec| pod(spec)["topologySpreadConstraints"].take();
    assert!(spread(json!({})).is_null());
    let own = json!({"maxSkew": 2, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"});
    let own = spread(json!({"scheduling": {"topologySpread": [own]}}));
    assert_eq!(own.as_array().unwrap().len(), 1);
    assert_eq!(own[0]["labelSelector"]["matchLabels"][names::INSTANCE], "demo");
}

#[test]
fn the_default_request_of_memory_follows_the_volume_and_the_cache() {
    for (spec, memory) in [
        (json!({}), "1Gi"),
        (json!({"storage": {"size": "64Mi"}}), "160Mi"),
        (json!({"storage": {"size": "100Gi"}}), "1Gi"),
        (json!({"cache": {"maxBytes": "1Gi"}}), "1984Mi"),
        (json!({"resources": {"requests": {"memory": "100Mi"}}}), "100Mi"),
    ] {
        assert_eq!(pod(spec.clone())["containers"][0]["resources"]["requests"]["memory"], memory, "{spec}");
    }
}

#[test]
fn a_default_request_is_never_above_a_limit() {
    let pod = pod(json!({"resources": {"limits": {"memory": "32Mi"}}}));
    let resources = &pod["containers"][0]["resources"];
    assert_eq!(resources["requests"], json!({"cpu": "50m", "memory": "32Mi"}));
    assert_eq!(resources["limits"], json!({"memory": "32Mi"}));
}

#[test]
fn the_claim_template_of_a_live_stateful_set_does_not_change() {
    let (live, grown) = (desired(json!({})), desired(json!({"storage": {"size": "5Gi"}})));
    let live = live.stateful_set(3, &Members::default());
    let template = |set| json(set)["spec"]["volumeClaimTemplates"].take();
    let members = Members { stateful_set: Some(live.clone()), ..Members::default() };
    assert_eq!(template(grown.stateful_set(3, &members)), template(live.clone()));
    assert_ne!(template(grown.stateful_set(3, &Members::default())), template(live));
}

#[test]
fn only_the_headless_service_has_the_authenticated_port_and_members_that_are_not_ready() {
    let desired = desired(json!({}));
    let (clients, members) = (json(desired.clients_service().spec), json(desired.members_service().spec));
    let ports = |service: &Value| -> Vec<_> {
        service["ports"].as_array().unwrap().iter().map(|port| port["port"].as_i64().unwrap()).collect()
    };
    assert_eq!((ports(&clients), ports(&members)), (vec![8100, 6379], vec![8101, 8198, 8199]));
    assert_eq!((&members["clusterIP"], &members["publishNotReadyAddresses"]), (&json!("None"), &json!(true)));
    assert!(clients["publishNotReadyAddresses"].is_null());
}

#[test]
fn the_disruption_budget_keeps_a_quorum() {
    let desired = desired(json!({}));
    let least = |voters| json(desired.disruption_budget(voters)?)["spec"]["minAvailable"].as_i64();
    assert_eq!([1, 3, 5, 7].map(least), [None, Some(2), Some(3), Some(4)]);
}

#[test]
fn a_missing_token_is_generated_and_a_live_one_is_kept() {
    let admin = |live: Option<&Secret>, fresh| secrets::admin(&parent("demo"), live, fresh);
    let mut secret = admin(None, "fresh");
    assert_eq!(secret.metadata.uid, None, "there is no Secret yet");
    secret.metadata.uid = Some("first".to_owned());
    let again = admin(Some(&secret), "other");
    assert_eq!(value(&again, "token"), Some(secrets::text("fresh")));
    assert_eq!(again.metadata.uid.as_deref(), Some("first"), "the token is written only to this Secret");
    secret.data = None;
    assert_eq!(value(&admin(Some(&secret), "other"), "token"), Some(secrets::text("other")));
}
