//! Who may use a port. Every request is checked, so that a change also applies to open connections.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use quartet_client::about::{self, About};
use quartet_client::additions::{self, Additions};
use quartet_client::security::Applied;
use quartet_security::logins::{self, Protocol};
use quartet_security::{Peer, Port, Security};

use crate::server::{Bounded, ListenError, OPERATORS_CONNECTIONS_MAX, Server};
use crate::{Refusal, token};

/// Kubelets and Prometheus have neither the CA nor a token of each resource.
pub const OPEN: [&str; 4] = ["/healthz", "/readyz", "/health", "/metrics"];

/// What the operator's port reports about this process. The program sets it before it starts a role.
pub static ABOUT: OnceLock<About> = OnceLock::new();
/// The folder of the [`Additions`], if this process reads them. The operator's port reports what it does not know of them.
pub static ADDITIONS_FOLDER: OnceLock<PathBuf> = OnceLock::new();

const PLAIN: &str = "this cluster requires TLS; use https://";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// They need a token if there are tokens, except for [`OPEN`].
    Clients,
    /// They sign their requests, and expect errors in XML.
    S3,
    Members,
}

/// Applies to all requests of this router, also for unknown paths.
pub fn guard(router: Router, security: &Security, audience: Audience) -> Router {
    router.layer(middleware::from_fn_with_state((security.clone(), audience), check))
}

async fn check(
    State((security, audience)): State<(Security, Audience)>,
    request: Request,
    next: Next,
) -> Response {
    match refusal(&security, audience, &request) {
        Some(refusal) => refusal,
        None => next.run(request).await,
    }
}

/// The answer to a request that may not pass the [`guard`]. Records a refused login.
pub fn refusal(security: &Security, audience: Audience, request: &Request) -> Option<Response> {
    let peer = request.extensions().get().copied().unwrap_or(Peer::Plain);
    let forbidden = |code, why| Refusal::new(StatusCode::FORBIDDEN, code, why, false).into_response();
    let reads = matches!(*request.method(), Method::GET | Method::HEAD);
    let record = |protocol, cause| logins::record_refusal(protocol, client_address(request), None, cause);
    match audience {
        Audience::Members => (!security.admits(peer, Port::Members))
            .then(|| forbidden("tls_required", "this needs TLS with the certificate of a member")),
        Audience::S3 => (!security.admits(peer, Port::Clients)).then(|| {
            record(Protocol::S3, logins::NO_TLS);
            let body = format!("<Error><Code>AccessDenied</Code><Message>{PLAIN}</Message></Error>");
            // A client that waits for "100 Continue" has not sent its body.
            let headers = [(header::CONTENT_TYPE, "application/xml"), (header::CONNECTION, "close")];
            (StatusCode::FORBIDDEN, headers, body).into_response()
        }),
        Audience::Clients if reads && OPEN.contains(&request.uri().path()) => None,
        Audience::Clients if !security.admits(peer, Port::Clients) => {
            record(Protocol::Http, logins::NO_TLS);
            Some(forbidden("tls_required", PLAIN))
        }
        Audience::Clients => {
            let state = Some(security.now()).filter(|state| state.needs_token())?;
            match token::bearer(request.headers().get(header::AUTHORIZATION)).map(|given| state.token(given))
            {
                None => {
                    record(Protocol::Http, logins::NO_CREDENTIALS);
                    Some(unauthorized("the header \"Authorization: Bearer TOKEN\" is required"))
                }
                Some(None) => {
                    record(Protocol::Http, logins::WRONG_SECRET);
                    Some(unauthorized("the token is wrong"))
                }
                Some(Some(token)) => (token.read_only && !reads)
                    .then(|| forbidden("read_only", "this token is read-only: it allows GET and HEAD")),
            }
        }
    }
}

/// Whether a request for an [`OPEN`] path may see what only clients may read. The request is answered either way, so
/// only a token that is shown and not accepted counts as a refused login.
pub fn may_read(security: &Security, request: &Request) -> bool {
    let state = security.now();
    if !state.needs_token() {
        return true;
    }
    let Some(given) = token::bearer(request.headers().get(header::AUTHORIZATION)) else { return false };

    let peer = request.extensions().get().copied().unwrap_or(Peer::Plain);
    let cause = if !security.admits(peer, Port::Clients) {
        logins::NO_TLS
    } else if state.token(given).is_none() {
        logins::WRONG_SECRET
    } else {
        return true;
    };
    logins::record_refusal(Protocol::Http, client_address(request), None, cause);
    false
}

/// None if the request has not come through a [`Server`].
pub fn client_address(request: &Request) -> Option<SocketAddr> {
    request.extensions().get::<ConnectInfo<SocketAddr>>().map(|from| from.0)
}

fn unauthorized(why: &str) -> Response {
    let message = format!("{why}; {}", logins::token_place());
    let mut response = Refusal::new(StatusCode::UNAUTHORIZED, "unauthorized", message, false).into_response();
    response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    response
}

/// The operator's port of every role.
pub struct OperatorPort {
    listener: Bounded,
    pub token_file: PathBuf,
    security: Security,
}

impl OperatorPort {
    pub async fn bind(
        address: SocketAddr,
        token_file: PathBuf,
        security: &Security,
    ) -> Result<Self, ListenError> {
        let listener = Bounded::bind(address, OPERATORS_CONNECTIONS_MAX).await?;
        Ok(Self { listener, token_file, security: security.clone() })
    }

    /// Serves the operator's port for a role that needs no time to apply new certificates. `router` checks the token
    /// itself.
    pub fn serve(self, router: Router) -> Server {
        let security = self.security.clone();
        self.serve_with(router, move || security.now().revision.clone())
    }

    /// `applied` returns the revision of the certificates that are in effect.
    pub fn serve_with(self, router: Router, applied: impl Fn() -> String + Send + Sync + 'static) -> Server {
        let Self { listener, token_file, security } = self;
        let applied = Arc::new(applied);
        let answer = move || std::future::ready(Json(Applied { revision: applied() }));
        let own = Router::new().route("/v1/security", get(answer)).route(about::PATH, get(describe));
        let own = token::required(own, token_file);
        let all = guard(router.merge(own), &security, Audience::Members);
        Server::start(listener.with_tls(&security, Port::Members), all)
    }
}

async fn describe() -> Json<About> {
    let read = || ADDITIONS_FOLDER.get().map_or(Ok(Additions::default()), |folder| Additions::read(folder));
    let unknown_settings = match tokio::task::spawn_blocking(read).await {
        Ok(Ok(read)) => read.unknown,
        _ => vec![additions::FILE.to_owned()],
    };
    Json(About { unknown_settings, ..ABOUT.get().cloned().unwrap_or_default() })
}
