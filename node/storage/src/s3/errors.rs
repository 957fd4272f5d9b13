//! Our errors as those of S3.

use axum::http::StatusCode;
use quartet_serve::Refusal;
use s3s::{HttpResponse, S3Error, S3ErrorCode};

use crate::download::Unreadable;
use crate::names::NamingError;
use crate::naming::message::Reason;

impl From<NamingError> for S3Error {
    fn from(error: NamingError) -> Self {
        let code = match error.reason() {
            Some(Reason::NoSuchBucket) => S3ErrorCode::NoSuchBucket,
            Some(Reason::NoSuchObject) => S3ErrorCode::NoSuchKey,
            Some(Reason::NoSuchUpload) => S3ErrorCode::NoSuchUpload,
            Some(Reason::BucketNotEmpty) => S3ErrorCode::BucketNotEmpty,
            Some(Reason::TooManyBuckets) => S3ErrorCode::TooManyBuckets,
            Some(Reason::ConditionFailed) => S3ErrorCode::PreconditionFailed,
            Some(Reason::PartChanged) => S3ErrorCode::InvalidPart,
            _ => return refused(error.into()),
        };
        Self::with_message(code, error.to_string())
    }
}

impl From<Unreadable> for S3Error {
    fn from(error: Unreadable) -> Self {
        match error {
            Unreadable::Deleted => Self::with_message(
                S3ErrorCode::ServiceUnavailable,
                "the object was replaced while it was read",
            ),
            Unreadable::Refused(refusal) => refused(refusal),
        }
    }
}

/// Clients repeat a request after 503, and give up after 507.
#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
pub(super) fn refused(refusal: Refusal) -> S3Error {
    let message = refusal.detail().message.clone();
    match refusal.detail().code.as_str() {
        "disk_full" => custom("StorageFull", StatusCode::INSUFFICIENT_STORAGE, message),
        "too_many_files" => custom("TooManyObjects", StatusCode::INSUFFICIENT_STORAGE, message),
        _ if refusal.status() == StatusCode::TOO_MANY_REQUESTS => {
            S3Error::with_message(S3ErrorCode::SlowDown, message)
        }
        _ => S3Error::with_message(S3ErrorCode::ServiceUnavailable, message),
    }
}

pub(super) fn custom(code: &'static str, status: StatusCode, message: String) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::Custom(code.into()), message);
    error.set_status_code(status);
    error
}

/// `s3s` gives no message for XML that it cannot read.
pub(super) fn explain_malformed_xml(response: &mut HttpResponse) {
    let xml = response.body().bytes().filter(|_| response.status() == StatusCode::BAD_REQUEST);
    let xml = String::from_utf8_lossy(xml.as_deref().unwrap_or_default());
    if xml.contains("<Code>MalformedXML</Code>") && !xml.contains("</Message>") {
        explain(
            response,
            "an element is unknown, misplaced, repeated or missing, or has an invalid value; names are \
             case-sensitive, and a date has the form 2030-01-31T00:00:00Z",
        );
    }
}

/// Adds to the message of an error that `s3s` has already written as XML. Leaves other answers as they are.
pub(super) fn explain(response: &mut HttpResponse, hint: &str) {
    let is_refusal = response.status().is_client_error() || response.status() == StatusCode::NOT_IMPLEMENTED;
    let Some(xml) = response.body().bytes().filter(|_| is_refusal) else { return };
    let xml = String::from_utf8_lossy(&xml);
    let explained = match xml.split_once("</Message>") {
        Some((start, end)) => format!("{}. {hint}</Message>{end}", start.trim_end_matches('.')),
        None => xml.replacen("</Code>", &format!("</Code><Message>{hint}</Message>"), 1),
    };
    *response.body_mut() = explained.into();
}
