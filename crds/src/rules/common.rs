//! Rules of all kinds.

use kube::CustomResourceExt;
use serde_json::{Value, json};

use super::{Validator, judge, object};
use crate::{
    galera_cluster::GaleraCluster, sharded_database::ShardedDatabase, storage_cluster::StorageCluster,
    sync_cluster::SyncCluster,
};

const KINDS: [Validator; 3] =
    [Validator::of::<SyncCluster>(), Validator::of::<StorageCluster>(), Validator::of::<GaleraCluster>()];

#[test]
fn members_are_one_three_five_or_seven() {
    for kind in [Validator::of::<SyncCluster>(), Validator::of::<GaleraCluster>()] {
        for replicas in [1, 3, 5, 7] {
            kind.accepts(&json!({"replicas": replicas}));
        }
        for replicas in [0, 2, 4, 6, 8, 9, -1] {
            kind.refuses(&json!({"replicas": replicas}), "replicas must be 1, 3, 5 or 7");
        }
    }
}

#[test]
fn a_volume_grows_but_never_shrinks() {
    let size = |size: &str| json!({"storage": {"size": size}});
    for kind in KINDS {
        kind.accepts_update(&size("2Gi"), &size("1Gi"));
        kind.accepts_update(&size("1024Mi"), &size("1Gi"));
        kind.refuses_update(&size("1000Mi"), &size("1Gi"), "storage.size may not shrink");
    }
}

#[test]
fn a_running_restore_keeps_the_backup_and_time_that_were_chosen() {
    let resource = |backup: &str, time: Option<&str>, status: &Value| {
        let mut spec =
            json!({"storage": {"size": "1Gi"}, "restore": {"s3": {"bucket": "backups"}, "backup": backup}});
        if let Some(time) = time {
            spec["restore"]["time"] = json!(time);
        }
        let mut resource = object::<GaleraCluster>("demo", &spec);
        resource["status"] = json!({"restore": status});
        resource
    };
    let (time, earlier) = ("2027-01-31T14:05:00Z", "2027-01-31T14:00:00Z");

    for (status, is_fixed) in [
        (json!({"startedAt": time}), false),
        (json!({"startedAt": time, "backup": "a"}), true),
        (json!({"startedAt": time, "backup": "a", "completedAt": time}), false),
    ] {
        let old = resource("latest", Some(time), &status);
        assert_eq!(judge::<GaleraCluster>(&old, Some(&old)), None);
        for (backup, time) in [("latest", Some(earlier)), ("latest", None), ("b", Some(time))] {
            let refusal = judge::<GaleraCluster>(&resource(backup, time, &status), Some(&old));
            assert_eq!(refusal.is_some(), is_fixed, "{status}, {backup}, {time:?}: {refusal:?}");
        }
    }
}

#[test]
fn the_storage_class_can_change() {
    let class = |class: &str| json!({"storage": {"size": "1Gi", "storageClassName": class}});
    let default = || json!({"storage": {"size": "1Gi"}});
    for kind in KINDS {
        for (new, old) in
            [(class("fast"), class("slow")), (class("fast"), default()), (default(), class("fast"))]
        {
            kind.accepts_update(&new, &old);
        }
    }
}

#[test]
fn a_name_is_a_dns_label_and_leaves_room_for_its_children() {
    let (longest, longer) = ("a".repeat(40), "a".repeat(41));
    for kind in KINDS {
        for name in ["demo-2", longest.as_str()] {
            assert_eq!((kind.0)(name, &json!({}), None), None, "{name}");
        }
        let too_long = "metadata.name must have at most 40 characters";
        kind.refuses_named(&longer, &json!({}), too_long);
        for name in ["2demo", "a.b", "demo-"] {
            kind.refuses_named(name, &json!({}), "metadata.name must be a DNS label");
        }
    }
}

#[test]
fn hibernation_does_not_change_while_paused() {
    let spec = |hibernated: bool, paused: bool| json!({"hibernated": hibernated, "paused": paused});
    for kind in KINDS {
        kind.accepts_update(&spec(true, false), &spec(false, false));
        kind.accepts_update(&spec(true, true), &spec(true, false));
        kind.accepts_update(&spec(true, false), &spec(false, true));
        let why = "hibernated cannot change while paused";
        kind.refuses_update(&spec(true, true), &spec(false, true), why);
    }
}

#[test]
fn no_setting_of_tls_is_accepted_without_effect() {
    for kind in KINDS {
        kind.accepts(&json!({"tls": {"enabled": true, "required": true, "secretName": "public"}}));
        kind.accepts(&json!({"tls": {"required": true}}));
        let off = |field: &str, value| json!({"tls": {"enabled": false, field: value}});
        kind.refuses(&off("required", json!(true)), "tls.required needs tls.enabled");
        kind.refuses(&off("secretName", json!("public")), "tls.secretName needs tls.enabled");
    }
}

#[test]
fn a_resource_is_open_or_has_tokens() {
    let tokens = json!([{"name": "app"}]);
    for kind in [Validator::of::<SyncCluster>(), Validator::of::<StorageCluster>()] {
        for auth in [json!({}), json!({"open": true}), json!({"open": false, "tokens": tokens})] {
            kind.accepts(&json!({"auth": auth}));
        }
        kind.refuses(&json!({"auth": {"open": true, "tokens": tokens}}), "remove it or auth.tokens");
    }
}

