//! Services.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{Service, ServicePort, ServiceSpec},
    apimachinery::pkg::util::intstr::IntOrString,
};
use quartet_crds::common::OuterService;

use super::{Parent, Set};
use crate::names;

/// A Service for the ready pods that `selector` selects.
pub fn service(
    parent: &Parent,
    name: impl Into<String>,
    selector: BTreeMap<String, String>,
    ports: Vec<ServicePort>,
) -> Service {
    Service {
        metadata: parent.metadata(name),
        spec: Some(ServiceSpec { selector: Some(selector), ports: Some(ports), ..ServiceSpec::default() }),
        ..Service::default()
    }
}

/// Adds what the spec says about a Service for clients. Addresses and node ports are left to the API server and the
/// cloud. Without `asked`, so is the type.
pub fn exposed(mut service: Service, asked: Option<&OuterService>) -> Service {
    let Some(asked) = asked else { return service };
    service.spec.get_or_insert_default().type_ = Some(asked.r#type.as_str().to_owned());
    let extra = asked.metadata.clone().unwrap_or_default();
    let ours = service.metadata.labels.take().unwrap_or_default();
    service.metadata.labels = Some(extra.labels.into_iter().chain(ours).collect());
    service.metadata.annotations = Some(extra.annotations).filter(|annotations| !annotations.is_empty());
    service
}

/// DNS names for the members, even before they are ready, because they need each other to become ready. Only this
/// Service exposes the authenticated port.
pub fn headless(set: &Set, ports: Vec<ServicePort>) -> Service {
    let mut service = service(&set.parent, names::members(&set.name), set.selector_labels(), ports);
    if let Some(spec) = &mut service.spec {
        spec.cluster_ip = Some("None".to_owned());
        spec.publish_not_ready_addresses = Some(true);
    }
    service
}

pub fn port(name: &str, port: u16) -> ServicePort {
    to(name, i32::from(port), port)
}

/// A port with another target port.
pub fn to(name: &str, port: i32, target: u16) -> ServicePort {
    ServicePort {
        name: Some(name.to_owned()),
        port,
        target_port: Some(IntOrString::Int(i32::from(target))),
        protocol: Some("TCP".to_owned()),
        ..ServicePort::default()
    }
}
