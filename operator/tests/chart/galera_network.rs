//! The policies of GaleraClusters allow every intended connection to members and proxies, and no other.

use k8s_openapi::api::{
    apps::v1::Deployment,
    core::v1::PodTemplateSpec,
    networking::v1::{NetworkPolicy, NetworkPolicyPeer},
};
use quartet_crds::galera_cluster::{GaleraCluster, GaleraClusterSpec};
use quartet_operator::{
    galera_cluster::{GaleraClusters, LiveCluster, Valid, build},
    reconcile::Kind,
};

use crate::{
    helm::{Chart, inputs, render},
    reachability::{Endpoint, Port, check, check_clients, clients, labels},
};

const CLIENT: Port = Port("TCP", 3306);
const WRITER: Port = Port("TCP", 3307);
const BALANCED: Port = Port("TCP", 3300);
const STATS: Port = Port("TCP", 8404);
const GROUP: Port = Port("TCP", 4567);
const GROUP_UDP: Port = Port("UDP", 4567);
const INCREMENTAL: Port = Port("TCP", 4568);
const TRANSFER: Port = Port("TCP", 4459);
const CHECKS: Port = Port("TCP", 8200);
const ADMIN: Port = Port("TCP", 8199);
const PORTS: [Port; 11] = [
    CLIENT,
    WRITER,
    BALANCED,
    STATS,
    GROUP,
    GROUP_UDP,
    INCREMENTAL,
    TRANSFER,
    CHECKS,
    ADMIN,
    Port("TCP", 22),
];

fn cluster(name: &str) -> Valid {
    let mut cluster = GaleraCluster::new(name, GaleraClusterSpec::default());
    cluster.metadata.namespace = Some("apps".to_owned());
    GaleraClusters::restore(&cluster, &inputs()).unwrap()
}

fn member(name: &str) -> PodTemplateSpec {
    build::member::stateful_set(&cluster(name), 3, &LiveCluster::default()).spec.unwrap().template
}

fn proxy(name: &str) -> PodTemplateSpec {
    build::proxy::deployment(&cluster(name)).spec.unwrap().template
}

/// Pods of each type, and pods of another cluster in the same namespace.
fn world(chart: &Chart) -> Vec<Endpoint> {
    let operator = chart.only::<Deployment>("Deployment").spec.unwrap().template;
    let of =
        |name: &str, ip: &str, template: &PodTemplateSpec| Endpoint::of_template(name, ip, "apps", template);
    let pod = |name: &str, ip: &str, namespace: &str| {
        Endpoint::pod(name, ip, namespace, labels([("app.kubernetes.io/name", name)]))
    };
    vec![
        of("shop member 0", "10.244.1.1", &member("shop")),
        of("shop member 1", "10.244.1.2", &member("shop")),
        of("shop proxy 0", "10.244.1.3", &proxy("shop")),
        of("shop proxy 1", "10.244.1.4", &proxy("shop")),
        of("rival member", "10.244.1.5", &member("rival")),
        of("rival proxy", "10.244.1.6", &proxy("rival")),
        Endpoint::of_template("operator", "10.244.2.1", "quartet-system", &operator),
        Endpoint::of_template("false operator", "10.244.1.9", "apps", &operator),
        pod("prometheus", "10.244.3.1", "monitoring"),
        pod("client", "10.244.1.7", "apps"),
        Endpoint::outside("internet", "203.0.113.7"),
    ]
}

/// `clients`: from the specs of the clusters.
fn policies(chart: &Chart, clients: Option<&Vec<NetworkPolicyPeer>>) -> Vec<NetworkPolicy> {
    let of_clusters = ["shop", "rival"].map(|name| {
        let mut cluster = cluster(name);
        cluster.spec.common.network_policy.clients.from = clients.cloned();
        cluster
    });
    let of_clusters = of_clusters.iter().flat_map(|valid| {
        [build::network_policy::members(valid, "quartet-system"), build::network_policy::proxies(valid)]
    });
    let in_apps = of_clusters.map(|mut policy| {
        policy.metadata.namespace = Some("apps".to_owned());
        policy
    });
    in_apps.chain([chart.only("NetworkPolicy")]).collect()
}

/// The intended ports, by the names of the two endpoints.
fn intended(from: &str, to: &str) -> Vec<Port> {
    let cluster = |name: &str| name.split_once(' ').map_or("", |(cluster, _)| cluster).to_owned();
    let is = |name: &str, component: &str| name.contains(component);
    let one_of_ours = is(from, " member") || is(from, " proxy");
    let same = cluster(from) == cluster(to);
    if is(to, " member") {
        return match from {
            _ if same && is(from, " member") => vec![GROUP, GROUP_UDP, INCREMENTAL, TRANSFER, CHECKS],
            _ if same && is(from, " proxy") => vec![CLIENT, CHECKS],
            "operator" => vec![ADMIN],
            "prometheus" => vec![CHECKS],
            _ => vec![],
        };
    }
    match from {
        _ if one_of_ours => vec![],
        "operator" => vec![],
        "prometheus" => vec![CLIENT, WRITER, BALANCED, STATS, CHECKS],
        _ => vec![CLIENT, WRITER, BALANCED, STATS],
    }
}

#[test]
fn only_intended_connections_are_allowed() {
    let chart = render(&[]);
    let ours = |endpoint: &Endpoint| endpoint.name.contains(" member") || endpoint.name.contains(" proxy");
    check(
        &world(&chart),
        &policies(&chart, None),
        &PORTS,
        |_, to| ours(to),
        |from, to, port| intended(&from.name, &to.name).contains(&port),
    );
}

#[test]
fn only_the_clients_in_the_spec_reach_the_proxies() {
    let chart = render(&[]);
    let (world, open) = (world(&chart), policies(&chart, None));
    for (peers, names) in clients() {
        let restricted = policies(&chart, Some(&peers));
        check_clients(&world, [&open, &restricted], &PORTS, names, |to, port| {
            to.name.contains(" proxy") && [CLIENT, WRITER, BALANCED, STATS].contains(&port)
        });
    }
}

/// Some network plugins would allow only the first port.
#[test]
fn no_policy_has_a_range_of_ports() {
    assert!(!serde_json::to_string(&policies(&render(&[]), None)).unwrap().contains("endPort"));
}