/// The API server applies defaults to stored resources too.
#[test]
fn nothing_in_auth_has_a_default_apart_from_the_fields_of_a_token() {
    for crd in [SyncCluster::crd(), StorageCluster::crd()] {
        let schema = json!(crd.spec.versions[0].schema);
        let auth = &schema["openAPIV3Schema"]["properties"]["spec"]["properties"]["auth"];
        for field in [auth, &auth["properties"]["open"], &auth["properties"]["tokens"]] {
            assert!(field.is_object() && field.get("default").is_none(), "{field}");
        }
    }
}

#[test]
fn a_peer_of_clients_is_addresses_or_selectors() {
    let from = |peers: Value| json!({"networkPolicy": {"clients": {"from": peers}}});
    let (block, all) = (json!({"cidr": "10.0.0.0/8"}), json!({}));
    for kind in KINDS {
        for peers in [
            json!([]),
            json!([{"ipBlock": block}, {"podSelector": all}]),
            json!([{"podSelector": all, "namespaceSelector": all}]),
        ] {
            kind.accepts(&from(peers));
        }
        kind.refuses(&from(json!([{"podSelector": all}, {}])), "networkPolicy.clients.from: each peer needs");
        for selector in ["podSelector", "namespaceSelector"] {
            let both = from(json!([{"ipBlock": block, selector: all}]));
            kind.refuses(
                &both,
                "networkPolicy.clients.from: a peer cannot have both an ipBlock and selectors",
            );
        }
    }
}

#[test]
fn the_user_never_changes() {
    let user = |id: u32| json!({"securityContext": {"runAsUser": id}});
    for kind in KINDS {
        kind.accepts_update(&user(5000), &user(5000));
        kind.accepts_update(&json!({}), &json!({}));
        for (new, old) in [(user(5000), user(5001)), (user(5000), json!({})), (json!({}), user(5000))] {
            kind.refuses_update(&new, &old, "securityContext is immutable");
        }
    }
}

#[test]
fn clients_cannot_be_restricted_without_policies() {
    for kind in KINDS {
        kind.accepts(&json!({"networkPolicy": {"enabled": false}}));
        let both = json!({"networkPolicy": {"enabled": false, "clients": {"from": []}}});
        kind.refuses(&both, "networkPolicy.clients.from has no effect");
    }
}

#[test]
fn the_use_of_a_volume_ignores_small_changes() {
    let used = |free, total| crate::common::volume_used_percent(free, total, Some(50));
    assert_eq!([520, 480, 470, 0].map(|free| used(free, 1000)), [50, 50, 53, 100].map(Some));
    assert_eq!(used(0, 0), None);
}

#[test]
fn a_month_of_backups_is_not_taken_for_a_minute() {
    let keep_for = |period: &str| json!({"backup": {"s3": {"bucket": "backups"}, "keepFor": period}});
    for kind in KINDS {
        for period in ["30D", "720H", "10m", "500MS"] {
            kind.accepts(&keep_for(period));
        }
        for period in ["1M", "6 M", "1M 12h"] {
            kind.refuses(&keep_for(period), "write 30d for a month");
        }
    }
}

#[test]
fn further_databases_are_listed_and_a_monitor_is_no_owner() {
    let spec = |mut user: Value| {
        (user["name"], user["database"]) = ("app".into(), "app".into());
        json!({"databases": [{"name": "app"}, {"name": "test_app"}], "users": [user]})
    };
    for kind in [Validator::of::<GaleraCluster>(), Validator::of::<ShardedDatabase>()] {
        kind.accepts(&spec(json!({"alsoDatabases": ["test_app"], "monitor": false})));
        kind.refuses(
            &spec(json!({"alsoDatabases": ["test_app", "other"]})),
            "alsoDatabases must be one of databases",
        );

        kind.accepts(&spec(json!({"monitor": true, "access": "READONLY"})));
        for owner in [json!({"monitor": true}), json!({"monitor": true, "access": "Owner"})] {
            kind.refuses(&spec(owner), "monitor is not allowed for an owner");
        }
    }
}

#[test]
fn the_limit_of_growth_is_at_least_the_size() {
    let limit = |size: &str| json!({"storage": {"size": "1Gi", "maxSize": size}});
    let [sync, storage, galera] = KINDS;
    for kind in [storage, galera, Validator::of::<ShardedDatabase>()] {
        kind.accepts(&limit("1024Mi"));
        kind.accepts_update(&limit("1.5 GiB"), &limit("1Ti"));
        kind.refuses(&limit("1GB"), "storage.maxSize must be at least storage.size");
        for text in ["", "a lot"] {
            let refusal = (kind.0)("demo", &limit(text), None).unwrap();
            assert!(refusal.contains("must be a size like") && !refusal.contains("quantity"), "{refusal}");
        }
    }
    sync.refuses(&limit("2Gi"), "storage.maxSize is not supported");
}

#[test]
fn only_a_sharded_database_has_differential_backups_and_standbys() {
    for (parent, field, value) in [("backup", "fullEvery", json!("7d")), ("restore", "follow", json!(true))] {
        let spec = json!({parent: {"s3": {"bucket": "backups"}, field: value}});
        Validator::of::<ShardedDatabase>().accepts(&spec);
        for kind in KINDS {
            kind.refuses(&spec, &format!("{parent}.{field} is supported only"));
        }
    }
}

#[test]
fn a_status_has_room_for_all_conditions() {
    for (file, crd) in crate::all() {
        let crd = json!(crd);
        let status = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["status"];
        let room = status["properties"]["conditions"]["maxItems"].as_u64().unwrap();
        assert!(room >= crate::conditions::Type::ALL.len() as u64, "{file}");
    }
}
