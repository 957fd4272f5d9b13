//! Validation of requests for locks, queues and the cache.

use std::fmt::Display;
use std::ops::RangeInclusive;

use axum::http::StatusCode;
use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use quartet_serve::Refusal;
use serde::Deserialize;

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Parameters of a list.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Page {
    #[serde(default)]
    pub(super) prefix: String,
    #[serde(default)]
    pub(super) after: String,
    pub(super) limit: Option<u32>,
}

pub(super) fn within<T: PartialOrd + Display>(
    field: &str,
    given: T,
    bounds: RangeInclusive<T>,
) -> Result<T, Refusal> {
    if bounds.contains(&given) {
        return Ok(given);
    }
    let (from, to) = bounds.into_inner();
    Err(Refusal::bad_request(format!("{field}: must be from {from} to {to}, not {given}")))
}

pub(super) fn sized(field: &str, text: &str, bytes_max: usize) -> Result<(), Refusal> {
    match text.len() {
        bytes if (1..=bytes_max).contains(&bytes) => Ok(()),
        bytes => Err(Refusal::bad_request(format!("{field}: must have 1 to {bytes_max} bytes, not {bytes}"))),
    }
}

pub(super) fn at_most(field: &str, content: &[u8], bytes_max: usize) -> Result<(), Refusal> {
    match content.len() {
        bytes if bytes <= bytes_max => Ok(()),
        bytes => Err(too_large(field, bytes_max, bytes)),
    }
}

pub(super) fn too_large(field: &str, bytes_max: usize, bytes: usize) -> Refusal {
    let message = format!("{field}: may have at most {bytes_max} bytes, not {bytes}");
    Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message, false)
}

/// Accepts padding, missing padding and line breaks.
pub(super) fn decode(base64: &str) -> Result<Bytes, base64::DecodeError> {
    let decoded = if base64.bytes().any(|byte| byte.is_ascii_whitespace()) {
        BASE64.decode(base64.split_ascii_whitespace().collect::<String>())
    } else {
        BASE64.decode(base64)
    };
    decoded.map(Bytes::from)
}

pub(super) fn encode(bytes: &[u8]) -> String {
    BASE64.encode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_may_lack_padding_and_contain_line_breaks() {
        for text in ["aGVsbG8=", "aGVsbG8", "aGVs\r\nbG8=\n"] {
            assert_eq!(decode(text).unwrap(), "hello");
        }
        assert!(decode("a-b_").is_err() && decode("x").is_err());
    }
}
