//! Checks before `s3s` sees a request. They hold whatever its version leaves open:
//!
//! - The signature covers all `x-amz-*` headers. Otherwise a presigned upload could become a copy.
//! - No form upload is read into memory before access is checked (see `form`), nor a large chunk of a streamed one.
//! - A signature of version 2 is only in a URL without repeated parameters. It would leave those out.
//! - XML bodies are kept, to compare them with their checksums and to find CDATA sections.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use axum::body::Body;
use axum::extract::{Query, Request};
use axum::http::{HeaderMap, Method, header};
use futures::TryStreamExt;
use s3s::{HttpRequest, S3Result, s3_error};

use super::chunks;

/// The parameters with the signature of a presigned URL.
pub(super) const SIGNATURES: [&str; 2] = ["X-Amz-Signature", "Signature"];
/// The parameters of requests whose body is a document.
const DOCUMENTS: [&str; 5] = ["delete", "cors", "lifecycle", "policy", "tagging"];
const PRESIGNED_SECONDS_MAX: u64 = 7 * 24 * 3600;

/// Extension of a request: its decoded query.
#[derive(Clone, Debug, Default)]
pub(super) struct Parameters(pub(super) BTreeMap<String, String>);

/// Extension of a request whose XML may have a checksum: the body, as far as it was read.
#[derive(Clone, Debug, Default)]
pub(super) struct Xml(pub(super) Arc<Mutex<Vec<u8>>>);

/// Also returns whether the request has a signature.
pub(super) fn admit(request: Request) -> S3Result<(HttpRequest, bool)> {
    let (mut head, mut body) = request.into_parts();
    let Query(pairs) =
        Query::<Vec<(String, String)>>::try_from_uri(&head.uri).map_err(|_| s3_error!(InvalidURI))?;
    let is_signed = head.headers.contains_key(header::AUTHORIZATION)
        || pairs.iter().any(|(name, _)| SIGNATURES.contains(&name.as_str()));
    let mut parameters = BTreeMap::new();
    for (name, value) in pairs {
        if parameters.insert(name.clone(), value).is_some() && is_signed {
            return Err(s3_error!(InvalidArgument, "the parameter {name:?} is repeated"));
        }
    }
    if is_signed || !matches!(head.method, Method::GET | Method::HEAD) {
        check_signed(&head.headers, &parameters)?;
    }
    let payload = head.headers.get("x-amz-content-sha256").map_or(&[][..], |it| it.as_bytes());
    if payload.starts_with(b"STREAMING-") {
        body = chunks::limited(body);
    } else if matches!(head.method, Method::PUT | Method::POST)
        && DOCUMENTS.iter().any(|name| parameters.contains_key(*name))
    {
        let xml = Xml::default();
        head.extensions.insert(xml.clone());
        let keep = move |piece: &bytes::Bytes| {
            xml.0.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(piece);
        };
        body = Body::from_stream(body.into_data_stream().inspect_ok(keep));
    }
    head.extensions.insert(Parameters(parameters));
    Ok((HttpRequest::from_parts(head, s3s::Body::http_body_unsync(body)), is_signed))
}

/// Does not check the signature, only that it would cover all headers that matter.
fn check_signed(headers: &HeaderMap, parameters: &BTreeMap<String, String>) -> S3Result {
    let ours = || headers.iter().filter(|(name, _)| name.as_str().starts_with("x-amz-"));
    if let Some((name, _)) = ours().find(|(_, value)| str::from_utf8(value.as_bytes()).is_err()) {
        return Err(s3_error!(InvalidArgument, "the header {name} is not UTF-8"));
    }
    let authorizations: Vec<_> = headers.get_all(header::AUTHORIZATION).iter().collect();
    let signed = match (&authorizations[..], parameters.get("X-Amz-Signature"), parameters.get("Signature")) {
        ([], None, None) => return Err(s3_error!(AccessDenied, "the request is not signed")),
        // Version 2 covers all of these headers. boto3 and the AWS CLI 1 presign with it by default.
        ([], None, Some(_)) => return Ok(()),
        ([], Some(_), None) => {
            let seconds = parameters.get("X-Amz-Expires").and_then(|seconds| seconds.parse().ok());
            if !seconds.is_some_and(|seconds| (1..=PRESIGNED_SECONDS_MAX).contains(&seconds)) {
                return Err(s3_error!(AccessDenied, "X-Amz-Expires must be 1 to {PRESIGNED_SECONDS_MAX}"));
            }
            parameters.get("X-Amz-SignedHeaders").map_or("", String::as_str)
        }
        ([authorization], None, None) => signed_headers(authorization.to_str().unwrap_or_default())?,
        _ => return Err(s3_error!(InvalidArgument, "a request must have exactly one signature")),
    };
    let names = ours().map(|(name, _)| name.as_str()).filter(|name| *name != "x-amz-content-sha256");
    match names.chain(["host"]).find(|name| signed.split(';').all(|signed| signed != *name)) {
        Some(name) => Err(s3_error!(AccessDenied, "the header {name} is not signed")),
        None => Ok(()),
    }
}

fn signed_headers(authorization: &str) -> S3Result<&str> {
    if !authorization.starts_with("AWS4-HMAC-SHA256 ") {
        // This text is part of the protocol: clients compare it, and sign again.
        return Err(s3_error!(
            InvalidRequest,
            "The authorization mechanism you have provided is not supported. Please use AWS4-HMAC-SHA256."
        ));
    }
    // s3cmd begins with "US", and learns the region from this error.
    let credential = authorization.split(',').next().unwrap_or_default();
    if credential.rsplit('/').nth(2).is_some_and(|region| region.contains(|it: char| it.is_ascii_uppercase()))
    {
        return Err(s3_error!(
            AuthorizationHeaderMalformed,
            "the region must be in lower case, such as us-east-1"
        ));
    }
    match authorization.split("SignedHeaders=").collect::<Vec<_>>()[..] {
        [_, rest] => Ok(rest.split(',').next().unwrap_or_default()),
        _ => Err(s3_error!(AuthorizationHeaderMalformed, "the header authorization needs one SignedHeaders")),
    }
}
