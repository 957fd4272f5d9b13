//! Describes a resource for the console.

use kube::ResourceExt;
use quartet_client::{Credentials, storage::s3};
use quartet_console::fleet::{
    Backup, Backups, Database, Detail, Galera, GaleraMember, Instance, Kind, Member, Members,
    Resource as Shown, S3Login, Shard, Sharded, Table,
};
use quartet_crds::{
    common::{Auth, BackupStatus, StoredBackup},
    galera_cluster::GaleraCluster,
    sharded_database::{ReadsFrom, ShardedDatabase},
    storage_cluster::StorageCluster,
    sync_cluster::SyncCluster,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::access::{DATABASE, Key, USER};
use crate::{
    galera_cluster, names, sharded_database, sharded_database::validate::milliseconds, storage_cluster,
    sync_cluster,
};

fn shown(obj: &(impl ResourceExt + Serialize), detail: Detail) -> Shown {
    // All kinds have these status fields, but in different types.
    let resource = serde_json::to_value(obj).unwrap_or_default();
    let status = &resource["status"];
    let ready = condition(status, "Ready");
    Shown {
        namespace: obj.namespace().unwrap_or_default(),
        name: obj.name_any(),
        ready: ready.is_some_and(|ready| ready["status"] == "True"),
        reason: ready.map_or_else(|| "Unobserved".to_owned(), |ready| text(&ready["reason"])),
        message: ready.map_or_default(|ready| text(&ready["message"])),
        members: text(&status["memberSummary"]),
        version: text(&status["version"]),
        created_at: obj.creation_timestamp().map(|created| created.0),
        backups: backups(status),
        s3: None,
        summary: super::summary::of(detail.kind(), &resource),
        detail,
    }
}

pub(super) fn condition<'a>(status: &'a Value, r#type: &str) -> Option<&'a Value> {
    status["conditions"].as_array()?.iter().find(|it| it["type"] == r#type)
}

pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn backups(status: &Value) -> Option<Backups> {
    let (backed_up, known) = (condition(status, "BackedUp")?, BackupStatus::deserialize(status).ok()?);
    let backup = |StoredBackup { name, started_at, bytes, .. }| Backup {
        name,
        started_at: started_at.0,
        bytes: u64::try_from(bytes).unwrap_or(0),
    };
    Some(Backups {
        backed_up: backed_up["status"] == "True",
        reason: text(&backed_up["reason"]),
        message: text(&backed_up["message"]),
        restorable_until: known.restorable_until.map(|time| time.0),
        stored: known.backups.into_iter().map(backup).collect(),
    })
}

/// `status.tls.ca`, which all kinds have. None without TLS.
fn ca(obj: &impl Serialize) -> Option<String> {
    serde_json::to_value(obj).ok()?.pointer("/status/tls/ca")?.as_str().map(str::to_owned)
}

/// Addresses of the client Service and of each member.
fn members(obj: &(impl ResourceExt + Serialize), replicas: i32, port: u16, token: Option<String>) -> Members {
    let (name, namespace, ca) = (obj.name_any(), obj.namespace().unwrap_or_default(), ca(obj));
    let scheme = if ca.is_some() { "https" } else { "http" };
    Members {
        clients: format!("{scheme}://{name}.{namespace}.svc:{port}"),
        members: pods(scheme, &name, &namespace, replicas, port),
        credentials: Credentials { ca, token },
    }
}

/// Members that are open without `auth.open` ignore it.
fn token(obj: &impl ResourceExt, kind: Kind, auth: Option<&Auth>, key: &Key) -> Option<String> {
    if auth.is_some_and(|auth| auth.open) {
        return None;
    }
    key.password(kind.path(), &obj.namespace()?, &obj.name_any())
}

/// Addresses of the pods of a StatefulSet.
fn pods(scheme: &str, set: &str, namespace: &str, replicas: i32, port: u16) -> Vec<Member> {
    let member = |ordinal| Member {
        name: names::member(set, ordinal),
        url: format!("{scheme}://{}:{port}", names::host(set, namespace, ordinal)),
    };
    (0..u16::try_from(replicas).unwrap_or(0)).map(member).collect()
}

pub(super) fn of_sync(obj: &SyncCluster, key: &Key) -> Shown {
    let token = token(obj, Kind::Sync, obj.spec.auth.as_ref(), key);
    shown(obj, Detail::SyncCluster(members(obj, obj.spec.replicas, sync_cluster::CLIENT_PORT, token)))
}

pub(super) fn of_storage(obj: &StorageCluster, key: &Key) -> Shown {
    let (name, namespace) = (obj.name_any(), obj.namespace().unwrap_or_default());
    let s3 = key.password(Kind::Storage.path(), &namespace, &name).map(|secret_access_key| S3Login {
        address: format!("{name}.{namespace}.svc:{}", s3::PORT),
        is_https: ca(obj).is_some(),
        access_key_id: USER.to_owned(),
        secret_access_key,
    });
    let token = token(obj, Kind::Storage, obj.spec.auth.as_ref(), key);
    let members = members(obj, obj.spec.replicas, storage_cluster::CLIENT_PORT, token);
    Shown { s3, ..shown(obj, Detail::StorageCluster(members)) }
}

fn database(
    obj: &(impl ResourceExt + Serialize),
    kind: Kind,
    port: u16,
    name: &str,
    key: &Key,
) -> Option<Database> {
    let (resource, namespace) = (obj.name_any(), obj.namespace().unwrap_or_default());
    Some(Database {
        password: key.password(kind.path(), &namespace, &resource)?,
        host: format!("{resource}.{namespace}.svc"),
        port,
        user: USER.to_owned(),
        name: name.to_owned(),
        ca: ca(obj),
    })
}

pub(super) fn of_galera(obj: &GaleraCluster, key: &Key, write: bool) -> Shown {
    let status = obj.status.as_ref();
    let member = |member: &quartet_crds::galera_cluster::MemberStatus| GaleraMember {
        name: member.name.clone(),
        state: member.wsrep_local_state_comment.clone().unwrap_or_default(),
        ready: member.wsrep_ready,
        cluster_size: member.cluster_size,
        seqno: member.seqno,
        message: member.message.clone(),
    };
    let detail = Galera {
        members: status.map_or_default(|status| status.members.iter().map(member).collect()),
        writer: status.and_then(|status| status.primary.clone()),
        // Exists only if the console may write.
        database: database(
            obj,
            Kind::Galera,
            galera_cluster::BALANCED_PORT,
            if write { DATABASE } else { "" },
            key,
        ),
    };
    shown(obj, Detail::GaleraCluster(detail))
}

pub(super) fn of_sharded(obj: &ShardedDatabase, key: &Key) -> Shown {
    let (spec, status) = (&obj.spec, obj.status.as_ref());
    let shard = |shard: &quartet_crds::sharded_database::ShardStatus| Shard {
        name: shard.name.clone(),
        primary: shard.primary.clone(),
        term: u64::try_from(shard.term).unwrap_or(0),
        instances: shard
            .instances
            .iter()
            .map(|instance| Instance {
                name: instance.name.clone(),
                role: format!("{:?}", instance.role),
                received: instance.received_lsn.clone(),
                lag_bytes: instance
                    .replay_lag_bytes
                    .or(instance.lag_bytes)
                    .and_then(|lag| u64::try_from(lag).ok()),
            })
            .collect(),
    };
    let first = spec.databases.first().map(|database| database.name.as_str());
    let routers = format!("{}-{}", obj.name_any(), sharded_database::ROUTER);
    let namespace = obj.namespace().unwrap_or_default();
    let detail = Sharded {
        routers: pods("http", &routers, &namespace, spec.router.replicas, sharded_database::TOPOLOGY_PORT),
        shards: status.map_or_default(|status| status.shards.iter().map(shard).collect()),
        table: spec.sharding.first().map(|it| Table { name: it.table.clone(), column: it.column.clone() }),
        apply_delay_ms: milliseconds(&spec.replication.apply_delay),
        reads_from_replicas: spec.reads.from == ReadsFrom::Replica,
        database: first
            .and_then(|name| database(obj, Kind::Sharded, sharded_database::POSTGRES_PORT, name, key)),
    };
    shown(obj, Detail::ShardedDatabase(detail))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_backups_in_a_status_are_listed() {
        let (started, completed) = ("2027-01-31T03:00:00Z", "2027-01-31T03:01:00Z");
        let mut status =
            json!({"conditions": [{"type": "Ready", "status": "False"}], "memberSummary": "0/3"});
        assert_eq!(backups(&status), None);
        status["conditions"] =
            json!([{"type": "BackedUp", "status": "True", "reason": "why", "message": "text"}]);
        status["backups"] =
            json!([{"name": "one", "startedAt": started, "completedAt": completed, "bytes": 7}]);
        status["restorableUntil"] = json!(completed);
        let wanted = json!({
            "backed_up": true, "reason": "why", "message": "text", "restorable_until": completed,
            "stored": [{"name": "one", "started_at": started, "bytes": 7}],
        });
        assert_eq!(json!(backups(&status)), wanted);
    }
}
