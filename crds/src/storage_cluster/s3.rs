//! `spec.s3` of a StorageCluster.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::a_week;
use crate::duration::{self, Duration};

/// S3 on port 9000. Every request must be signed with a key, except reads of what is public.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct S3Spec {
    /// The host names of your endpoints, such as `s3.example.com`. `BUCKET.s3.example.com` then names a bucket.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(max = 253)))]
    #[x_kube(validation = Rule::new(format!("self.all(name, name.matches('{DOMAIN}'))"))
        .message("s3.domains: each must be a host name such as s3.example.com, without 'https://' or '*.', and not an IP address"))]
    pub domains: Vec<String>,
    /// Buckets to create. Clients can create more, but cannot delete these. Removing an entry deletes nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".to_owned()]))]
    pub buckets: Vec<Bucket>,
    /// Each key gets the Secret `NAME-s3-KEY`. Removing an entry revokes the key and deletes its Secret.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".to_owned()]))]
    pub keys: Vec<Key>,
    /// Multipart uploads that are not completed within this time are deleted. At least 2s.
    #[serde(default = "a_week")]
    #[schemars(schema_with = "duration::with_days")]
    #[x_kube(validation = duration::at_least_2s("s3.uploadExpiry"))]
    pub upload_expiry: Duration,
}

impl Default for S3Spec {
    fn default() -> Self {
        Self { domains: Vec::new(), buckets: Vec::new(), keys: Vec::new(), upload_expiry: a_week() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Bucket {
    /// 3 to 63 lower-case letters, digits, `.` and `-`.
    #[schemars(length(max = 63))]
    #[x_kube(validation = Rule::new(is_bucket("self")).message(format!("s3.buckets: name {BUCKET}").as_str()))]
    pub name: String,
    /// If true, anyone who can reach the port can download the objects without a key. Listing still needs one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub public_read: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Key {
    /// Lower-case letters, digits and `-`. Part of the name of the Secret.
    #[schemars(length(min = 1, max = 63))]
    #[x_kube(validation = Rule::new("self.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$')")
        .message("s3.keys: name must be lower-case letters, digits and '-', beginning and ending with a letter or digit"))]
    pub name: String,
    /// The buckets that the key may use, create and see. Without this field: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), inner(length(max = 63)))]
    #[x_kube(
        validation = Rule::new("self.size() > 0")
            .message("s3.keys: buckets must not be empty; remove the field to allow all buckets"),
        validation = Rule::new(format!("self.all(name, {})", is_bucket("name")))
            .message(format!("s3.keys: each of buckets {BUCKET}").as_str()),
    )]
    pub buckets: Option<Vec<String>>,
    /// If true, the key can only list and read.
    #[serde(default)]
    pub read_only: bool,
    /// If true, the key can set a bucket policy that allows public reads. Has no effect with `readOnly`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_publish: bool,
}

/// Matches a domain in any case. A dot and a port at the end are ignored.
const DOMAIN: &str = "^([a-zA-Z0-9]([-a-zA-Z0-9]{0,61}[a-zA-Z0-9])?[.])*[a-zA-Z]([-a-zA-Z0-9]{0,61}[a-zA-Z0-9])?[.]?(:[0-9]{1,5})?$";

const BUCKET: &str = "must be 3 to 63 lower-case letters, digits, '.' and '-', beginning and ending with a letter or digit, \
                      without '..' or the prefix 'xn--', and not an IP address";

/// Amazon's rules for the names of buckets.
fn is_bucket(name: &str) -> String {
    format!(
        "{name}.matches('^[a-z0-9][a-z0-9.-]+[a-z0-9]$') && !{name}.matches('[.][.]|^xn--|^[0-9]+([.][0-9]+){{3}}$')"
    )
}
