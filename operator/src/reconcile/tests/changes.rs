//! Changes that could stop members: new pod templates, sizes and operators.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use quartet_crds::conditions::Reason;
use serde_json::{Value, json};

use super::namespace::{CORE, Namespace};
use crate::{
    fixture::random,
    galera_cluster::GaleraClusters,
    members::{Members, rollout::restart, volumes::resizing},
    plan::Plan,
    reconcile::{
        Kind,
        admission::guard_restart,
        updates::{Turns, opens},
    },
    sync_cluster::SyncClusters,
};

fn templates(namespace: &Namespace) -> Value {
    let all =
        namespace.all("/statefulsets/").into_values().chain(namespace.all("/deployments/").into_values());
    all.map(|mut it| it["spec"]["template"].take()).collect()
}

fn quota(namespace: &Namespace, used: &str, hard: &str) {
    let status = json!({"used": {"requests.memory": used, "pods": "9"}, "hard": {"requests.memory": hard, "pods": "9"}});
    namespace
        .api
        .put(&format!("{CORE}/resourcequotas/team"), json!({"metadata": {"name": "team"}, "status": status}));
}

async fn members(namespace: &Namespace) -> Members {
    let resource = serde_json::from_value(namespace.api.get(&namespace.path).unwrap()).unwrap();
    SyncClusters::observe(&namespace.ctx, &resource).await.unwrap().members
}

#[tokio::test]
async fn a_spec_is_refused_if_its_pods_would_be() {
    let memory = |size: &str| json!({"resources": {"requests": {"memory": size}}});
    for namespace in Namespace::of_each_kind(&memory("1Gi")).await {
        namespace.settle().await;
        let tries = async |size: &str, answer: &str| {
            let before = templates(&namespace);
            namespace.change(&json!({"spec": memory(size)}));
            namespace.round().await;
            assert!(namespace.condition("Accepted").contains(answer), "{}", namespace.condition("Accepted"));
            assert_eq!(templates(&namespace) != before, answer == "SpecAccepted");
        };
        quota(&namespace, "4Gi", "7Gi");
        tries("3Gi", "team has too little requests.memory: it allows 7Gi, and the namespace needs").await;
        tries("2Gi", "SpecAccepted").await;
        namespace.api.deny("claimName");
        tries("1500Mi", "admission webhook denied").await;
        // This policy refuses all pods from the operator.
        namespace.api.deny("pods {");
        tries("1600Mi", "SpecAccepted").await;
    }
}

#[tokio::test]
async fn a_pod_is_stopped_only_if_it_can_return() {
    let namespace = Namespace::new::<SyncClusters>(json!({"replicas": 1})).await;
    namespace.settle().await;
    let members = members(&namespace).await;
    for (hard, restarts) in [("4Gi", true), ("3Gi", false)] {
        quota(&namespace, "4Gi", hard);
        let mut plan = Plan::<()>::wait(Reason::RollingOut, "").deleting(restart(&members.pods[&0]));
        guard_restart(&namespace.ctx, &mut plan, &[&members]).await;
        assert_eq!(plan.has_steps(), restarts, "{}", plan.message);
    }
    namespace.api.remove(&format!("{CORE}/pods/demo-0"));
    let set = namespace.all("/statefulsets/").into_values().next().unwrap();
    let event = json!({"metadata": {"name": "a"}, "type": "Warning", "note": "exceeded quota: team",
        "regarding": {"uid": set["metadata"]["uid"]}});
    namespace.api.put("/apis/events.k8s.io/v1/namespaces/default/events/a", event);
    namespace.operate().await;
    assert!(namespace.condition("Ready").contains("StatefulSet demo: exceeded quota: team"));
}

#[tokio::test]
async fn a_spec_whose_proxies_cannot_be_created_shows_the_cause() {
    let namespace = Namespace::new::<GaleraClusters>(json!({})).await;
    namespace.settle().await;
    let failure = json!({"type": "ReplicaFailure", "status": "True", "message": "exceeded quota: team"});
    namespace
        .api
        .edit(&namespace.api.paths("/deployments/")[0], |it| it["status"] = json!({"conditions": [failure]}));
    namespace.operate().await;
    assert!(namespace.condition("Ready").ends_with("Deployment demo-proxy: exceeded quota: team"));
}

