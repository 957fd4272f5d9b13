//! The headers that are stored with an object, and those that state conditions.

use std::time::{Duration, SystemTime};

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use s3s::dto::{Timestamp, TimestampFormat};
use s3s::{S3Request, S3Result, s3_error};

use super::gate::Parameters;
use super::sums::algorithm_of_header;
use crate::naming::message::{Condition, Object};

const STORED: [&str; 6] = [
    "content-type",
    "content-encoding",
    "content-language",
    "content-disposition",
    "cache-control",
    "expires",
];
const METADATA: &str = "x-amz-meta-";
/// S3 allows 2 KB of user metadata.
const STORED_BYTES_MAX: usize = 8 << 10;
/// The start of the headers with conditions for the source of a copy.
pub(super) const SOURCE: &str = "x-amz-copy-source-";

/// The headers of a request, with those that an SDK has moved into a presigned URL.
pub(super) fn all<T>(request: &mut S3Request<T>) -> S3Result<HeaderMap> {
    let mut headers = std::mem::take(&mut request.headers);
    // Only version 4 signs all parameters.
    let moved = request.extensions.get::<Parameters>().filter(|it| it.0.contains_key("X-Amz-Signature"));
    for (name, value) in moved.into_iter().flat_map(|it| &it.0) {
        let name = name.to_ascii_lowercase();
        // The SDK for JavaScript adds the CRC of an empty body, although it does not know the body.
        if name.starts_with(METADATA)
            || name == "x-amz-tagging"
            || (algorithm_of_header(&name).is_some() && value != "AAAAAA==")
        {
            let header = HeaderName::try_from(&name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
            headers.extend([
                header.ok_or_else(|| s3_error!(InvalidArgument, "{name:?} is not a valid header"))?
            ]);
        }
    }
    Ok(headers)
}

pub(super) fn is_stored(name: &str) -> bool {
    STORED.contains(&name) || name.starts_with(METADATA)
}

/// [`Object::headers`] of a new object.
pub(super) fn to_store(headers: &HeaderMap) -> S3Result<Vec<u8>> {
    let mut lines = Vec::new();
    for (name, value) in headers.iter().filter(|(name, _)| is_stored(name.as_str())) {
        let mut value = value.as_bytes().to_vec();
        if name == "content-encoding" {
            // It describes the request, not the object.
            let codings = value.split(|byte| *byte == b',').filter(|it| it.trim_ascii() != b"aws-chunked");
            value = codings.collect::<Vec<_>>().join(&b',').trim_ascii().to_vec();
        }
        if !value.is_empty() || name.as_str().starts_with(METADATA) {
            lines.extend([name.as_str().as_bytes(), b":", &value, b"\n"].concat());
        }
    }
    if lines.len() > STORED_BYTES_MAX {
        return Err(s3_error!(MetadataTooLarge, "the metadata must have at most {STORED_BYTES_MAX} bytes"));
    }
    Ok(lines)
}

pub(super) fn stored(object: &Object) -> HeaderMap {
    let lines = object.headers.split(|byte| *byte == b'\n').filter_map(|line| {
        let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':')?);
        HeaderName::from_bytes(name).ok().zip(HeaderValue::from_bytes(&value[1..]).ok())
    });
    let mut headers: HeaderMap = lines.collect();
    headers.entry("content-type").or_insert(HeaderValue::from_static("binary/octet-stream"));
    headers
}

/// Reads the condition from `If-Match` and `If-None-Match`, whose names begin with `start`.
pub(super) fn condition(headers: &HeaderMap, start: &str) -> Option<Condition> {
    let tags = |name: &str| -> Vec<String> {
        let values = headers.get_all(format!("{start}{name}")).iter().map(|it| it.to_str().unwrap_or("?"));
        let tags = values.flat_map(|tags| tags.split(','));
        tags.map(|tag| tag.trim().trim_start_matches("W/").trim_matches('"').to_owned()).collect()
    };
    let (one_of, none_of) = (tags("if-match"), tags("if-none-match"));
    (!one_of.is_empty() || !none_of.is_empty()).then_some(Condition { one_of, none_of })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Read,
    NotModified,
    Failed,
}

/// The conditions of a read, in the order of RFC 9110, section 13.2.2.
pub(super) fn judge(headers: &HeaderMap, start: &str, object: &Object) -> Verdict {
    let Condition { one_of, none_of } = condition(headers, start).unwrap_or_default();
    let holds = |one_of, none_of| Condition { one_of, none_of }.check(Some(object)).is_ok();
    let is_newer = |name: &str| Some(modified(object) > date(headers.get(format!("{start}{name}"))?)?);
    let has_changed = if one_of.is_empty() {
        is_newer("if-unmodified-since") == Some(true)
    } else {
        !holds(one_of, vec![])
    };
    let is_known = if none_of.is_empty() {
        is_newer("if-modified-since") == Some(false)
    } else {
        !holds(vec![], none_of)
    };
    match (has_changed, is_known) {
        (true, _) => Verdict::Failed,
        (false, true) => Verdict::NotModified,
        (false, false) => Verdict::Read,
    }
}

/// Whether the client has a part of this object (`If-Range`).
pub(super) fn may_resume(headers: &HeaderMap, object: &Object) -> bool {
    headers
        .get("if-range")
        .is_none_or(|it| *it == format!("\"{}\"", object.etag()) || date(it) == Some(modified(object)))
}

/// Objects have one version, which S3 calls `null`.
pub(super) fn check_version(id: Option<&str>) -> S3Result {
    id.filter(|id| *id != "null")
        .map_or(Ok(()), |_| Err(s3_error!(NotImplemented, "versions are not supported")))
}

/// Headers have whole seconds.
pub(super) fn modified(object: &Object) -> Timestamp {
    time(object.modified_ms / 1000 * 1000)
}

pub(super) fn time(unix_ms: u64) -> Timestamp {
    (SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms)).into()
}

pub(super) fn date(value: &HeaderValue) -> Option<Timestamp> {
    Timestamp::parse(TimestampFormat::HttpDate, value.to_str().ok()?).ok()
}
