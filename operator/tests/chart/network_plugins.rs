//! Policies for all kinds, by the rules of network plugins that differ from the usual ones.

use k8s_openapi::api::{core::v1::Service, networking::v1::NetworkPolicy};
use quartet_operator::{
    galera_cluster::{GaleraClusters, LiveCluster, build},
    members::Members,
    raft::Desired,
    reconcile::Kind,
    sharded_database::{ShardedDatabases, instances, routers},
    storage_cluster::StorageClusters,
    sync_cluster::SyncClusters,
};
use quartet_security::resolver::IDENTITY_PORT;
use serde_json::json;

use crate::{
    helm::{chart, documents, inputs, render},
    reachability::{Endpoint, Port, allowed, labels, matches},
};

fn demo<K: Kind>() -> K::Valid {
    let resource = json!({"metadata": {"name": "demo", "namespace": "apps"}, "spec": {}});
    K::restore(&serde_json::from_value(resource).unwrap(), &inputs()).unwrap()
}

/// The VPC CNI of EKS filters before a Service's address is translated. It treats the Service like a pod that has only
/// the labels of its selector.
#[test]
fn the_console_reaches_services_by_their_selectors() {
    let chart = render(&["console.enabled=true"]);
    let policy: NetworkPolicy =
        serde_json::from_value(chart.named("NetworkPolicy", "quartet-console").unwrap().clone()).unwrap();
    let own = policy.spec.clone().unwrap().pod_selector.unwrap().match_labels.unwrap();
    let console = Endpoint::pod("console", "10.244.0.2", "quartet-system", own);
    let policies = [policy];

    let database = demo::<ShardedDatabases>();
    let services: [(Service, &[i32]); 4] = [
        (demo::<SyncClusters>().clients_service(), &[8100]),
        (demo::<StorageClusters>().members.clients_service(), &[8080, 9000]),
        (build::services::clients(&demo::<GaleraClusters>(), &[]), &[3300, 3306]),
        (routers::clients_service(&database), &[5432]),
    ];
    let foreign =
        Endpoint::pod("foreign", "10.96.0.9", "apps", labels([("app.kubernetes.io/name", "other")]));
    for (service, ports) in services {
        let service = Endpoint::pod("service", "10.96.0.8", "apps", service.spec.unwrap().selector.unwrap());
        for port in ports.iter().map(|number| Port("TCP", *number)) {
            assert!(allowed(&policies, &console, &service, port), "{service:?} {port:?}");
            assert!(!allowed(&policies, &console, &foreign, port), "{port:?}");
        }
    }
}

#[test]
fn the_policy_for_cilium_selects_all_pods_that_use_a_bucket() {
    let text = std::fs::read_to_string(chart().join("../../examples/cilium/pod-identity.yaml")).unwrap();
    let selector = serde_json::from_value(documents(&text)[0]["spec"]["endpointSelector"].clone()).unwrap();

    let database = demo::<ShardedDatabases>();
    let of_raft = |members: &Desired| members.stateful_set(3, &Members::default());
    for set in [
        of_raft(&demo::<SyncClusters>()),
        of_raft(&demo::<StorageClusters>().members),
        of_raft(&database.routers),
        instances::template(&database, &database.shard(0), 0).stateful_set(2, &Members::default()),
        build::member::stateful_set(&demo::<GaleraClusters>(), 3, &LiveCluster::default()),
    ] {
        let labels = set.spec.unwrap().template.metadata.unwrap().labels.unwrap();
        assert!(matches(&selector, &labels), "{labels:?}");
    }
}

#[test]
fn pods_of_a_database_that_connect_to_each_other_can_ask_who_is_there() {
    let database = demo::<ShardedDatabases>();
    let shard = database.shard(0);
    let mut policies = [
        database.routers.network_policy("quartet-system"),
        routers::network_policy(&database),
        instances::network_policy(&database, &shard, "quartet-system", false),
    ];
    for policy in &mut policies {
        policy.metadata.namespace = Some("apps".to_owned());
    }

    let pod = |labels| Endpoint::pod("pod", "10.244.0.2", "apps", labels);
    let own = [pod(database.routers.set.labels()), pod(shard.labels())];
    let port = Port("TCP", IDENTITY_PORT.into());
    for to in &own {
        assert!(own.iter().all(|from| allowed(&policies, from, to, port)), "{to:?}");
        assert!(!allowed(&policies, &pod(labels([])), to, port), "{to:?}");
    }
}
