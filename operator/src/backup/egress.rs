//! The connections that backups need: to the bucket, to a proxy, and for the credentials of a cloud role.

use std::{collections::BTreeSet, net::Ipv4Addr};

use k8s_openapi::api::networking::v1::{IPBlock, NetworkPolicyEgressRule, NetworkPolicyPeer};
use quartet_client::{backup::Bucket, storage::s3};
use reqwest::Url;

use super::View;
use crate::children::network::{allow_to, tcp};

const HTTPS: u16 = 443;

pub(super) fn rules(view: &View<'_>, buckets: &[&Bucket]) -> Vec<NetworkPolicyEgressRule> {
    if buckets.is_empty() {
        return Vec::new();
    }
    let uses_role = buckets.iter().any(|s3| s3.access_key_id.is_empty());
    // Webhooks add variables to pods, not to their template.
    let containers = view.members.pods.values().flat_map(|pod| &pod.spec).flat_map(|spec| &spec.containers);
    let variables = containers.flat_map(|it| it.env.iter().flatten()).chain(&view.spec.env).filter(|it| {
        let is_for_role =
            it.name.starts_with("AWS_ENDPOINT_URL") || it.name == "AWS_CONTAINER_CREDENTIALS_FULL_URI";
        it.name.eq_ignore_ascii_case("HTTPS_PROXY") || (uses_role && is_for_role)
    });
    // A policy applies to the port behind a Service. For S3, this is the usual one.
    let mut ports: BTreeSet<u16> = uses_role.then_some(HTTPS).into_iter().chain([s3::PORT]).collect();
    let mut agents = BTreeSet::new();
    let urls = variables.flat_map(|it| &it.value).chain(buckets.iter().map(|s3| &s3.endpoint));
    for (address, port) in urls.filter_map(|url| destination(url.trim())) {
        // The port of an agent on the host is not opened for all addresses: the host's own credentials are there too.
        match address.filter(Ipv4Addr::is_link_local) {
            Some(address) => agents.insert((address, port)),
            None => ports.insert(port),
        };
    }
    let agents = agents.into_iter().map(|(address, port)| {
        let ip_block = Some(IPBlock { cidr: format!("{address}/32"), except: None });
        allow_to(Some(vec![NetworkPolicyPeer { ip_block, ..NetworkPolicyPeer::default() }]), vec![tcp(port)])
    });
    agents.chain([allow_to(None, ports.into_iter().map(tcp).collect())]).collect()
}

/// A proxy may be given without a scheme.
fn destination(url: &str) -> Option<(Option<Ipv4Addr>, u16)> {
    let scheme = if url.contains("://") { "" } else { "http://" };
    let url = Url::parse(&format!("{scheme}{url}")).ok()?;
    Some((url.host_str()?.parse().ok(), url.port_or_known_default()?))
}
