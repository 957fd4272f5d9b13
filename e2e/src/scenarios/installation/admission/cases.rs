//! Specs that the API server must reject or accept, for each kind.

use serde_json::{Value, json};

use super::Cases;

const NO_DURATION: &str = "must be a duration";

/// The cases of every kind.
fn common() -> Cases {
    let peers = |peers| json!({"networkPolicy": {"clients": {"from": peers}}});
    let block = json!({"ipBlock": {"cidr": "10.0.0.0/8"}});
    let backup = |field: &str, value: &str| json!({"backup": {"s3": {"bucket": "backups"}, field: value}});
    let s3 = |field: &str, value: &str| json!({"backup": {"s3": {"bucket": "backups", field: value}}});
    Cases {
        refused: vec![
            (json!({"storage": {"size": "1Mi"}}), "storage.size must be at least 64Mi"),
            (json!({"tls": {"enabled": false, "required": true}}), "tls.required needs tls.enabled"),
            (json!({"tls": {"enabled": false, "secretName": "mine"}}), "tls.secretName needs tls.enabled"),
            (peers(json!([{}])), "networkPolicy.clients.from: each peer needs an ipBlock"),
            (
                peers(json!([{"ipBlock": {"cidr": "10.0.0.0/8"}, "podSelector": {}}])),
                "networkPolicy.clients.from: a peer cannot have both an ipBlock and selectors",
            ),
            (
                json!({"networkPolicy": {"enabled": false, "clients": {"from": []}}}),
                "networkPolicy.clients.from has no effect",
            ),
            (json!({"securityContext": {"runAsUser": 0}}), "spec.securityContext.runAsUser"),
            (json!({"service": {"type": "ExternalName"}}), "one of ClusterIP, NodePort, LoadBalancer"),
            (json!({"deletionPolicy": "Sometimes"}), "one of Retain, Delete"),
            (json!({"imagePullPolicy": "Sometimes"}), "one of Always, IfNotPresent, Never"),
            (
                json!({"storage": {"size": "2Gi", "maxSize": "1Gi"}}),
                "storage.maxSize must be at least storage.size",
            ),
            (json!({"storage": {"size": "a lot"}}), "spec.storage.size"),
            (json!({"storage": {"size": "big"}}), "must be a size like"),
            (backup("keepFor", "a month"), "must be a duration in s, m, h and d"),
            (backup("keepFor", "1M"), "write 30d for a month"),
            (backup("compression", "gzip"), "one of none, zstd"),
            (s3("addressing", "dns"), "one of path, virtualHost"),
            (s3("serverSideEncryption", "true"), "one of AES256, aws:kms"),
        ],
        accepted: vec![
            json!({"tls": {"required": true}}),
            json!({"networkPolicy": {"enabled": false}, "service": {"type": "loadbalancer"}}),
            json!({"securityContext": {"runAsUser": 1_000_680_000, "runAsGroup": 0}}),
            peers(json!([{"podSelector": {}}, block])),
            json!({"storage": {"size": "2.5 GiB"}, "resources": {"limits": {"memory": "1GiB"}}}),
            json!({"deletionPolicy": "delete", "imagePullPolicy": "NEVER"}),
            backup("keepFor", "30 d"),
            s3("addressing", "VirtualHost"),
        ],
        refused_changes: vec![
            (json!({"storage": {"size": "1000Mi"}}), "storage.size may not shrink"),
            (json!({"securityContext": {"runAsUser": 5000}}), "securityContext is immutable"),
            (
                json!({"restore": {"s3": {"bucket": "backups", "secretRef": {"name": "s3"}}}}),
                "restore can be set only when the resource is created",
            ),
            (json!({"hibernated": true}), "hibernated cannot change while paused"),
        ],
        accepted_changes: vec![
            json!({"storage": {"size": "1024Mi"}}),
            json!({"storage": {"size": "1.5GiB"}}),
            json!({"storage": {"size": "2Gi"}}),
            json!({"storage": {"storageClassName": "fast"}}),
            json!({"hibernated": true, "paused": false}),
        ],
        ..Cases::default()
    }
}

