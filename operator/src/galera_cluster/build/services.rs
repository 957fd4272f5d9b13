//! Builds the Services: two for clients, one for the proxies' statistics, and a headless one for the members.

use k8s_openapi::{
    api::core::v1::{Pod, Service, ServicePort},
    apimachinery::pkg::util::intstr::IntOrString,
};
use quartet_client::{admin, galera::CHECK_PORT};
use quartet_crds::common::OuterService;

use super::{
    super::{
        BALANCED_PORT, CLIENT_PORT, GROUP_PORT, INCREMENTAL_PORT, MEMBER, PROXY, STATS_PORT, WRITER_PORT,
        validate::Valid,
    },
    proxy::BALANCED,
};
use crate::{
    children::services::{exposed, headless, port, service, to},
    names,
};

/// A Service for clients, which may be outside of the Kubernetes cluster.
fn outer(valid: &Valid, name: String, ports: Vec<ServicePort>, asked: &OuterService) -> Service {
    exposed(service(&valid.parent, name, valid.parent.selector_labels(Some(PROXY)), ports), Some(asked))
}

pub fn clients(valid: &Valid, proxies: &[Pod]) -> Service {
    // Remove after 0.8: proxies of 0.7.0 have no such port, and balance on the clients' port.
    let target = if proxies.iter().all(has_balanced_port) {
        IntOrString::String(BALANCED.to_owned())
    } else {
        IntOrString::Int(CLIENT_PORT.into())
    };
    let balanced = ServicePort {
        target_port: Some(target),
        // A service mesh knows `mysql` by its name or number. On another port, it would wait for the client's first bytes
        // to detect the protocol, but MariaDB speaks first.
        app_protocol: Some("tcp".to_owned()),
        ..port(BALANCED, BALANCED_PORT)
    };

    let ports = vec![port("mysql", CLIENT_PORT), balanced];
    outer(valid, valid.parent.name.clone(), ports, &valid.spec.service)
}

fn has_balanced_port(proxy: &Pod) -> bool {
    let containers = proxy.spec.iter().flat_map(|spec| &spec.containers);
    let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
    ports.any(|port| port.name.as_deref() == Some(BALANCED))
}

pub fn writer(valid: &Valid) -> Service {
    let ports = vec![to("mysql", i32::from(CLIENT_PORT), WRITER_PORT)];
    outer(valid, names::writer(&valid.parent.name), ports, &valid.spec.writer_service)
}

pub fn stats(valid: &Valid) -> Service {
    // Plain HTTP, also with `tls`.
    let app_protocol = Some("http".to_owned());
    let ports = vec![ServicePort { app_protocol, ..to("http", valid.spec.proxy.stats.port, STATS_PORT) }];
    service(
        &valid.parent,
        names::proxy_stats(&valid.parent.name),
        valid.parent.selector_labels(Some(PROXY)),
        ports,
    )
}

pub fn members(valid: &Valid) -> Service {
    let ports = vec![
        port("mysql", CLIENT_PORT),
        port("group", GROUP_PORT),
        port("incremental", INCREMENTAL_PORT),
        port("checks", CHECK_PORT),
        port("admin", admin::PORT),
    ];
    headless(&valid.parent.set(Some(MEMBER)), ports)
}
