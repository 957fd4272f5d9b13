//! Policies, lifecycle rules and tags (level 2).

use prost::Message;

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Tag {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(string, tag = "2")]
    pub value: String,
}

/// What a bucket allows without a signature.
#[derive(Clone, PartialEq, Message)]
pub struct Policy {
    /// The document, as the client wrote it. Never evaluated.
    #[prost(string, tag = "1")]
    pub json: String,
    /// The keys that may be read.
    #[prost(message, repeated, tag = "2")]
    pub objects: Vec<Pattern>,
    /// The prefixes that may be listed.
    #[prost(message, repeated, tag = "3")]
    pub listings: Vec<Pattern>,
    #[prost(bool, tag = "4")]
    pub location: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct Pattern {
    #[prost(string, tag = "1")]
    pub text: String,
    /// Any text may follow.
    #[prost(bool, tag = "2")]
    pub is_prefix: bool,
}

impl Pattern {
    pub fn any_matches(patterns: &[Self], text: &str) -> bool {
        patterns.iter().any(|it| if it.is_prefix { text.starts_with(&it.text) } else { text == it.text })
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct Lifecycle {
    /// The rules as the client has set them.
    #[prost(bytes = "vec", tag = "1")]
    pub xml: Vec<u8>,
    /// The enabled rules. A restore leaves none.
    #[prost(message, repeated, tag = "2")]
    pub rules: Vec<LifecycleRule>,
}

/// Applies to objects with the prefix, all of the tags, and a size between the limits.
#[derive(Clone, PartialEq, Message)]
pub struct LifecycleRule {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(string, tag = "2")]
    pub prefix: String,
    #[prost(message, repeated, tag = "3")]
    pub tags: Vec<Tag>,
    #[prost(uint64, optional, tag = "4")]
    pub above_bytes: Option<u64>,
    #[prost(uint64, optional, tag = "5")]
    pub below_bytes: Option<u64>,
    #[prost(uint32, optional, tag = "6")]
    pub days: Option<u32>,
    #[prost(uint64, optional, tag = "7")]
    pub date_ms: Option<u64>,
    /// Days after which multipart uploads with the prefix are aborted.
    #[prost(uint32, optional, tag = "8")]
    pub abort_days: Option<u32>,
}

/// When an object expires.
#[derive(Clone, PartialEq, Message)]
pub struct Expiry {
    #[prost(uint64, tag = "1")]
    pub at_ms: u64,
    #[prost(string, tag = "2")]
    pub rule: String,
}

/// One step of the search for what has expired.
#[derive(Clone, PartialEq, Message)]
pub struct ExpirySearch {
    #[prost(uint64, tag = "1")]
    pub now_ms: u64,
    #[prost(string, tag = "2")]
    pub after: String,
    /// Instead of objects.
    #[prost(bool, tag = "3")]
    pub uploads: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct Expire {
    #[prost(uint64, tag = "1")]
    pub now_ms: u64,
    /// Names of objects, or IDs of uploads.
    #[prost(string, repeated, tag = "2")]
    pub names: Vec<String>,
}