/// The cases of the kinds with an odd number of `replicas`.
fn replicas() -> Cases {
    let allowed = "replicas must be 1, 3, 5 or 7";
    let refused = [-1, 0, 2, 4, 6, 8].map(|replicas| (json!({"replicas": replicas}), allowed));
    Cases {
        refused: refused
            .into_iter()
            .chain([(json!({"replicas": "three"}), "must be of type integer")])
            .collect(),
        accepted: [1, 3, 5, 7].map(|replicas| json!({"replicas": replicas})).into(),
        refused_changes: vec![(json!({"replicas": 4}), allowed)],
        accepted_changes: vec![json!({"replicas": 5})],
        ..Cases::default()
    }
}

/// The cases of the kinds that can continue from one member.
fn bootstrap_from() -> Cases {
    let from =
        |position: &str| json!({"recovery": {"bootstrapFrom": {"member": "shop-1", "position": position}}});
    Cases {
        refused: vec![(from("1984"), "recovery.bootstrapFrom.position must be UUID:SEQNO")],
        accepted: vec![from("6b1d3e2a-7c55-11f0-8de9-0242ac120002:1984")],
        ..Cases::default()
    }
}

/// The cases of the kinds whose clients have tokens.
fn auth() -> Cases {
    let tokens = json!([{"name": "app"}]);
    Cases {
        refused: vec![
            (json!({"auth": {"tokens": [{"name": "My_app"}]}}), "auth.tokens: name must be"),
            (json!({"auth": {"open": true, "tokens": tokens}}), "remove it or auth.tokens"),
        ],
        accepted: vec![json!({"auth": {"open": true}}), json!({"auth": {"open": false, "tokens": tokens}})],
        ..Cases::default()
    }
}

pub(super) fn standby() -> Value {
    json!({"paused": true, "restore": {"s3": {"bucket": "backups", "secretRef": {"name": "s3"}}, "follow": true}})
}

fn differential() -> Value {
    json!({"backup": {"s3": {"bucket": "backups"}, "fullEvery": "7 d"}})
}

/// The fields of backups that only a ShardedDatabase has.
fn sharded_backups() -> Cases {
    let mut with_time = standby();
    with_time["restore"]["time"] = json!("2026-01-01T00:00:00Z");
    let stays = "restore.follow cannot be removed from a standby";
    Cases {
        refused: vec![(with_time, "restore.follow cannot be used with restore.time")],
        accepted: vec![standby(), differential()],
        refused_changes: vec![(
            standby(),
            "restore.follow can become true only when the resource is created",
        )],
        refused_standby_changes: vec![
            (json!({"restore": null}), stays),
            (json!({"restore": {"follow": null}}), stays),
        ],
        ..Cases::default()
    }
}

fn no_sharded_backups() -> Cases {
    Cases {
        refused: vec![
            (standby(), "restore.follow is supported only by a ShardedDatabase"),
            (differential(), "backup.fullEvery is supported only by a ShardedDatabase"),
        ],
        ..Cases::default()
    }
}

pub(super) fn refused_names() -> Vec<(String, &'static str)> {
    let label = "metadata.name must be a DNS label";
    vec![
        ("a".repeat(41), "metadata.name must have at most 40 characters"),
        ("2demo".to_owned(), label),
        ("a.b".to_owned(), label),
    ]
}

