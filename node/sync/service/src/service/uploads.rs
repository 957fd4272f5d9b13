//! Limits the memory of large requests. A request waits for its turn before its body is read.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::HttpBody;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::MethodRouter;
use quartet_serve::{Refusal, body};
use tokio::sync::Semaphore;

use super::Service;
use super::replicated::TIMEOUT;

type ServiceRoute = MethodRouter<Arc<Service>>;

/// Smaller requests never wait. They take less memory than their connections.
const SMALL_BYTES_MAX: u64 = 8 << 10;

pub(super) struct Uploads {
    /// One permit for each byte.
    room: Semaphore,
    bytes_max: u32,
}

impl Uploads {
    pub(super) fn new(bytes_max: u64) -> Arc<Self> {
        let bytes_max = u32::try_from(bytes_max).unwrap_or(u32::MAX);
        Arc::new(Self { room: Semaphore::new(bytes_max as usize), bytes_max })
    }

    /// Applies the limit to a route, whose requests may have at most `bytes_max`.
    pub(super) fn limit(self: &Arc<Self>, route: ServiceRoute, bytes_max: usize) -> ServiceRoute {
        route
            .layer::<_, Infallible>(body::limit(bytes_max))
            .layer(from_fn_with_state(Arc::clone(self), in_turn))
    }
}

/// A request that is larger than the whole room is processed alone. One of unknown size counts as 1 MiB.
async fn in_turn(
    State(uploads): State<Arc<Uploads>>,
    request: Request,
    next: Next,
) -> Result<Response, Refusal> {
    let bytes = request.body().size_hint().upper().unwrap_or(1 << 20);
    if bytes <= SMALL_BYTES_MAX {
        return Ok(next.run(request).await);
    }
    let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(uploads.bytes_max);
    let Ok(Ok(_turn)) = tokio::time::timeout(TIMEOUT, uploads.room.acquire_many(bytes)).await else {
        return Err(Refusal::full("full", "too many large requests at the same time"));
    };
    Ok(next.run(request).await)
}
