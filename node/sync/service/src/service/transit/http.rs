//! The shares of HTTP requests, also those of SQS.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::extract::{FromRequestParts, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::MethodRouter;
use bytes::Bytes;
use futures::StreamExt;
use quartet_serve::server::Hangup;
use quartet_serve::{Refusal, body};
use serde::Serialize;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::{FREE_BYTES, NoMemory, Share, Transit};
use crate::service::Service;
use crate::service::replicated::{NotExecuted, TIMEOUT};

type ServiceRoute = MethodRouter<Arc<Service>>;

/// How often a body is in memory on its way to the log, and on its way to a client.
const REQUEST_COPIES: usize = 8;
pub(in crate::service) const ANSWER_COPIES: usize = 4;
/// The estimated size of a lock or a queue in a list.
const LISTED_BYTES: usize = 256;
const PIECE_BYTES: usize = 128 << 10;

/// A request's share of the memory, for a route whose answers can be large.
pub(in crate::service) struct Turn {
    pub(in crate::service) share: Share,
    hangup: Option<Hangup>,
}

impl FromRequestParts<Arc<Service>> for Turn {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, service: &Arc<Service>) -> Result<Self, Infallible> {
        Ok(Self { share: service.transit.share(), hangup: parts.extensions.get().cloned() })
    }
}

impl Turn {
    /// Keeps the share until the answer is sent.
    pub(in crate::service) fn answer(self, answer: &impl Serialize) -> Result<Response, Refusal> {
        let Self { mut share, hangup } = self;
        let json = serde_json::to_vec(answer).map_err(|error| NotExecuted::Unreadable(error.to_string()))?;
        let kind = HeaderValue::from_static("application/json");
        let headers = [(header::CONTENT_TYPE, kind), (header::CONTENT_LENGTH, json.len().into())];
        if json.len() <= FREE_BYTES {
            return Ok((headers, json).into_response());
        }
        // Escaped characters can make it larger than expected.
        share.try_hold(json.capacity());
        let json = Bytes::from(json);
        let piece = |bytes| {
            let (sent, is_sent) = oneshot::channel();
            (
                Ok::<_, Infallible>(Bytes::from_owner(Piece { bytes: json.slice_ref(bytes), _sent: sent })),
                is_sent,
            )
        };
        let (pieces, sent): (Vec<_>, Vec<_>) = json.chunks(PIECE_BYTES).map(piece).unzip();
        // Ends with the connection at the latest.
        tokio::spawn(async move {
            for is_sent in sent {
                if share.with_client(is_sent).await.is_none() {
                    return hangup.iter().for_each(Hangup::close);
                }
                share.moved(PIECE_BYTES);
            }
        });
        Ok((headers, Body::from_stream(futures::stream::iter(pieces))).into_response())
    }
}

/// The server drops it when it is sent.
struct Piece {
    bytes: Bytes,
    _sent: oneshot::Sender<Infallible>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Transit {
    /// Limits the requests of a route to `bytes_max`, and makes them wait for memory.
    pub(in crate::service) fn limit(self: &Arc<Self>, route: ServiceRoute, bytes_max: usize) -> ServiceRoute {
        route.layer(from_fn_with_state((Arc::clone(self), bytes_max), in_turn))
    }
}

async fn in_turn(
    State((transit, bytes_max)): State<(Arc<Transit>, usize)>,
    request: Request,
    next: Next,
) -> Result<Response, Refusal> {
    let (mut parts, body) = request.into_parts();
    parts.extensions.insert(body::limit(bytes_max).0);

    let mut share = transit.share();
    let body = share.receive(body, bytes_max).await?;
    Ok(next.run(Request::from_parts(parts, body.into())).await)
}

impl Share {
    /// Waits for the memory before it reads the body.
    pub(in crate::service) async fn receive(
        &mut self,
        body: Body,
        bytes_max: usize,
    ) -> Result<Bytes, Refusal> {
        let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
        let (mut pieces, mut whole) = (body.into_data_stream(), Vec::new());
        loop {
            let bytes = announced.max(whole.len());
            if bytes > bytes_max {
                return Err(body::too_large(bytes_max));
            }
            timeout(TIMEOUT, self.hold(REQUEST_COPIES * bytes)).await.map_err(|_| NoMemory)??;
            whole.reserve_exact(bytes - whole.len());
            let Some(piece) = self.with_client(pieces.next()).await.ok_or(NoMemory)? else {
                return Ok(whole.into());
            };
            let piece =
                piece.map_err(|error| Refusal::bad_request(format!("the body cannot be read: {error}")))?;
            self.moved(piece.len());
            whole.extend_from_slice(&piece);
        }
    }

    /// Reserves memory for a list with up to `max` entries from each partition.
    pub(in crate::service) async fn hold_list(&mut self, service: &Service, max: u32) -> Result<(), Refusal> {
        let entries = usize::from(service.replicated.partitions()?) * max as usize;
        Ok(self.hold(ANSWER_COPIES * LISTED_BYTES * entries).await?)
    }
}

impl From<NoMemory> for Refusal {
    fn from(NoMemory: NoMemory) -> Self {
        Self::full("full", "too many large requests at the same time")
    }
}
