//! Buckets and keys of a StorageCluster: the JSON file of `storage --s3-settings`.

use serde::{Deserialize, Serialize};

pub const PORT: u16 = 9000;
/// Requests may be signed for any region.
pub const REGION: &str = "us-east-1";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct S3Settings {
    /// Created if they do not exist.
    pub buckets: Vec<String>,
    pub keys: Vec<S3Key>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct S3Key {
    pub access_key_id: String,
    pub secret_access_key: String,
    /// None: all buckets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub buckets: Option<Vec<String>>,
    #[serde(default)]
    pub read_only: bool,
}

impl std::fmt::Debug for S3Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("S3Key").field("access_key_id", &self.access_key_id).finish_non_exhaustive()
    }
}
