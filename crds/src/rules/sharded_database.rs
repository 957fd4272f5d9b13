//! Rules of ShardedDatabase.

use serde_json::json;

use super::{Validator, resource};
use crate::{quantity::Bytes, sharded_database::ShardedDatabase};

const KIND: Validator = Validator::of::<ShardedDatabase>();

#[test]
fn an_empty_spec_is_two_shards_with_a_replica_each() {
    KIND.accepts(&json!({}));
    let spec = resource::<ShardedDatabase>("store", &json!({})).spec;
    assert_eq!((spec.shards, spec.replicas_per_shard, spec.router.replicas), (2, 1, 3));
    assert_eq!(spec.storage.size, Bytes::new("2Gi"));
}

#[test]
fn counts_are_bounded_and_shards_stay() {
    KIND.refuses(&json!({"shards": 0}), "shards must be between 1 and 16");
    KIND.refuses(&json!({"replicasPerShard": 5}), "replicasPerShard must be between 0 and 4");
    KIND.refuses(&json!({"router": {"replicas": 2}}), "router.replicas must be 1, or between 3 and 16");
    KIND.refuses_update(&json!({"shards": 4}), &json!({"shards": 2}), "shards is immutable");
    KIND.refuses(&json!({"version": "16"}), "version must be \"15\"");
}

#[test]
fn a_table_is_sharded_in_one_way_over_shards_that_there_are() {
    let sharding = |how: serde_json::Value| {
        let mut table = json!({"table": "data", "column": "id"});
        table.as_object_mut().unwrap().extend(how.as_object().unwrap().clone());
        json!({"sharding": [table]})
    };
    KIND.accepts(&sharding(json!({"hash": {}})));
    KIND.accepts(&sharding(json!({"list": [{"shard": 0, "values": [1, "a"]}]})));
    KIND.accepts(&sharding(json!({"range": [{"shard": 0, "from": 1, "to": 6}, {"shard": 1, "from": 6}]})));
    KIND.refuses(&sharding(json!({})), "exactly one of range, list and hash");
    KIND.refuses(
        &sharding(json!({"hash": {}, "range": [{"shard": 0}]})),
        "exactly one of range, list and hash",
    );
    KIND.refuses(
        &sharding(json!({"range": [{"shard": 0, "from": 6, "to": 6}]})),
        "from must be less than to",
    );
    KIND.refuses(&sharding(json!({"range": [{"shard": 2}]})), "shard must be less than shards");
}

#[test]
fn a_table_keeps_its_rule() {
    let data = json!({"table": "data", "column": "id", "hash": {}});
    let other = json!({"table": "other", "column": "id", "hash": {}});
    let one = json!({"sharding": [data]});
    KIND.accepts_update(&json!({"sharding": [data, other]}), &one);
    KIND.refuses_update(&json!({"sharding": [other]}), &one, "cannot be removed from the list");
    KIND.refuses_update(&json!({}), &one, "cannot be removed from the list");
}

#[test]
fn users_and_databases_have_names_that_postgresql_takes() {
    let user =
        |name: &str| json!({"databases": [{"name": "app"}], "users": [{"name": name, "database": "app"}]});
    KIND.accepts(&user("my-app"));
    KIND.refuses(&user("postgres"), "must not be postgres");
    KIND.refuses(
        &json!({"users": [{"name": "app", "database": "app"}]}),
        "database must be one of databases",
    );
    KIND.refuses(&json!({"databases": [{"name": "template1"}]}), "must not be postgres, template0");
}

#[test]
fn synchronous_replication_needs_no_replica() {
    KIND.accepts(&json!({"replicasPerShard": 0}));
    KIND.accepts(&json!({"replicasPerShard": 0, "replication": {"mode": "sync"}}));
}

#[test]
fn kept_change_streams_need_a_replica_and_version_17() {
    let spec = |version, replicas, keeps| json!({"version": version, "replicasPerShard": replicas, "replication": {"keepChangeStreams": keeps}});
    KIND.accepts(&spec("17", 1, true));
    KIND.accepts(&spec("15", 0, false));
    KIND.refuses(&spec("15", 1, true), "keepChangeStreams needs version 17");
    KIND.refuses(&spec("18", 0, true), "keepChangeStreams needs replicasPerShard");
}

#[test]
fn the_version_and_the_locale_stay() {
    KIND.accepts(&json!({"version": "18"}));
    KIND.refuses_update(&json!({"version": "17"}), &json!({"version": "15"}), "version is immutable");
    let (plain, german) =
        (json!({"databases": [{"name": "app"}]}), json!({"databases": [{"name": "app", "locale": "de"}]}));
    KIND.accepts_update(&german, &json!({}));
    KIND.accepts_update(&german, &german);
    KIND.refuses_update(&german, &plain, "locale is immutable");
    KIND.refuses_update(&plain, &german, "locale is immutable");
}

#[test]
fn moves_allow_other_shards_rules_and_versions() {
    let before = json!({"sharding": [{"table": "data", "column": "id", "hash": {}}]});
    let rule = json!([{"table": "data", "column": "owner", "hash": {}}]);
    for (field, value) in [("shards", json!(3)), ("version", json!("17")), ("sharding", rule)] {
        let mut after = before.clone();
        after[field] = value;
        KIND.refuses_update(&after, &before, "moves.enabled");
        after["moves"] = json!({"enabled": true});
        KIND.accepts_update(&after, &before);
        KIND.accepts_update(&before, &after);
    }
}

#[test]
fn a_preview_allows_other_shards() {
    KIND.accepts_update(&json!({"shards": 3, "moves": {"preview": true}}), &json!({}));
}

#[test]
fn an_import_is_set_only_at_creation() {
    let import = |finish| json!({"import": {"uriSecretRef": {"name": "old"}, "finish": finish}});
    KIND.accepts_update(&import(true), &import(false));
    KIND.refuses_update(&import(false), &json!({}), "import can be set only when");
}

#[test]
fn access_can_be_granted() {
    let users = json!([{"name": "web", "database": "app", "access": "granted"}]);
    KIND.accepts(&json!({"databases": [{"name": "app"}], "users": users}));
}

#[test]
fn only_an_explicit_false_ends_a_standby_and_that_is_final() {
    let plain = json!({"restore": {"s3": {"bucket": "backups"}}});
    let [mut standby, promoted] =
        [true, false].map(|follow| json!({"restore": {"s3": {"bucket": "backups"}, "follow": follow}}));
    KIND.accepts_update(&standby, &standby);
    KIND.accepts_update(&promoted, &standby);
    for without in [&plain, &json!({})] {
        KIND.refuses_update(without, &standby, "restore.follow cannot be removed");
        KIND.accepts_update(without, &promoted);
    }
    for earlier in [&plain, &promoted] {
        KIND.refuses_update(&standby, earlier, "restore.follow can become true only");
    }

    standby["restore"]["time"] = json!("2026-01-01T00:00:00Z");
    KIND.refuses(&standby, "restore.follow cannot be used with restore.time");
}
