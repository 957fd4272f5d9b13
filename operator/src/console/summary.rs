//! What the top of a resource's page shows, from the JSON of the resource.

use quartet_client::storage::s3;
use quartet_console::fleet::{Endpoint, Kind, LongWork, Notice, Summary, Usage};
use quartet_crds::{common::Auth, conditions::Reason};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    fleet::{condition, text},
    history,
};
use crate::{galera_cluster, names, sharded_database, storage_cluster, sync_cluster};

/// The conditions that people should know of, each with the status that makes it so.
const NOTICED: [(&str, &str); 13] = [
    ("Ready", "False"),
    ("Ready", "Unknown"),
    ("Accepted", "False"),
    ("Degraded", "True"),
    ("BackedUp", "False"),
    ("FullyReplicated", "False"),
    ("MetadataCopied", "False"),
    ("Moving", "True"),
    ("Importing", "True"),
    ("VolumesCannotGrow", "True"),
    ("ChangeStreamsProtected", "False"),
    ("QuorumAtRisk", "True"),
    ("OldStorageClass", "True"),
];

pub(super) fn of(kind: Kind, resource: &Value) -> Summary {
    let status = &resource["status"];
    Summary {
        notices: notices(status),
        progress: items(&status["progress"]).map(running).collect(),
        outages: history::outages(status),
        history: history::incidents(status),
        volumes: volumes(status),
        endpoints: endpoints(kind, resource),
        databases: items(&resource["spec"]["databases"]).map(|database| text(&database["name"])).collect(),
        preview: serde_json::from_value(status["move"]["preview"].clone()).ok(),
    }
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn notices(status: &Value) -> Vec<Notice> {
    let mut notices = Vec::new();
    for (r#type, noticed) in NOTICED {
        let Some(found) = condition(status, r#type).filter(|it| it["status"] == noticed) else { continue };
        let reason = text(&found["reason"]);
        let known = Reason::ALL.iter().find(|known| known.as_str() == reason);
        let advice = known.map_or("", |known| known.documentation().1).to_owned();
        let notice = Notice { reason, message: text(&found["message"]), advice };
        // Ready repeats the condition that makes it False, and adds the causes.
        let repeats =
            |shown: &Notice| shown.reason == notice.reason && shown.message.starts_with(&notice.message);
        if !notices.iter().any(repeats) {
            notices.push(notice);
        }
    }
    notices
}

fn running(work: &Value) -> LongWork {
    LongWork {
        task: text(&work["task"]),
        pod: text(&work["pod"]),
        started_at: text(&work["startedAt"]).parse().ok(),
        bytes: work["bytes"].as_u64(),
        total_bytes: work["totalBytes"].as_u64(),
    }
}

fn volumes(status: &Value) -> Vec<Usage> {
    let usage = |what: String, member: &Value| {
        Some(Usage { what, member: text(&member["name"]), percent: member["volumeUsedPercent"].as_u64()? })
    };
    let mut all: Vec<_> = items(&status["members"]).filter_map(|it| usage("Volume".into(), it)).collect();
    for (number, shard) in items(&status["shards"]).enumerate() {
        all.extend(items(&shard["instances"]).filter_map(|it| usage(format!("Shard {number}"), it)));
    }
    all
}

fn endpoints(kind: Kind, resource: &Value) -> Vec<Endpoint> {
    let (spec, metadata) = (&resource["spec"], &resource["metadata"]);
    let (name, namespace) = (text(&metadata["name"]), text(&metadata["namespace"]));
    let has_tls = resource["status"]["tls"]["ca"].is_string();
    let secrets = |list: &Value, generated: fn(&str, &str) -> String| -> Vec<String> {
        let secret = |entry: &Value| match entry.get("secretRef").or(entry.get("passwordSecretRef")) {
            Some(own) => text(&own["name"]),
            None => generated(&name, &text(&entry["name"])),
        };
        items(list).map(secret).chain(has_tls.then(|| names::ca(&name))).collect()
    };
    let endpoint = |protocol: &str, scheme: &str, service: &str, port: u16, secrets| Endpoint {
        protocol: protocol.to_owned(),
        address: format!("{scheme}://{service}.{namespace}.svc:{port}"),
        secrets,
    };
    let (http, redis) = if has_tls { ("https", "rediss") } else { ("http", "redis") };
    let auth = Auth::deserialize(&spec["auth"]).ok();
    let tokens = secrets(&json!(Auth::tokens_of(auth.as_ref())), names::token);
    match kind {
        Kind::Sync => vec![
            endpoint("HTTP, SQS", http, &name, sync_cluster::CLIENT_PORT, tokens.clone()),
            endpoint("Redis", redis, &name, sync_cluster::REDIS_PORT, tokens),
        ],
        Kind::Storage => vec![
            endpoint("S3", http, &name, s3::PORT, secrets(&spec["s3"]["keys"], names::s3_key)),
            endpoint("HTTP", http, &name, storage_cluster::CLIENT_PORT, tokens),
        ],
        Kind::Galera => {
            let users = secrets(&spec["users"], names::user);
            vec![
                endpoint("Writer", "mysql", &name, galera_cluster::CLIENT_PORT, users.clone()),
                endpoint("All members", "mysql", &name, galera_cluster::BALANCED_PORT, users),
            ]
        }
        Kind::Sharded => {
            let users = secrets(&spec["users"], names::database_user);
            vec![endpoint("Routers", "postgresql", &name, sharded_database::POSTGRES_PORT, users)]
        }
    }
}

#[cfg(test)]
mod tests {
    use quartet_crds::conditions::Type;

    use super::*;

    /// The page would show nothing else of such a problem.
    #[test]
    fn every_condition_that_does_not_affect_ready_is_noticed() {
        let independent: Vec<_> = Type::ALL
            .iter()
            .filter(|r#type| r#type.documentation().0.contains("Ready does not depend"))
            .collect();
        assert!(independent.contains(&&Type::QuorumAtRisk));

        for r#type in independent {
            // A condition that is usually absent names a problem. The others name the good state.
            let bad = if r#type.documentation().0.contains("Absent otherwise") { "True" } else { "False" };
            let status = json!({"conditions": [{"type": r#type.as_str(), "status": bad}]});
            assert_eq!(notices(&status).len(), 1, "{}", r#type.as_str());
        }
    }

    #[test]
    fn a_summary_has_each_problem_once_and_only_measured_volumes() {
        let conditions = [
            ("Ready", "False", "VolumeNearlyFull"),
            ("Degraded", "True", "VolumeNearlyFull"),
            ("Accepted", "True", "Fine"),
        ]
        .map(|(r#type, status, reason)| json!({"type": r#type, "status": status, "reason": reason}));
        let resource = json!({
            "metadata": {"name": "store", "namespace": "shop"},
            "spec": {"users": [{"name": "my_app"}, {"name": "b", "passwordSecretRef": {"name": "own"}}]},
            "status": {"conditions": conditions, "move": {"preview": {"obstacles": ["an index"]}},
                "progress": [{"task": "Copy", "pod": "silent", "bytes": 1, "totalBytes": 2}],
                "shards": [{"instances": [{"name": "full", "volumeUsedPercent": 91}, {"name": "silent"}]}]},
        });
        let Summary { notices, volumes, endpoints, preview, progress, .. } = of(Kind::Sharded, &resource);
        assert_eq!((progress[0].bytes, progress[0].total_bytes), (Some(1), Some(2)));
        assert!(notices.len() == 1 && notices[0].advice.contains("storage.size"), "{notices:?}");
        assert_eq!(volumes, [Usage { what: "Shard 0".into(), member: "full".into(), percent: 91 }]);
        assert_eq!(endpoints[0].address, "postgresql://store.shop.svc:5432");
        assert_eq!(endpoints[0].secrets, ["store-my-app", "own"]);
        assert_eq!(preview.unwrap().obstacles, ["an index"]);
    }
}
