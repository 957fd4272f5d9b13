//! The policies of the chart and of SyncClusters allow every intended connection and no other. The pods are those that
//! the chart and the operator create.

use k8s_openapi::api::{
    apps::v1::Deployment,
    core::v1::PodTemplateSpec,
    networking::v1::{NetworkPolicy, NetworkPolicyPeer},
};
use quartet_crds::sync_cluster::{SyncCluster, SyncClusterSpec};
use quartet_operator::{members::Members, raft::Desired, reconcile::Kind, sync_cluster::SyncClusters};

use crate::{
    helm::{Chart, inputs, render},
    reachability::{Endpoint, Port, check, check_clients, clients, labels},
};

const API: Port = Port("TCP", 6443);
const API_SERVICE: Port = Port("TCP", 443);
const DNS: Port = Port("UDP", 53);
const DNS_TCP: Port = Port("TCP", 53);
const OPENSHIFT_DNS: Port = Port("UDP", 5353);
const METRICS: Port = Port("TCP", 8080);
const CLIENT: Port = Port("TCP", 8100);
const PEER: Port = Port("TCP", 8101);
const IDENTITY: Port = Port("TCP", 8198);
const ADMIN: Port = Port("TCP", 8199);
const PORTS: [Port; 12] = [
    API,
    API_SERVICE,
    DNS,
    DNS_TCP,
    OPENSHIFT_DNS,
    METRICS,
    CLIENT,
    PEER,
    IDENTITY,
    ADMIN,
    Port("TCP", 22),
    Port("UDP", 8199),
];

const KUBE_DNS: &str = r#"networkPolicy.dns={"ports": [53], "to": [{
    "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
    "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}}]}"#;

/// The clusters of the test, with their number of members.
const CLUSTERS: [(&str, &str, u8); 3] = [("apps", "demo", 2), ("apps", "rival", 1), ("other", "demo", 1)];

fn cluster(namespace: &str, name: &str, clients: Option<&Vec<NetworkPolicyPeer>>) -> Desired {
    let mut cluster = SyncCluster::new(name, SyncClusterSpec::default());
    cluster.metadata.namespace = Some(namespace.to_owned());
    cluster.spec.common.network_policy.clients.from = clients.cloned();
    SyncClusters::restore(&cluster, &inputs()).unwrap()
}

fn members() -> Vec<Endpoint> {
    let mut members = Vec::new();
    for (subnet, (namespace, name, count)) in (1..).zip(CLUSTERS) {
        let set = cluster(namespace, name, None).stateful_set(3, &Members::default());
        let template = set.spec.unwrap().template;
        for ordinal in 0..count {
            let ip = format!("10.245.{subnet}.{ordinal}");
            members.push(Endpoint::of_template(
                &format!("{namespace}/{name}-{ordinal}"),
                &ip,
                namespace,
                &template,
            ));
        }
    }
    members
}

fn operator(chart: &Chart) -> PodTemplateSpec {
    chart.only::<Deployment>("Deployment").spec.unwrap().template
}

/// Both replicas of the operator, all members, and other endpoints.
fn world(chart: &Chart) -> Vec<Endpoint> {
    let named = |name| labels([("app.kubernetes.io/name", name)]);
    let replica = |name, ip| Endpoint::of_template(name, ip, "quartet-system", &operator(chart));
    let mut world = vec![
        replica("operator", "10.244.3.2"),
        replica("operator-2", "10.244.3.3"),
        Endpoint::of_template("false-operator", "10.244.1.8", "apps", &operator(chart)),
        Endpoint::outside("api", "172.18.0.2"),
        Endpoint::outside("internet", "203.0.113.7"),
        Endpoint::pod("dns", "10.244.0.2", "kube-system", labels([("k8s-app", "kube-dns")])),
        Endpoint::pod("false-dns", "10.244.1.9", "apps", labels([("k8s-app", "kube-dns")])),
        Endpoint::pod("prometheus", "10.244.1.2", "monitoring", named("prometheus")),
        Endpoint::pod("client", "10.244.1.3", "apps", named("client")),
        Endpoint::pod("neighbour", "10.244.1.4", "quartet-system", named("neighbour")),
    ];
    world.extend(members());
    world
}

