//! Rules of NetworkPolicies.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::networking::v1::{
        NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyIngressRule, NetworkPolicyPeer,
        NetworkPolicyPort, NetworkPolicySpec,
    },
    apimachinery::pkg::{apis::meta::v1::LabelSelector, util::intstr::IntOrString},
};
use quartet_crds::common::CommonSpec;

use super::Parent;
use crate::names;

/// Policies apply to the port behind a Service, and the DNS pods of OpenShift listen on 5353.
const DNS: [u16; 2] = [53, 5353];

/// Istio's sidecar gets its settings and certificates from this port.
const ISTIOD: u16 = 15012;

/// A policy with these rules for the selected pods. They may also reach istiod, and DNS at any address: it can be a pod, the
/// host or a service of the cloud.
pub fn policy(
    parent: &Parent,
    name: String,
    pods: LabelSelector,
    ingress: Vec<NetworkPolicyIngressRule>,
    mut egress: Vec<NetworkPolicyEgressRule>,
) -> NetworkPolicy {
    let istiod = NetworkPolicyPeer {
        namespace_selector: Some(LabelSelector::default()),
        pod_selector: Some(labelled("app", "istiod")),
        ip_block: None,
    };
    egress.push(allow_to(Some(vec![istiod]), vec![tcp(ISTIOD)]));
    egress.push(allow_to(None, DNS.into_iter().flat_map(|number| [udp(number), tcp(number)]).collect()));
    NetworkPolicy {
        metadata: parent.metadata(name),
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(pods),
            policy_types: Some(vec!["Ingress".to_owned(), "Egress".to_owned()]),
            ingress: Some(ingress),
            egress: Some(egress),
        }),
    }
}

/// `from`: None allows all sources.
pub fn allow_from(
    from: Option<Vec<NetworkPolicyPeer>>,
    ports: Vec<NetworkPolicyPort>,
) -> NetworkPolicyIngressRule {
    NetworkPolicyIngressRule { from, ports: Some(ports) }
}

/// Allows the spec's clients on these ports. None if the spec allows no clients.
pub fn clients(common: &CommonSpec, ports: Vec<NetworkPolicyPort>) -> Option<NetworkPolicyIngressRule> {
    let from = common.network_policy.clients.from.clone();
    // In a rule, an empty list allows everyone.
    (!from.as_ref().is_some_and(Vec::is_empty)).then(|| allow_from(from, ports))
}

/// `to`: None allows all destinations.
pub fn allow_to(
    to: Option<Vec<NetworkPolicyPeer>>,
    ports: Vec<NetworkPolicyPort>,
) -> NetworkPolicyEgressRule {
    NetworkPolicyEgressRule { to, ports: Some(ports) }
}

/// Pods in the same namespace.
pub fn pods(selector: LabelSelector) -> NetworkPolicyPeer {
    NetworkPolicyPeer { pod_selector: Some(selector), ..NetworkPolicyPeer::default() }
}

pub fn operator(namespace: &str) -> NetworkPolicyPeer {
    NetworkPolicyPeer {
        namespace_selector: Some(labelled("kubernetes.io/metadata.name", namespace)),
        pod_selector: Some(labelled(names::NAME, names::OPERATOR)),
        ..NetworkPolicyPeer::default()
    }
}

/// Pods with Prometheus' label in any namespace, as in the operator's chart.
pub fn prometheus() -> NetworkPolicyPeer {
    NetworkPolicyPeer {
        namespace_selector: Some(LabelSelector::default()),
        pod_selector: Some(labelled(names::NAME, "prometheus")),
        ..NetworkPolicyPeer::default()
    }
}

fn labelled(key: &str, value: &str) -> LabelSelector {
    LabelSelector {
        match_labels: Some(BTreeMap::from([(key.to_owned(), value.to_owned())])),
        ..LabelSelector::default()
    }
}

pub fn tcp(number: u16) -> NetworkPolicyPort {
    port("TCP", number)
}

pub fn udp(number: u16) -> NetworkPolicyPort {
    port("UDP", number)
}

fn port(protocol: &str, number: u16) -> NetworkPolicyPort {
    NetworkPolicyPort {
        protocol: Some(protocol.to_owned()),
        port: Some(IntOrString::Int(i32::from(number))),
        end_port: None,
    }
}
