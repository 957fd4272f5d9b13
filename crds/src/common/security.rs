//! `spec.tls` of all kinds, and `spec.auth` of those with an HTTP interface.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Encryption, with certificates that the operator issues and renews.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, x_kube(cel))]
#[x_kube(
    validation = Rule::new("self.enabled || !self.required").message("tls.required needs tls.enabled: true"),
    validation = Rule::new("self.enabled || !has(self.secretName)").message("tls.secretName needs tls.enabled: true"),
)]
pub struct Tls {
    /// If true, members use mutual TLS, and clients can use TLS on the same ports. The CA is `ca.crt` in the Secret `NAME-ca`.
    /// If false, only the NetworkPolicy keeps other pods from acting as members.
    #[serde(default = "default_enabled")]
    pub enabled: bool,
    /// If true, clients without TLS are refused. Open connections to a database stay.
    #[serde(default)]
    pub required: bool,
    /// A Secret with `tls.crt`, `tls.key` and optionally `ca.crt`: the certificate that clients see.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: Option<String>,
}

fn default_enabled() -> bool {
    true
}

impl Default for Tls {
    fn default() -> Self {
        Self { enabled: default_enabled(), required: false, secret_name: None }
    }
}

/// Absent while TLS is off.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TlsStatus {
    /// `enabled` or `required`; `accept` or `connect` while TLS is being turned on or off.
    pub mode: String,
    /// The CAs for clients, as in the Secret `NAME-ca`. Absent until all members accept TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// When the certificate that clients see expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
}

/// The name of the token that is generated if the spec lists none.
pub const DEFAULT_TOKEN: &str = "app";

// No field has a default in the CRD. It would also apply to stored resources, and lock out their clients.
/// HTTP clients need the header `Authorization: Bearer TOKEN`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[cfg_attr(test, x_kube(cel))]
#[x_kube(
    validation = Rule::new("!(has(self.open) && self.open && has(self.tokens))")
        .message("auth.open: true lets every client in; remove it or auth.tokens"),
)]
pub struct Auth {
    /// If true, clients need no token. Not with `tokens`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub open: bool,
    /// Default: one generated token, `app`. Removing an entry revokes the token and deletes its generated Secret.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".to_owned()]))]
    pub tokens: Vec<AuthToken>,
}

impl Auth {
    /// The tokens of a resource with this `spec.auth`. The list is empty only with `open: true`.
    pub fn tokens_of(auth: Option<&Self>) -> Vec<AuthToken> {
        match auth {
            Some(auth) if auth.open => Vec::new(),
            Some(auth) if !auth.tokens.is_empty() => auth.tokens.clone(),
            _ => vec![AuthToken { name: DEFAULT_TOKEN.to_owned(), read_only: false, secret_ref: None }],
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuthToken {
    /// Lower-case letters, digits and `-`. Part of the name of the Secret.
    #[schemars(length(min = 1, max = 63))]
    #[x_kube(validation = Rule::new("self.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$')")
        .message("auth.tokens: name must be lower-case letters, digits and '-', beginning and ending with a letter or digit"))]
    pub name: String,
    /// If true, the token cannot change data.
    #[serde(default)]
    pub read_only: bool,
    /// Your own token. Default: it is generated, as `token` in the Secret `NAME-token-TOKEN`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_ref: Option<TokenRef>,
}

/// A key of a Secret in the same namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TokenRef {
    /// Name of a Secret in the namespace of the resource.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// The key in the Secret that has the token.
    #[serde(default = "default_key")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

fn default_key() -> String {
    "token".to_owned()
}
