//! Timeouts for slow clients. Requests that the server itself takes long for, such as waiting for a lock, have limits of their
//! own.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use hyper::body::{Frame, Incoming, SizeHint};
use tokio::time::Sleep;
use tower::Service;

use crate::Refusal;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    /// The time from the start of a connection, or the end of a request, to the headers of the next request.
    pub(crate) head: Duration,
    /// Total time that the server waits for data of a body. Received data adds time, at [`BYTES_PER_SECOND`]: steady transfers
    /// never time out, very slow ones do.
    pub(crate) body: Duration,
    /// Until the client acknowledges sent data or a keepalive probe.
    pub(crate) answer: Duration,
}

impl Timeouts {
    /// Idle connections are kept longer than in the pools of clients (90 s in Go and reqwest), so that few requests meet a
    /// closing connection.
    pub(crate) const DEFAULT: Self =
        Self { head: Duration::from_mins(2), body: Duration::from_secs(30), answer: Duration::from_secs(30) };
}

/// Slower than any network connection that is used for files.
const BYTES_PER_SECOND: u32 = 1 << 10;

/// Passes a request to its route. If the body did not arrive in time, the client gets this error, whatever the route returns.
///
/// This is not a layer of the router, because each layer clones all layers inside it for each request.
pub(crate) async fn with_body(
    timeouts: Timeouts,
    request: Request<Incoming>,
    mut router: Router,
) -> Response {
    let late = Arc::new(AtomicBool::new(false));
    let timed = |inner| {
        let (left, most) = (timeouts.body, timeouts.body);
        Body::new(TimedBody { inner, left, most, waits: None, late: Arc::clone(&late) })
    };
    let Ok(response) = router.call(request.map(timed)).await;
    if !late.load(Ordering::Relaxed) {
        return response;
    }
    let message = format!("the body did not arrive: hardly any data for {} s", timeouts.body.as_secs());
    let refusal = Refusal::new(StatusCode::REQUEST_TIMEOUT, "body_timeout", message, true);
    let mut response = refusal.into_response();
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}

/// A body with a timeout.
struct TimedBody {
    inner: Incoming,
    left: Duration,
    most: Duration,
    waits: Option<(Instant, Pin<Box<Sleep>>)>,
    late: Arc<AtomicBool>,
}

#[derive(Debug, thiserror::Error)]
#[error("it did not arrive in time")]
struct Late;

impl HttpBody for TimedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = &mut *self;
        if let Poll::Ready(frame) = Pin::new(&mut this.inner).poll_frame(context) {
            if let Some((since, _)) = this.waits.take() {
                this.left = this.left.saturating_sub(since.elapsed());
            }
            let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
            let bytes = data.map_or(0, |data| u32::try_from(data.len()).unwrap_or(u32::MAX));
            this.left = this.most.min(this.left + Duration::from_secs(1) * bytes / BYTES_PER_SECOND);
            return Poll::Ready(frame.map(|frame| frame.map_err(axum::Error::new)));
        }
        let left = this.left;
        let (_, end) = this.waits.get_or_insert_with(|| (Instant::now(), Box::pin(tokio::time::sleep(left))));
        ready!(end.as_mut().poll(context));
        this.late.store(true, Ordering::Relaxed);
        Poll::Ready(Some(Err(axum::Error::new(Late))))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