pub(super) fn sync_cluster() -> Cases {
    let mut refused = vec![
        (json!({"queue": {"maxBytes": "1Ki"}}), "queue.maxBytes must be at least 1Mi"),
        (json!({"lock": {"defaultTtl": "soon"}}), NO_DURATION),
        (json!({"cache": {"maxBytes": "1Ki"}}), "cache.maxBytes must be at least 1Mi"),
    ];
    for partitions in [-8, 0, 65] {
        refused.push((json!({"partitions": partitions}), "partitions must be between 1 and 64"));
    }
    for deliveries in [0, 1001] {
        let spec = json!({"queue": {"maxDeliveries": deliveries}});
        refused.push((spec, "queue.maxDeliveries must be between 1 and 1000"));
    }
    for (field, inner, values, why) in [
        (
            "queue",
            "visibilityTimeout",
            ["500ms", "13h"],
            "queue.visibilityTimeout must be between 1s and 12h",
        ),
        ("cache", "leaseDuration", ["99ms", "2m"], "cache.leaseDuration must be between 100ms and 1m"),
        ("lock", "defaultTtl", ["999ms", "25h"], "lock.defaultTtl must be between 1s and 24h"),
    ] {
        refused.extend(values.map(|value| (json!({field: {inner: value}}), why)));
    }
    refused
        .push((json!({"storage": {"maxSize": "1Ti"}}), "storage.maxSize is not supported by a SyncCluster"));
    common().with(no_sharded_backups()).with(replicas()).with(bootstrap_from()).with(auth()).with(Cases {
        refused,
        accepted: vec![
            json!({"partitions": 1}),
            json!({"partitions": 64}),
            json!({"storage": {"size": "64Mi"}}),
            json!({"queue": {"visibilityTimeout": "12h", "maxDeliveries": 1000, "maxBytes": "1Mi"}}),
            json!({"cache": {"leaseDuration": "100ms", "maxBytes": "1Mi"}, "lock": {"defaultTtl": "24h"}}),
        ],
        refused_changes: vec![(json!({"partitions": 16}), "partitions is immutable")],
        accepted_changes: vec![json!({"partitions": 1})],
        ..Cases::default()
    })
}

pub(super) fn storage_cluster() -> Cases {
    let recovery = |field: &str, value: &str| json!({"recovery": {field: value}});
    let key = |key| json!({"s3": {"keys": [key]}});
    let mysql = |mysql| json!({"metadata": {"mysql": mysql}});
    let galera = |name, database| mysql(json!({"galeraClusterRef": {"name": name}, "database": database}));
    common().with(no_sharded_backups()).with(bootstrap_from()).with(auth()).with(Cases {
        refused: vec![
            (json!({"replicas": 0}), "replicas must be between 1 and 32"),
            (json!({"replicas": 33}), "replicas must be between 1 and 32"),
            (json!({"scrub": {"interval": "weekly"}}), NO_DURATION),
            (json!({"scrub": {"interval": "0d"}}), "scrub.interval must be at least 2s"),
            (json!({"recovery": {"replaceAfter": "1s"}}), "recovery.replaceAfter must be at least 2s"),
            (json!({"s3": {"uploadExpiry": "1s"}}), "s3.uploadExpiry must be at least 2s"),
            (json!({"s3": {"buckets": [{"name": "Backups"}]}}), "s3.buckets: name must be"),
            (json!({"s3": {"domains": ["https://s3.example.com"]}}), "s3.domains: each must be a host name"),
            (key(json!({"name": "my_app"})), "s3.keys: name must be"),
            (key(json!({"name": "app", "buckets": []})), "buckets must not be empty"),
            (key(json!({"name": "app", "buckets": ["*"]})), "each of buckets must be"),
            (mysql(json!({})), "either galeraClusterRef or urlSecretRef"),
            (mysql(json!({"galeraClusterRef": {"name": "shop"}})), "database is required"),
            (mysql(json!({"urlSecretRef": {"name": "other/db"}})), "the name of a Secret"),
            (galera("other/shop", "files"), "the name of a GaleraCluster"),
            (galera("shop", "my files"), "database must be letters"),
            (galera("shop", "mysql"), "database must not be mysql"),
            (json!({"copies": 4}), "copies must not exceed replicas"),
            (json!({"copies": 0}), "copies must be between 1 and 7"),
            (recovery("interval", "soon"), NO_DURATION),
            (recovery("interval", "0s"), "recovery.interval must be between 1s and 1h"),
            (recovery("healthTimeout", "2m"), "recovery.healthTimeout must be between 100ms and 1m"),
            (recovery("replicationTimeout", "2h"), "recovery.replicationTimeout must be between 1s and 1h"),
        ],
        accepted: vec![
            json!({"replicas": 5, "copies": 5}),
            json!({"s3": {"domains": ["s3.example.com"]}}),
            recovery("interval", "1h"),
            json!({"replicas": 32, "scrub": {"interval": "7d"}, "s3": {"uploadExpiry": "1d12h"}}),
            key(json!({"name": "app", "buckets": ["my.backups"], "readOnly": true})),
            galera("shop", "files"),
            mysql(json!({"urlSecretRef": {"name": "db", "key": "url"}})),
        ],
        accepted_changes: vec![json!({"replicas": 2})],
        ..Cases::default()
    })
}

