//! Idempotent POST requests, and HTTP errors for failures of the replica.

use axum::extract::{FromRequest, Request};
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use quartet_replica::wire::{Failure, Key};
use quartet_serve::Refusal;
use quartet_serve::body::{self, Body};
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

const CHARS_MAX: usize = 255;
const HEADER: &str = "idempotency-key";

/// The JSON body of a POST, with its idempotency key.
pub struct Keyed<T> {
    pub asked: T,
    pub key: Option<Key>,
    /// Kept until the request is answered, because it counts towards the memory limit of large requests.
    _body: Bytes,
}

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Keyed<T> {
    type Rejection = Refusal;

    async fn from_request(request: Request, state: &S) -> Result<Self, Refusal> {
        let (path, headers) = (request.uri().path().to_owned(), request.headers().clone());
        let Ok(body) = Body::from_request(request, state).await;
        let body = body::received(body)?;
        Ok(Self { key: key(&headers, &path, &body)?, asked: body::parse(&body)?, _body: body })
    }
}

/// The key, with a digest of the request. The same key with another digest is refused.
fn key(headers: &HeaderMap, path: &str, body: &[u8]) -> Result<Option<Key>, Refusal> {
    let mut values = headers.get_all(HEADER).iter();
    let Some(value) = values.next() else { return Ok(None) };
    let name = value.as_bytes();
    let visible = name.iter().all(u8::is_ascii_graphic);
    if values.next().is_some() || name.is_empty() || name.len() > CHARS_MAX || !visible {
        return Err(Refusal::bad_request(format!(
            "Idempotency-Key: must be one value of 1 to {CHARS_MAX} visible ASCII characters"
        )));
    }
    let request =
        Sha256::new().chain_update("POST\0").chain_update(path).chain_update("\0").chain_update(body);
    let mut digest = [0; 16];
    digest.copy_from_slice(&request.finalize()[..16]);
    Ok(Some(Key { name: String::from_utf8_lossy(name).into_owned(), digest }))
}

pub fn refusal(failure: Failure) -> Refusal {
    let message = failure.to_string();
    match failure {
        Failure::Unavailable | Failure::NotMember => Refusal::unavailable("unavailable", message),
        Failure::Unknown => Refusal::new(StatusCode::GATEWAY_TIMEOUT, "outcome_unknown", message, true),
        Failure::KeyReused => Refusal::conflict("key_reused", message, false),
        Failure::Full => Refusal::full("full", message),
        Failure::NoSpace => Refusal::full("no_space", message),
    }
}
