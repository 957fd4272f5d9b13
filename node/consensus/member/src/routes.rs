//! Routes and middleware of all roles.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Router, middleware};
use prometheus_client::registry::Registry;
use quartet_security::Security;
use quartet_serve::access::{self, Audience};
use quartet_serve::{Refusal, routes};
use tower::ServiceExt;

use crate::metrics::Metrics;
use crate::{Role, Shell, status, traffic};

pub(crate) struct Served {
    pub(crate) shell: Shell,
    pub(crate) role: Arc<dyn Role>,
    pub(crate) metrics: Metrics,
    security: Security,
}

/// All routes of the port for clients.
pub fn router(shell: Shell, role: Arc<dyn Role>) -> Router {
    Served::new(shell, role, Security::default()).router()
}

impl Served {
    pub(crate) fn new(shell: Shell, role: Arc<dyn Role>, security: Security) -> Arc<Self> {
        Arc::new(Self { shell, role, metrics: Metrics::new(), security })
    }

    pub(crate) fn router(self: &Arc<Self>) -> Router {
        let common = common().with_state(Arc::clone(self));
        let all = routes::only(common.merge(Arc::clone(&self.role).routes()));
        let signed = Arc::clone(&self.role).signed_routes(&self.security);
        let signed = signed.map(|signed| self.measured(routes::only(signed)));
        all.layer(middleware::from_fn_with_state((Arc::clone(self), signed), admit))
    }

    pub(crate) fn measured(self: &Arc<Self>, router: Router) -> Router {
        router.layer(middleware::from_fn_with_state(Arc::clone(self), traffic::measure))
    }
}

/// Diverts a [signed request](Role::signed_routes), and checks and measures any other. It is one layer, because each layer
/// clones all layers inside it for each request.
async fn admit(
    State((served, signed)): State<(Arc<Served>, Option<Router>)>,
    request: Request,
    next: Next,
) -> Response {
    if let Some(signed) = signed.filter(|_| request.headers().contains_key("x-amz-target")) {
        return signed.oneshot(request).await.into_response();
    }

    match access::refusal(&served.security, Audience::Clients, &request) {
        Some(refusal) => {
            served.metrics.answered(refusal.status());
            refusal
        }
        None => traffic::measure(State(served), request, next).await,
    }
}

pub(crate) fn common() -> Router<Arc<Served>> {
    Router::new()
        .route("/status", get(status::status))
        .route("/raft/status", get(status::raft_status))
        .route("/metrics", get(metrics))
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .route("/openapi.json", get(openapi))
}

async fn openapi(State(served): State<Arc<Served>>) -> Result<impl IntoResponse, Refusal> {
    let message = "this role has no OpenAPI document";
    let document = served.role.openapi();
    let document =
        document.ok_or_else(|| Refusal::new(StatusCode::NOT_FOUND, "no_such_path", message, false))?;
    Ok(([(CONTENT_TYPE, "application/json")], document))
}

async fn ready(State(served): State<Arc<Served>>) -> Result<&'static str, Refusal> {
    if served.shell.is_draining() {
        return Err(Refusal::unavailable("draining", "the member is shutting down"));
    }
    match served.role.ready(&served.shell).await {
        Ok(()) => Ok("ready\n"),
        Err(why) => Err(Refusal::unavailable("not_ready", why)),
    }
}

async fn metrics(State(served): State<Arc<Served>>, request: Request) -> Result<Response, Refusal> {
    let may_read = access::may_read(&served.security, &request);
    let mut queried = Registry::default();
    served.role.register_queried(may_read, &mut queried).await;

    let (report, counted) = (served.shell.report().await, served.shell.counted());
    served.metrics.answer(
        queried,
        &*served.role,
        &report,
        &counted,
        served.shell.findings(),
        &served.security,
    )
}
