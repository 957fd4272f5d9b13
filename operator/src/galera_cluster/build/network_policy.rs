//! Builds the NetworkPolicies of members and proxies.

use std::{collections::BTreeSet, ops::RangeInclusive};

use k8s_openapi::api::networking::v1::NetworkPolicy;
use quartet_client::{
    admin,
    galera::{CHECK_PORT, ROTATED_PORTS, TRANSFER_PORTS},
};

use super::super::{
    BALANCED_PORT, CLIENT_PORT, GROUP_PORT, INCREMENTAL_PORT, LiveCluster, MEMBER, PROXY, STATS_PORT,
    WRITER_PORT, validate::Valid,
};
use crate::{
    children::network::{allow_from, allow_to, clients, operator, pods, policy, prometheus, tcp, udp},
    names,
};

/// The policy for members of any version.
pub fn members(valid: &Valid, operator_namespace: &str) -> NetworkPolicy {
    members_with(valid, operator_namespace, &TRANSFER_PORTS)
}

/// The agent of Amazon EKS keeps only 24 ports for a peer. So all are listed only while an older member may run.
///
/// A member that does not answer has the version of those with the same image of the node.
pub(crate) fn transfer_ports(seen: &LiveCluster) -> RangeInclusive<u16> {
    let image = |ordinal: &u16| {
        let installers = seen.members.pods.get(ordinal)?.spec.as_ref()?.init_containers.as_ref()?;
        Some(installers.iter().map(|container| container.image.clone()).collect::<Vec<_>>())
    };
    let rotates = |ordinal: &u16| {
        if seen.reports.contains_key(ordinal) {
            seen.rotating_ports.contains(ordinal)
        } else {
            seen.rotating_ports.iter().any(|other| image(other) == image(ordinal))
        }
    };
    if seen.members.pods.keys().all(rotates) { ROTATED_PORTS } else { TRANSFER_PORTS }
}

/// Clients connect only through the proxies. Only members replicate with each other.
pub(crate) fn members_with(
    valid: &Valid,
    operator_namespace: &str,
    transfer_ports: &RangeInclusive<u16>,
) -> NetworkPolicy {
    let selector = |component| valid.parent.selector(Some(component));
    let (members, proxies) = (pods(selector(MEMBER)), pods(selector(PROXY)));
    let between = || {
        let fixed = [tcp(GROUP_PORT), udp(GROUP_PORT), tcp(INCREMENTAL_PORT), tcp(CHECK_PORT)];
        // Some network plugins ignore `endPort`, and would allow only the first port of a range.
        fixed.into_iter().chain(transfer_ports.clone().map(tcp)).collect::<Vec<_>>()
    };
    let ingress = vec![
        allow_from(Some(vec![proxies.clone()]), vec![tcp(CLIENT_PORT), tcp(CHECK_PORT)]),
        allow_from(Some(vec![members.clone()]), between()),
        allow_from(Some(vec![operator(operator_namespace)]), vec![tcp(admin::PORT)]),
        allow_from(Some(vec![prometheus()]), vec![tcp(CHECK_PORT)]),
    ];
    let egress = vec![allow_to(Some(vec![members]), between())];
    policy(&valid.parent, valid.parent.name.clone(), selector(MEMBER), ingress, egress)
}

/// Lets members reach the port of an import's source. Behind a Service, a policy sees the usual port.
pub(crate) fn with_source(mut policy: NetworkPolicy, port: Option<u16>) -> NetworkPolicy {
    if let Some((spec, port)) = policy.spec.as_mut().zip(port) {
        let ports = BTreeSet::from([CLIENT_PORT, port]);
        spec.egress.get_or_insert_default().push(allow_to(None, ports.into_iter().map(tcp).collect()));
    }
    policy
}

/// Clients may also open the statistics page, which requires a password.
pub fn proxies(valid: &Valid) -> NetworkPolicy {
    let members = pods(valid.parent.selector(Some(MEMBER)));
    let ports = [CLIENT_PORT, WRITER_PORT, BALANCED_PORT, STATS_PORT];
    let clients = clients(&valid.spec.common, ports.map(tcp).into());
    let checks = allow_from(Some(vec![prometheus()]), vec![tcp(CHECK_PORT)]);
    let ingress = clients.into_iter().chain([checks]).collect();
    let egress = vec![allow_to(Some(vec![members]), vec![tcp(CLIENT_PORT), tcp(CHECK_PORT)])];
    let name = names::proxy(&valid.parent.name);
    policy(&valid.parent, name, valid.parent.selector(Some(PROXY)), ingress, egress)
}
