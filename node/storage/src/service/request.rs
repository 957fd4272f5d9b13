//! Validation of request parameters.

use axum::extract::Path;
use axum::extract::rejection::PathRejection;
use quartet_client::storage::{LIST_LIMIT, LIST_LIMIT_MAX, NAME_BYTES_MAX, node_ordinal};
use quartet_serve::Refusal;
use uuid::Uuid;

use crate::naming::is_object_block;
use crate::refusals::{no_such_file, no_such_node};

const CONTENT_TYPE_BYTES_MAX: usize = 255;

/// An invalid key, or that of an object, returns the same error as an unknown one.
pub(super) fn key(path: Result<Path<String>, PathRejection>) -> Result<Uuid, Refusal> {
    let key = path.ok().and_then(|Path(key)| Uuid::try_parse(&key).ok());
    key.filter(|key| !is_object_block(*key)).ok_or_else(no_such_file)
}

/// The key that a client has chosen for a new file.
pub(super) fn new_key(key: Uuid) -> Result<Uuid, Refusal> {
    if is_object_block(key) {
        return Err(Refusal::conflict("key_taken", "the key is reserved; use a random UUID", false));
    }
    Ok(key)
}

/// Empty unless it says more than the defaults of curl and other clients do.
pub(super) fn content_type(given: Option<&str>) -> Result<String, Refusal> {
    let given = given.unwrap_or_default().trim();
    if given.len() > CONTENT_TYPE_BYTES_MAX || !given.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        let message = format!("content-type: must be at most {CONTENT_TYPE_BYTES_MAX} characters of ASCII");
        return Err(Refusal::bad_request(message));
    }
    let is_default = ["application/octet-stream", "application/x-www-form-urlencoded"]
        .iter()
        .any(|it| given.eq_ignore_ascii_case(it));
    Ok(if is_default { String::new() } else { given.to_owned() })
}

pub(super) fn node(name: &str) -> Result<u16, Refusal> {
    node_ordinal(name).ok_or_else(|| no_such_node(name))
}

pub(super) fn filename(name: &str) -> Result<&str, Refusal> {
    let wrong = |why: &str| Refusal::bad_request(format!("filename: {why}"));
    if name.is_empty() {
        return Err(wrong("must not be empty"));
    }
    if name.len() > NAME_BYTES_MAX {
        return Err(wrong(&format!("must have at most {NAME_BYTES_MAX} bytes, not {}", name.len())));
    }
    if name.chars().any(char::is_control) {
        return Err(wrong("must not contain control characters"));
    }
    Ok(name)
}

pub(super) fn limit(limit: Option<u32>) -> Result<u32, Refusal> {
    match limit {
        None => Ok(LIST_LIMIT),
        Some(limit @ 1..=LIST_LIMIT_MAX) => Ok(limit),
        Some(_) => Err(Refusal::bad_request(format!("limit: must be 1 to {LIST_LIMIT_MAX}"))),
    }
}
