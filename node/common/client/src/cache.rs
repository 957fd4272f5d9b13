//! HTTP interface of the cache. Durations are whole milliseconds.

use base64::DecodeError;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::{Deserialize, Serialize};

pub const KEY_BYTES_MAX: usize = 512;
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// A year.
pub const TTL_MS_MAX: u64 = 365 * 24 * 60 * 60 * 1000;
/// Begins the warning about durable keys in a member's [message](crate::admin::MemberReport::message) to the operator.
/// Part of the protocol: never change it.
pub const DURABLE_KEYS_FULL: &str = "The room for durable keys is full or almost full.";

/// `POST /cache/put`, with `value` for text, or `value_base64` for bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Put {
    pub key: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
    /// Default: the value does not expire, but can be evicted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
}

impl Put {
    pub fn text(key: impl Into<String>, value: impl Into<String>) -> Self {
        Self { key: key.into(), value: Some(value.into()), ..Self::default() }
    }

    pub fn bytes(key: impl Into<String>, value: Vec<u8>) -> Self {
        match String::from_utf8(value) {
            Ok(text) => Self::text(key, text),
            Err(error) => {
                let value_base64 = Some(BASE64_STANDARD.encode(error.as_bytes()));
                Self { key: key.into(), value_base64, ..Self::default() }
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// Increases with every write of the key.
    pub version: u64,
}

/// MESI state of the value on the responding member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LineState {
    /// Modified: this member wrote it, and no other has a copy.
    M,
    /// Exclusive: no other member has a copy.
    E,
    /// Shared: other members may have copies.
    S,
}

/// `GET /cache/get?key=K`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cached {
    pub key: String,
    /// The value, if it is text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The value, if it is not text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
    pub version: u64,
    pub state: LineState,
}

impl Cached {
    pub fn bytes(&self) -> Result<Vec<u8>, DecodeError> {
        match (&self.value, &self.value_base64) {
            (Some(text), _) => Ok(text.clone().into_bytes()),
            (None, Some(base64)) => BASE64_STANDARD.decode(base64),
            (None, None) => Ok(Vec::new()),
        }
    }
}

/// `POST /cache/delete`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Delete {
    pub key: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deleted {
    /// True if there was a value.
    pub deleted: bool,
    /// Later writes have higher versions.
    pub version: u64,
}
