//! Buckets and keys of a StorageCluster: the JSON file of `storage --s3-settings`.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::signature::{ALGORITHM, signature};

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

/// The operator's file with [`S3Hosts`], beside the settings. Earlier members refuse settings with new fields.
pub const HOSTS_FILE: &str = "s3-hosts.json";

/// The host names that clients use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct S3Hosts {
    /// `BUCKET.DOMAIN` names a bucket. Each is a [`host_name`].
    pub domains: Vec<String>,
    /// The namespace of the cluster's Services. None: `default`.
    pub namespace: Option<String>,
}

/// The operator's file with [`S3Public`], beside the settings.
pub const PUBLIC_FILE: &str = "s3-public.json";

/// What may be read without a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct S3Public {
    /// Anyone may download their objects.
    pub buckets: Vec<String>,
    /// The IDs of the keys that may set bucket policies.
    pub publishers: Vec<String>,
}

/// In lower case, and without a port or a dot at the end.
pub fn host_name(host: &str) -> String {
    let host = host.trim();
    let split = host.rsplit_once(':').filter(|(_, port)| port.bytes().all(|byte| byte.is_ascii_digit()));
    split.map_or(host, |(name, _)| name).trim_end_matches('.').to_ascii_lowercase()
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

impl S3Key {
    /// The headers that sign a request with AWS Signature Version 4. `target`: the path and the query, both encoded, and
    /// the parameters sorted. `payload`: the SHA-256 of the body in hexadecimal.
    pub fn sign(
        &self,
        method: &str,
        host: &str,
        target: &str,
        payload: &str,
        now: Timestamp,
    ) -> [(&'static str, String); 4] {
        const SIGNED: &str = "host;x-amz-content-sha256;x-amz-date";
        let (time, (path, query)) =
            (now.strftime("%Y%m%dT%H%M%SZ").to_string(), target.split_once('?').unwrap_or((target, "")));
        let headers = format!("host:{host}\nx-amz-content-sha256:{payload}\nx-amz-date:{time}\n");
        let request = format!("{method}\n{path}\n{query}\n{headers}\n{SIGNED}\n{payload}");
        let scope = format!("{}/{REGION}/s3/aws4_request", &time[..8]);
        let authorization = format!(
            "{ALGORITHM} Credential={}/{scope}, SignedHeaders={SIGNED}, Signature={}",
            self.access_key_id,
            signature(&self.secret_access_key, &time, &scope, request.as_bytes())
        );
        [
            ("host", host.into()),
            ("x-amz-content-sha256", payload.into()),
            ("x-amz-date", time),
            ("authorization", authorization),
        ]
    }
}

#[cfg(test)]
mod tests {
    use sha2::{Digest, Sha256};

    use super::*;

    /// The example "Get Bucket (List Objects)" in Amazon's description of the signature.
    #[test]
    fn the_signature_is_that_of_amazons_example() {
        let secret_access_key = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".into();
        let key =
            S3Key { access_key_id: "example".into(), secret_access_key, buckets: None, read_only: true };
        let empty = hex::encode(Sha256::digest(""));
        let time = "2013-05-24T00:00:00Z".parse().unwrap();
        let [.., (_, authorization)] =
            key.sign("GET", "examplebucket.s3.amazonaws.com", "/?max-keys=2&prefix=J", &empty, time);
        assert!(authorization.ends_with("=34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7"));
    }
}
