//! Builds the NetworkPolicies of members and proxies.

use std::collections::BTreeSet;

use k8s_openapi::api::networking::v1::NetworkPolicy;
use quartet_client::{
    admin,
    galera::{CHECK_PORT, ROTATED_PORTS},
};

use super::super::{
    BALANCED_PORT, CLIENT_PORT, GROUP_PORT, INCREMENTAL_PORT, MEMBER, PROXY, STATS_PORT, WRITER_PORT,
    validate::Valid,
};
use crate::{
    children::network::{allow_from, allow_to, clients, operator, pods, policy, prometheus, tcp, udp},
    names,
};

/// Clients connect only through the proxies. Only members replicate with each other.
pub fn members(valid: &Valid, operator_namespace: &str) -> NetworkPolicy {
    let selector = |component| valid.parent.selector(Some(component));
    let (members, proxies) = (pods(selector(MEMBER)), pods(selector(PROXY)));
    let between = || {
        let fixed = [tcp(GROUP_PORT), udp(GROUP_PORT), tcp(INCREMENTAL_PORT), tcp(CHECK_PORT)];
        // Some network plugins ignore `endPort`, and would allow only the first port of a range.
        fixed.into_iter().chain(ROTATED_PORTS.map(tcp)).collect::<Vec<_>>()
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
