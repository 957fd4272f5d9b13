//! `spec.import` of both databases, and its status.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::core::Rule;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::quantity::Bytes;

/// Rule of the spec.
pub(crate) fn import_only_at_creation() -> Rule {
    Rule::new("!has(self.__import__) || has(oldSelf.__import__)")
        .message("import can be set only when the resource is created; create a new resource")
}

/// Fills the database from a running server. Clients can only read until the import is done. Can be set only when the
/// resource is created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Import {
    pub uri_secret_ref: UriRef,
    /// Set it to true after the source's writers have stopped. Both sides are then compared, and clients can write.
    #[serde(default)]
    pub finish: bool,
    /// ShardedDatabase: the import fails if the source has to keep more WAL for it. Default: an eighth of `storage.size`, at least `4Gi`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_source_wal: Option<Bytes>,
    /// Names from `status.import.differences`, without wildcards. `finish` waits until all blocking ones are here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1024), inner(length(min = 1, max = 256)))]
    pub accept: Vec<String>,
}

/// A Secret with the source's URI, such as `postgresql://USER:PASSWORD@HOST/DATABASE` or `mysql://…`. If it also has
/// `ca.crt`, the source must use TLS with a certificate of that CA.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UriRef {
    /// The Secret's name.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// The key that has the URI.
    #[serde(default = "default_key")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

fn default_key() -> String {
    "uri".to_owned()
}

/// The progress of `spec.import`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ImportStatus {
    /// Checking, Preparing, Copying, Following, Comparing, Finishing or Done. Or Blocked, Failed or Canceled.
    pub phase: String,
    /// The size of the data that has arrived.
    pub copied_bytes: i64,
    /// An estimate of the size of all data.
    pub total_bytes: i64,
    /// All older writes of the source have arrived. Missing until all tables are copied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<i64>,
    /// ShardedDatabase: the WAL that the source keeps for the import.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_wal_bytes: Option<i64>,
    /// The phase, the bytes and the lag.
    pub summary: String,
    /// When the import was done. The Secret is not needed afterwards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<Time>,
    /// What is not carried over from the source. The list stays after the import is done.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub differences: Vec<ImportDifference>,
}

/// Something that is different or missing in the copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ImportDifference {
    /// `KIND/OBJECT`, such as `setting/datestyle`.
    #[schemars(length(max = 256))]
    pub name: String,
    /// What differs, and what you can do.
    #[schemars(length(max = 1024))]
    pub message: String,
    /// If true, it would show or lose rows, and `import.finish` waits until `import.accept` has the name.
    pub blocking: bool,
}