/// The cases of both databases.
fn database() -> Cases {
    let user = |mut user: Value| {
        (user["name"], user["database"]) = (json!("app"), json!("app"));
        json!({"databases": [{"name": "app"}, {"name": "test_app"}], "users": [user]})
    };
    common().with(Cases {
        refused: vec![
            (user(json!({"access": "admin"})), "one of owner, readWrite"),
            (user(json!({"alsoDatabases": ["nowhere"]})), "each of alsoDatabases must be one of databases"),
            (user(json!({"monitor": true})), "monitor is not allowed for an owner"),
        ],
        accepted: vec![user(json!({"alsoDatabases": ["test_app"], "access": "readOnly", "monitor": true}))],
        refused_changes: vec![(
            json!({"import": {"uriSecretRef": {"name": "old"}}}),
            "import can be set only",
        )],
        ..Cases::default()
    })
}

pub(super) fn galera_cluster() -> Cases {
    let user = |database: &str| json!({"databases": [{"name": "beauty"}], "users": [{"name": "app", "database": database}]});
    database().with(no_sharded_backups()).with(replicas()).with(bootstrap_from()).with(Cases {
        refused: vec![
            (json!({"version": "10.6"}), "version must be 10.11, 11.4 or 11.8"),
            (json!({"version": "11.4"}), "11.4 needs an image"),
            (json!({"storage": {"size": "256Mi"}}), "storage.size must be at least 512Mi"),
            (
                json!({"storage": {"size": "1Gi"}, "server": {"gcacheSize": "1Gi"}}),
                "server.gcacheSize must leave at least 256Mi",
            ),
            (json!({"server": {"gcacheSize": "1Mi"}}), "server.gcacheSize must be at least 16Mi"),
            (json!({"server": {"gcacheSize": "automatic"}}), "or auto"),
            (json!({"server": {"bufferPoolSize": "1Mi"}}), "server.bufferPoolSize must be at least 32Mi"),
            (json!({"proxy": {"queueTimeout": "soon"}}), NO_DURATION),
            (json!({"proxy": {"balance": "random"}}), "one of roundrobin, leastconn"),
            (json!({"service": {"type": "Open"}}), "one of ClusterIP, NodePort, LoadBalancer"),
            (json!({"sst": "copy"}), "one of mariabackup, rsync"),
            (json!({"sst": "rsync"}), "sst: rsync cannot be encrypted"),
            (json!({"proxy": {"replicas": 0}}), "proxy.replicas must be between 1 and 8"),
            (json!({"proxy": {"stats": {"port": 0}}}), "proxy.stats.port must be between 1 and 65535"),
            (json!({"proxy": {"queueTimeout": "9s"}}), "proxy.queueTimeout must be between 10s and 10m"),
            (json!({"databases": [{"name": "a.b"}]}), "databases: name must be letters"),
            (json!({"databases": [{"name": "mysql"}]}), "databases: name must not be mysql"),
            (json!({"users": [{"name": "App"}]}), "users: name must be lower-case letters"),
            (json!({"users": [{"name": "root"}]}), "users: name must not be root"),
            (user("nowhere"), "users: database must be one of databases"),
            (
                json!({"databases": [{"name": "a"}], "users": [{"name": "app", "alsoDatabases": ["a"]}]}),
                "users: alsoDatabases needs database",
            ),
            (json!({"databases": [{"name": "a"}, {"name": "a"}]}), "Duplicate value"),
        ],
        accepted: vec![
            json!({"version": "10.11", "storage": {"size": "512Mi"}}),
            json!({"sst": "rsync", "tls": {"enabled": false}}),
            json!({"storage": {"size": "1Gi"}, "server": {"gcacheSize": "768Mi", "bufferPoolSize": "32Mi"}}),
            json!({"server": {"gcacheSize": "auto", "bufferPoolSize": "Auto"}}),
            json!({"proxy": {"replicas": 8, "queueTimeout": "10s", "stats": {"port": 80}}}),
            user("beauty"),
        ],
        ..Cases::default()
    })
}