#[tokio::test]
async fn new_claims_get_the_current_size_and_a_failed_expansion_can_be_taken_back() {
    let namespace = Namespace::new::<SyncClusters>(json!({"replicas": 1, "storage": {"size": "1Gi"}})).await;
    namespace.settle().await;
    let claim = |ordinal: u16| format!("{CORE}/persistentvolumeclaims/data-demo-{ordinal}");
    let field = |ordinal, path: &str| namespace.api.get(&claim(ordinal)).unwrap().pointer(path).cloned();
    let resize = async |size: &str| {
        namespace.change(&json!({"spec": {"replicas": 3, "storage": {"size": size}}}));
        namespace.settle().await;
        resizing::<()>(&members(&namespace).await, 3).is_some()
    };
    assert!(resize("9Gi").await);
    assert_eq!(field(2, "/status/capacity/storage"), Some(json!("9Gi")));
    for (ordinal, source) in [(1, json!({"kind": "VolumeSnapshot", "name": "a"})), (2, Value::Null)] {
        let pending = json!({"metadata": {"creationTimestamp": "2020-01-01T00:00:00Z"},
            "spec": {"volumeName": null, "dataSource": source}, "status": {"phase": "Pending", "capacity": null}});
        namespace.api.edit(&claim(ordinal), |claim| json_patch::merge(claim, &pending));
    }
    assert!(resize("2Gi").await);
    assert_eq!(
        json!([0, 1, 2].map(|it| field(it, "/spec/resources/requests/storage"))),
        json!(["2Gi", "9Gi", "2Gi"])
    );
    assert!(!resize("1Gi").await);
}

#[tokio::test]
async fn a_new_operator_waits_for_the_window_and_its_turn_but_the_user_does_not() {
    let tomorrow =
        (Timestamp::now() + SignedDuration::from_hours(24)).strftime("%-M %-H %-d %-m *").to_string();
    let closed = json!({"updates": {"window": {"schedule": tomorrow, "duration": "4h"}}});
    let releases = [
        json!({"metadata": {"annotations": {"quartet.dev/restart": "now"}}}),
        json!({"spec": {"imagePullSecrets": ["registry"]}}),
        Value::Null,
        Value::Null,
    ];
    for (mut namespace, release) in Namespace::of_each_kind(&closed).await.into_iter().zip(releases) {
        namespace.settle().await;
        let (before, services) = (templates(&namespace), namespace.api.paths("/services/"));
        namespace.ctx.settings.node_image = "quartet/node:2".into();
        namespace.api.remove(&services[0]);
        namespace.settle().await;
        assert_eq!((&templates(&namespace), namespace.api.paths("/services/")), (&before, services));
        namespace.ctx.turns = Arc::new(Turns::new(1, Timestamp::UNIX_EPOCH));
        assert!(namespace.ctx.turns.take("other", Timestamp::now()));
        namespace.change(&json!({"spec": {"updates": null}}));
        namespace.settle().await;
        assert_eq!(templates(&namespace), before);
        if release.is_null() {
            namespace.ctx.turns.observe("other", 0, true, Timestamp::now());
        } else {
            namespace.change(&release);
        }
        namespace.settle().await;
        assert!(!templates(&namespace).to_string().contains("quartet/node:1"));
        assert!(!namespace.ctx.turns.take("third", Timestamp::now()));
    }
}

#[test]
fn a_window_is_open_from_its_start_for_its_duration() {
    let spec = json!({"updates": {"window": {"schedule": "0 22 * * sat", "duration": "4h"}}});
    let spec = serde_json::from_value(spec).unwrap();
    for (time, is_open) in
        [("03T21:59:59", false), ("03T22:00:00", true), ("04T01:59:59", true), ("04T02:00:00", false)]
    {
        assert_eq!(opens(&spec, format!("2026-01-{time}Z").parse().unwrap()).is_none(), is_open, "{time}");
    }
}

#[test]
fn a_fleet_restarts_within_its_limit_despite_stuck_resources_and_new_operators() {
    for seed in 0..20 {
        let (mut random, mut now) = (random(seed), Timestamp::UNIX_EPOCH);
        // The number of outdated pods of each resource that has started. The first two never finish.
        let (mut turns, mut fleet) = (Turns::new(2, now), [None::<usize>; 12]);
        for step in 0..600 {
            now += SignedDuration::from_secs(10);
            if step < 200 && random(60) == 0 {
                turns = Turns::new(2, now);
            }
            for (id, outdated) in fleet.iter_mut().enumerate() {
                if let Some(left) = outdated {
                    *left = left.saturating_sub(usize::from(id >= 2 && random(4) == 0));
                    turns.observe(&id.to_string(), *left, true, now);
                } else if turns.take(&id.to_string(), now) {
                    *outdated = Some(3);
                }
            }
            assert!(fleet[2..].iter().filter(|left| **left > Some(0)).count() <= 2, "seed {seed}");
        }
        assert_eq!(fleet[2..], [Some(0); 10], "seed {seed}");
    }
}
