//! Fields of all kinds for Services and NetworkPolicies.

use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::PodMetadata;

/// A Service for clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OuterService {
    #[serde(default, deserialize_with = "quartet_input::choice::any_case")]
    pub r#type: ServiceType,
    /// Extra labels and annotations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<PodMetadata>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ServiceType {
    /// Reachable within the Kubernetes cluster.
    #[default]
    ClusterIP,
    /// Also by a port of every node.
    NodePort,
    /// Also by a load balancer of the cloud.
    LoadBalancer,
}

impl ServiceType {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ClusterIP => "ClusterIP",
            Self::NodePort => "NodePort",
            Self::LoadBalancer => "LoadBalancer",
        }
    }
}

/// Settings of the NetworkPolicies that the operator creates.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, x_kube(cel))]
#[x_kube(
    validation = Rule::new("self.enabled || !has(self.clients.from)")
        .message("networkPolicy.clients.from has no effect while networkPolicy.enabled is false; remove one of them"),
)]
pub struct NetworkPolicy {
    /// If false, the operator creates no NetworkPolicies and deletes those that it has created. Every pod can then reach
    /// the ports between members, unless your own policies prevent it.
    #[serde(default = "yes")]
    pub enabled: bool,
    #[serde(default)]
    pub clients: Clients,
}

fn yes() -> bool {
    true
}

impl Default for NetworkPolicy {
    fn default() -> Self {
        Self { enabled: true, clients: Clients::default() }
    }
}

/// Who can connect to the client ports.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, x_kube(cel))]
#[x_kube(
    validation = Rule::new(
        "!has(self.from) || self.from.all(peer, \
         has(peer.ipBlock) || has(peer.podSelector) || has(peer.namespaceSelector))"
    ).message(
        "networkPolicy.clients.from: each peer needs an ipBlock, a podSelector or a namespaceSelector; a selector {} selects all"
    ),
    validation = Rule::new(
        "!has(self.from) || self.from.all(peer, \
         !has(peer.ipBlock) || !(has(peer.podSelector) || has(peer.namespaceSelector)))"
    ).message("networkPolicy.clients.from: a peer cannot have both an ipBlock and selectors; use two peers"),
)]
pub struct Clients {
    /// Peers as in a NetworkPolicy. Default: everybody can connect. Empty: nobody can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub from: Option<Vec<NetworkPolicyPeer>>,
}
