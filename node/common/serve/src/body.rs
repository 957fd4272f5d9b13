//! Request bodies.
//!
//! A route that takes a [`Body`] gets all of it, with at most [`BYTES_MAX`] or the route's own [`limit`]. To stream a body without
//! a limit, take `axum::body::Body`. axum's `Multipart` needs `DefaultBodyLimit::disable()` on its route. The server sets the
//! timeouts of all bodies.

use std::convert::Infallible;

use axum::Extension;
use axum::body::{Bytes, HttpBody};
use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use futures::StreamExt;
use serde::de::DeserializeOwned;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::Refusal;

pub const BYTES_MAX: usize = 64 << 10;

/// Memory for all bodies larger than [`BYTES_MAX`], until their last copy is dropped.
static ROOM: Semaphore = Semaphore::const_new(256 << 20);

/// A complete request body.
#[derive(Debug)]
pub struct Body(Result<Bytes, Refusal>);

/// See [`limit`].
#[derive(Clone, Copy, Debug)]
pub struct Limit(usize);

/// Maximum size of the [`Body`] of a route: `post(publish).layer(body::limit(4 << 20))`.
pub fn limit(bytes_max: usize) -> Extension<Limit> {
    Extension(Limit(bytes_max))
}

impl<S: Send + Sync> FromRequest<S> for Body {
    type Rejection = Infallible;

    async fn from_request(request: Request, _: &S) -> Result<Self, Infallible> {
        let Limit(bytes_max) = request.extensions().get().copied().unwrap_or(Limit(BYTES_MAX));
        Ok(Self(whole(request.into_body(), bytes_max).await))
    }
}

/// Stops reading when the body is too large.
async fn whole(body: axum::body::Body, bytes_max: usize) -> Result<Bytes, Refusal> {
    let announced = body.size_hint().upper().and_then(|bytes| usize::try_from(bytes).ok());
    let room = room(announced.map_or(bytes_max, |bytes| bytes.min(bytes_max)))?;
    let (mut pieces, mut whole) = (body.into_data_stream(), Vec::new());
    while let Some(piece) = pieces.next().await {
        let piece =
            piece.map_err(|error| Refusal::bad_request(format!("the body cannot be read: {error}")))?;
        whole.extend_from_slice(&piece);
        if whole.len() > bytes_max {
            return Err(too_large(bytes_max));
        }
    }
    Ok(match room {
        None => whole.into(),
        Some(_) => Bytes::from_owner(Large { whole, _room: room }),
    })
}

pub fn too_large(bytes_max: usize) -> Refusal {
    let message = format!("the body may have at most {bytes_max} bytes");
    Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message, false)
}

fn room(bytes: usize) -> Result<Option<SemaphorePermit<'static>>, Refusal> {
    if bytes <= BYTES_MAX {
        return Ok(None);
    }
    let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
    let full = |_| Refusal::full("full", "too many large requests at the same time");
    ROOM.try_acquire_many(bytes).map(Some).map_err(full)
}

struct Large {
    whole: Vec<u8>,
    _room: Option<SemaphorePermit<'static>>,
}

impl AsRef<[u8]> for Large {
    fn as_ref(&self) -> &[u8] {
        &self.whole
    }
}

/// The raw body, or the error.
pub fn received(Body(body): Body) -> Result<Bytes, Refusal> {
    body
}

/// Parses JSON, which can have a byte order mark. Errors name the invalid field.
pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refusal> {
    let body = quartet_input::text::decode(body);
    let body = body.map_err(|why| Refusal::bad_request(format!("the body is not text: {why}")))?;
    // Serde accepts an array as the fields in their order.
    if body.trim_ascii_start().starts_with('[') {
        return Err(Refusal::bad_request("the body must be an object, not an array"));
    }
    let mut json = serde_json::Deserializer::from_str(&body);
    let parsed = serde_path_to_error::deserialize(&mut json).map_err(|error| {
        let field = error.path().to_string();
        let why = error.into_inner();
        // Serde itself names unknown and missing fields.
        Refusal::bad_request(if field == "." || field == "?" {
            why.to_string()
        } else {
            format!("{field}: {why}")
        })
    })?;
    json.end().map_err(|error| Refusal::bad_request(error.to_string()))?;
    Ok(parsed)
}

/// Receives and parses the body.
pub fn read<T: DeserializeOwned>(body: Body) -> Result<T, Refusal> {
    parse(&received(body)?)
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::http::Request;
    use axum::routing::post;
    use quartet_client::lock::{Acquire, Mode};
    use tower::ServiceExt;

    use super::*;

    async fn status(router: &Router, path: &str, bytes: usize) -> u16 {
        let request = Request::post(path).body(axum::body::Body::from("x".repeat(bytes))).unwrap();
        router.clone().oneshot(request).await.unwrap().status().as_u16()
    }

    #[tokio::test]
    async fn a_route_chooses_its_own_limit_or_takes_the_stream() {
        let take = async |body: Body| received(body).map(|_| ());
        let stream = async |body: axum::body::Body| {
            let bytes = body.into_data_stream().fold(0, async |sum, piece| sum + piece.unwrap().len()).await;
            assert_eq!(bytes, 10 << 20);
        };
        let router = Router::new()
            .route("/small", post(take))
            .route("/large", post(take).layer(limit(1 << 20)))
            .route("/stream", post(stream));
        let router = crate::routes::only(router);
        for (path, bytes, expected) in [
            ("/small", BYTES_MAX, 200),
            ("/small", BYTES_MAX + 1, 413),
            ("/large", 1 << 20, 200),
            ("/large", (1 << 20) + 1, 413),
            ("/stream", 10 << 20, 200),
        ] {
            assert_eq!(status(&router, path, bytes).await, expected, "{path}: {bytes}");
        }
    }

    #[test]
    fn json_is_read_as_editors_and_shells_save_it() {
        let marked = "\u{feff}{\"resource\":\"ä\",\"owner\":\"me\",\"mode\":\"EXCLUSIVE\"}\r\n";
        for saved in [marked.into(), marked.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>()] {
            let read: Acquire = parse(&saved).unwrap();
            assert_eq!((&*read.resource, read.mode), ("ä", Mode::Exclusive));
        }
        assert!(parse::<Acquire>("\u{feff}[\"a\",\"b\",\"shared\"]".as_bytes()).is_err());
    }

    #[test]
    fn large_bodies_use_memory_until_their_last_copy_is_dropped() {
        let all = ROOM.available_permits();
        let room = room(1 << 20).unwrap();
        let body = Bytes::from_owner(Large { whole: vec![0; 1 << 20], _room: room });
        let part = body.slice(..1);
        drop(body);
        assert!(ROOM.available_permits() < all);
        drop(part);
        let refused = super::room(usize::MAX).map(|_| ()).unwrap_err();
        assert!(format!("{refused:?}").contains("too many large requests"));
    }
}