/// All policies as the API server has them. `clients`: from the specs of the clusters.
fn policies(chart: &Chart, clients: Option<&Vec<NetworkPolicyPeer>>) -> Vec<NetworkPolicy> {
    let of_clusters = CLUSTERS.map(|(namespace, name, _)| {
        let mut policy = cluster(namespace, name, clients).network_policy("quartet-system");
        policy.metadata.namespace = Some(namespace.to_owned());
        policy
    });
    of_clusters.into_iter().chain([chart.only("NetworkPolicy")]).collect()
}

fn is_operator(name: &str) -> bool {
    ["operator", "operator-2"].contains(&name)
}

/// The cluster of a pod, for example `apps/demo` for `apps/demo-0`.
fn cluster_of(name: &str) -> Option<&str> {
    name.contains('/').then(|| name.rsplit_once('-').unwrap().0)
}

/// Checks every pair with the operator or a member. `operator_out`: the operator's allowed ports for other endpoints.
/// Everything else does not depend on the chart's values.
fn check_chart(
    chart: &Chart,
    operator_out: impl Fn(&str) -> Vec<Port>,
    metrics_from: &[&str],
    watched: &[&str],
) {
    let intended = |from: &Endpoint, to: &Endpoint, port: Port| -> bool {
        let (from, to) = (from.name.as_str(), to.name.as_str());
        let wanted: Vec<Port> = match (cluster_of(from), cluster_of(to)) {
            (Some(one), Some(other)) if one == other => vec![PEER, IDENTITY],
            (Some(_), Some(_)) => vec![],
            (None, Some(to)) if is_operator(from) => {
                if watched.iter().any(|namespace| to.starts_with(namespace)) { vec![ADMIN] } else { vec![] }
            }
            (None, Some(_)) => vec![CLIENT],
            (_, None) if is_operator(to) => {
                if metrics_from.contains(&from) {
                    vec![METRICS]
                } else {
                    vec![]
                }
            }
            // The address of the DNS server differs between clusters, so members may reach every address on its ports.
            (Some(_), None) => vec![DNS, DNS_TCP, OPENSHIFT_DNS],
            (None, None) => operator_out(to),
        };
        wanted.contains(&port)
    };
    let ours = |endpoint: &Endpoint| is_operator(&endpoint.name) || cluster_of(&endpoint.name).is_some();
    check(&world(chart), &policies(chart, None), &PORTS, |from, to| ours(from) || ours(to), intended);
}

#[test]
fn by_default_only_intended_connections_are_allowed() {
    // The addresses of the API server and of DNS differ between clusters, so every address is allowed on their ports.
    let out = |_: &str| vec![DNS, DNS_TCP, OPENSHIFT_DNS, API, API_SERVICE];
    check_chart(&render(&[]), out, &["prometheus"], &["apps/", "other/"]);
}

#[test]
fn with_the_addresses_of_the_api_server_and_dns_all_others_are_blocked() {
    let chart = render(&[
        r#"networkPolicy.apiServer={"to": [{"ipBlock": {"cidr": "172.18.0.2/32"}}], "ports": [6443]}"#,
        "networkPolicy.metrics.from=[]",
        KUBE_DNS,
    ]);
    let out = |to: &str| match to {
        "api" => vec![API],
        "dns" => vec![DNS, DNS_TCP],
        _ => vec![],
    };
    check_chart(&chart, out, &[], &["apps/", "other/"]);
}

#[test]
fn an_operator_for_one_namespace_reaches_no_members_in_others() {
    let chart = render(&[
        r#"watchNamespace="apps""#,
        r#"networkPolicy.apiServer.to=[{"podSelector": {}}]"#,
        KUBE_DNS,
    ]);
    let out = |to: &str| match to {
        "dns" => vec![DNS, DNS_TCP],
        "neighbour" => vec![API, API_SERVICE],
        _ => vec![],
    };
    check_chart(&chart, out, &["prometheus"], &["apps/"]);
}

#[test]
fn only_the_clients_in_the_spec_reach_the_client_port() {
    let chart = render(&[]);
    let (world, open) = (world(&chart), policies(&chart, None));
    for (peers, names) in clients() {
        let restricted = policies(&chart, Some(&peers));
        check_clients(&world, [&open, &restricted], &PORTS, names, |to, port| {
            cluster_of(&to.name).is_some() && port == CLIENT
        });
    }
}