pub(super) fn sharded_database() -> Cases {
    let by = |how: &Value| {
        let mut table = json!({"table": "data", "column": "id"});
        if let (Some(table), Some(how)) = (table.as_object_mut(), how.as_object()) {
            table.extend(how.clone());
        }
        json!({"sharding": [table]})
    };
    let user = |name: &str, database: &str| json!({"databases": [{"name": "app"}], "users": [{"name": name, "database": database}]});
    database().with(sharded_backups()).with(Cases {
        refused: vec![
            (json!({"version": "16"}), "version must be \"15\""),
            (json!({"failover": {"leaseDuration": "1s"}}), "failover.leaseDuration must be between"),
            (json!({"shards": 17}), "shards must be between 1 and 16"),
            (json!({"replicasPerShard": 5}), "replicasPerShard must be between 0 and 4"),
            (json!({"router": {"replicas": 2}}), "router.replicas must be 1, or between 3 and 16"),
            (json!({"storage": {"size": "256Mi"}}), "storage.size must be at least 512Mi"),
            (json!({"replication": {"applyDelay": "2h"}}), "replication.applyDelay must be at most 1h"),
            (json!({"version": "15", "replication": {"keepChangeStreams": true}}), "replication.keepChangeStreams needs version 17"),
            (json!({"version": "17", "replicasPerShard": 0, "replication": {"keepChangeStreams": true}}), "replication.keepChangeStreams needs replicasPerShard"),
            (json!({"reads": {"maxLag": "soon"}}), NO_DURATION),
            (json!({"reads": {"from": "any"}}), "one of primary, replica"),
            (json!({"replication": {"mode": "quorum"}}), "one of async, sync"),
            (json!({"reads": {"maxLag": "0s"}}), "reads.maxLag must be between 1s and 1h"),
            (by(&json!({})), "exactly one of range, list and hash"),
            (by(&json!({"range": [{"shard": 0, "from": 6, "to": 6}]})), "from must be less than to"),
            (by(&json!({"range": [{"shard": 2}]})), "shard must be less than shards"),
            (json!({"databases": [{"name": "App"}]}), "databases: name must be lower-case letters"),
            (json!({"databases": [{"name": "postgres"}]}), "databases: name must not be postgres"),
            (user("App", "app"), "users: name must be lower-case letters"),
            (user("quartet", "app"), "users: name must not be postgres, quartet"),
            (user("app", "nowhere"), "users: database must be one of databases"),
        ],
        accepted: vec![
            by(&json!({"hash": {}})),
            by(&json!({"list": [{"shard": 1, "values": [1, "a"]}]})),
            by(&json!({"range": [{"shard": 0, "from": 1, "to": 6}, {"shard": 1, "from": 6}]})),
            json!({"router": {"replicas": 1}, "replicasPerShard": 0}),
            user("my-app", "app"),
            json!({"version": "18", "parameters": {"jit": false, "random_page_cost": 1.1, "work_mem": "8MB"}}),
        ],
        changed: json!({"databases": [{"name": "app"}], "sharding": by(&json!({"hash": {}}))["sharding"]}),
        refused_changes: vec![
            (json!({"version": "17"}), "version is immutable"),
            (json!({"databases": [{"name": "app", "locale": "de"}]}), "databases: locale is immutable"),
            (json!({"shards": 4}), "shards is immutable"),
            (json!({"sharding": []}), "the table cannot be removed from the list"),
            (by(&json!({"range": [{"shard": 0}]})), "sharding: the rule of a table is immutable"),
        ],
        accepted_changes: vec![json!({"replicasPerShard": 2})],
..Cases::default()
    })
}
