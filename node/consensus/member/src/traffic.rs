//! Middleware of every request: measures its duration, counts requests in progress, and closes connections while the member
//! drains.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderValue, header};
use axum::middleware::Next;
use axum::response::Response;
use http_body_util::BodyExt;

use crate::Shell;
use crate::routes::Served;

#[derive(Debug)]
pub(crate) struct Traffic {
    began: Instant,
    under_way: AtomicUsize,
    /// Time of the last request or answer, after `began`.
    last_ms: AtomicU64,
}

impl Default for Traffic {
    fn default() -> Self {
        Self { began: Instant::now(), under_way: AtomicUsize::new(0), last_ms: AtomicU64::new(0) }
    }
}

impl Traffic {
    pub(crate) fn is_quiet(&self, for_at_least: Duration) -> bool {
        let last = Duration::from_millis(self.last_ms.load(Ordering::SeqCst));
        self.under_way.load(Ordering::SeqCst) == 0
            && self.began.elapsed().saturating_sub(last) >= for_at_least
    }

    /// Starts the quiet time again.
    pub(crate) fn touch(&self) {
        let now = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.last_ms.fetch_max(now, Ordering::SeqCst);
    }
}

/// A request in progress, until the last byte of its answer was sent or the connection closed.
struct UnderWay(Shell);

impl UnderWay {
    fn begin(shell: Shell) -> Self {
        let traffic = shell.traffic();
        traffic.under_way.fetch_add(1, Ordering::SeqCst);
        traffic.touch();
        Self(shell)
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        let traffic = self.0.traffic();
        traffic.touch();
        traffic.under_way.fetch_sub(1, Ordering::SeqCst);
    }
}

pub(crate) async fn measure(State(served): State<Arc<Served>>, request: Request, next: Next) -> Response {
    let path = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
    let Some(operation) = path.and_then(|path| served.role.operation(path)) else {
        return next.run(request).await;
    };
    let began = Instant::now();
    let under_way = UnderWay::begin(served.shell.clone());
    let mut response = next.run(request).await;
    served.metrics.took(operation, began.elapsed());
    served.metrics.answered(response.status());
    if served.shell.is_draining() {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response.map(|body| {
        Body::new(body.map_err(move |error| {
            // Keeps `under_way` until the body is dropped.
            let _ = &under_way;
            error
        }))
    })
}
