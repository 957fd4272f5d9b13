//! The console's HTTP server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Form, Query, Request, State};
use axum::http::header::{
    AUTHORIZATION, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, SET_COOKIE,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri};
use axum::middleware::{self, Next};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use quartet_input::text::in_url;
use quartet_serve::server::{Bounded, ListenError, Server};
use serde::Deserialize;
use tokio::sync::watch;
use tower_http::cors::{AllowOrigin, CorsLayer};
use tower_http::set_header::SetResponseHeaderLayer;

use crate::access::{COOKIE_NAME, Denied, Login, session_id};
use crate::api::{Api, Failure};
use crate::fleet::Fleet;
use crate::sessions::{SESSION, Sessions};
use crate::{galera, live, page, sharded, storage, sync};

#[derive(Clone, Debug)]
pub struct Options {
    pub listen: SocketAddr,
    pub login: Login,
    /// False: the console is read-only.
    pub write: bool,
    /// Other sites that can use `/api`: `https://app.example`.
    pub origins: Vec<String>,
}

/// What decides about a request's access.
struct Entrance {
    options: Options,
    sessions: Sessions,
}

/// A browser keeps up to six connections open.
const CONNECTIONS_MAX: usize = 512;

#[derive(Debug)]
pub struct Running {
    server: Server,
    port: u16,
}

impl Running {
    pub fn port(&self) -> u16 {
        self.port
    }

    pub async fn stop(self, within: Duration) {
        self.server.stop(within).await;
    }
}

pub async fn start(options: Options, fleet: watch::Receiver<Fleet>) -> Result<Running, ListenError> {
    let listener = Bounded::bind(options.listen, CONNECTIONS_MAX).await?;
    let port = listener.port();
    Ok(Running { server: Server::start(listener, router(options, fleet)), port })
}

/// Pages load only content of the console, and cannot be embedded in other pages.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

pub(crate) fn router(options: Options, fleet: watch::Receiver<Fleet>) -> Router {
    let api = Arc::new(Api::new(fleet, options.write, matches!(options.login, Login::Token(_))));
    let origins = options.origins.iter().filter_map(|origin| HeaderValue::from_str(origin).ok());
    let cors = CorsLayer::new()
        .allow_origin(AllowOrigin::list(origins))
        .allow_methods([Method::GET, Method::POST, Method::PUT, Method::DELETE])
        .allow_headers([AUTHORIZATION, CONTENT_TYPE]);
    let entrance = Arc::new(Entrance { options, sessions: Sessions::default() });
    let content = Router::new()
        .route("/api", get(live::resources))
        .merge(sync::routes())
        .merge(storage::routes())
        .merge(galera::routes())
        .merge(sharded::routes())
        .route_layer(cors.clone())
        .merge(live::routes())
        .fallback(async |uri: Uri| not_found(uri.path()))
        .with_state(Arc::clone(&api))
        .layer(middleware::from_fn_with_state(Arc::clone(&entrance), guard));
    let header = |name: HeaderName, value| {
        SetResponseHeaderLayer::if_not_present(name, HeaderValue::from_static(value))
    };
    Router::new()
        .route("/login", get(login_page).post(log_in))
        .route("/logout", post(log_out))
        .with_state(entrance)
        .route("/assets/console.css", get(async || asset("text/css", include_str!("../assets/console.css"))))
        .route(
            "/assets/console.js",
            get(async || asset("text/javascript", include_str!("../assets/console.js"))),
        )
        .route("/assets/icon.svg", get(async || asset("image/svg+xml", include_str!("../assets/icon.svg"))))
        .route("/healthz", get(async || "ok"))
        .merge(content)
        .layer(header(CONTENT_SECURITY_POLICY, POLICY))
        .layer(header(X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .layer(header(REFERRER_POLICY, "no-referrer"))
        .layer(header(CACHE_CONTROL, "no-store"))
}

/// Whether people open this path. Programs read the others.
fn is_page(path: &str) -> bool {
    !matches!(path.split('/').nth(1), Some("api" | "live"))
}

fn not_found(path: &str) -> Response {
    let failure = Failure::NotFound("Page not found.".into());
    if is_page(path) { page::failed(&failure) } else { failure.into_response() }
}

fn asset(kind: &'static str, text: &'static str) -> Response {
    // Short, because a new version of the console has other assets.
    ([(CONTENT_TYPE, kind), (CACHE_CONTROL, "max-age=60")], text).into_response()
}

async fn guard(State(entrance): State<Arc<Entrance>>, request: Request, next: Next) -> Response {
    let Options { login, write, origins, .. } = &entrance.options;
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    // CORS preflight requests have no token.
    if method == Method::OPTIONS {
        return next.run(request).await;
    }
    let denied = match login.check(&method, request.headers(), origins, &entrance.sessions).await {
        Ok(()) if *write || matches!(method, Method::GET | Method::HEAD) => return next.run(request).await,
        Ok(()) => return Failure::ReadOnly.into_response(),
        Err(denied) => denied,
    };
    match denied {
        Denied::LogIn if is_page(&path) => {
            let asked = request.uri().path_and_query().map_or("/", |asked| asked.as_str());
            Redirect::to(&format!("/login?next={}", in_url(asked))).into_response()
        }
        Denied::LogIn => {
            Failure::Denied(StatusCode::UNAUTHORIZED, "Log in, or send the token as a bearer token.")
                .into_response()
        }
        Denied::Refused(why) => Failure::Denied(StatusCode::FORBIDDEN, why).into_response(),
    }
}

#[derive(Deserialize)]
struct LoginForm {
    #[serde(default)]
    token: String,
    /// The page that was asked for.
    #[serde(default)]
    next: String,
}

async fn login_page(Query(LoginForm { next, .. }): Query<LoginForm>) -> Html<String> {
    Html(page::login(None, &next).into_string())
}

async fn log_in(
    State(entrance): State<Arc<Entrance>>,
    headers: HeaderMap,
    Form(LoginForm { token, next }): Form<LoginForm>,
) -> Response {
    match entrance.options.login.log_in(&token, &entrance.sessions).await {
        Ok(id) => {
            // The browser replaces its cookie, so no logout could end that session.
            end_session(&entrance, &headers);
            (cookie(&id, SESSION), Redirect::to(own_page(&next))).into_response()
        }
        Err(Denied::Refused(why)) => {
            (StatusCode::FORBIDDEN, Html(page::login(Some(why), &next).into_string())).into_response()
        }
        Err(Denied::LogIn) => Redirect::to("/").into_response(),
    }
}

async fn log_out(State(entrance): State<Arc<Entrance>>, headers: HeaderMap) -> Response {
    end_session(&entrance, &headers);
    (cookie("", Duration::ZERO), Redirect::to("/login")).into_response()
}

fn end_session(entrance: &Entrance, headers: &HeaderMap) {
    if let Some(id) = session_id(headers) {
        entrance.sessions.end(id);
    }
}

/// With `SameSite=Strict`, browsers do not send it with requests from other sites.
fn cookie(id: &str, lifetime: Duration) -> [(HeaderName, String); 1] {
    let age = lifetime.as_secs();
    [(SET_COOKIE, format!("{COOKIE_NAME}={id}; Path=/; Max-Age={age}; HttpOnly; SameSite=Strict"))]
}

/// The path, or the overview if it could lead to another site. Browsers read `//` and `/\` as the start of a host's
/// name, and skip tabs.
fn own_page(path: &str) -> &str {
    let is_local = path.starts_with('/') && !path[1..].starts_with(['/', '\\']);
    if is_local && path.bytes().all(|byte| byte.is_ascii_graphic()) { path } else { "/" }
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use tower::ServiceExt;

    use super::*;

    async fn ask(write: bool, request: axum::http::request::Builder) -> (StatusCode, Option<String>, String) {
        let origins = vec!["https://app.example".to_owned()];
        let options = Options { listen: ([127, 0, 0, 1], 0).into(), login: Login::Loopback, write, origins };
        let away = Fleet { problem: Some("the API server does not answer".into()), ..Fleet::default() };
        let (_sender, fleet) = watch::channel(away);
        let answer = router(options, fleet).oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        let allowed = answer.headers().get("access-control-allow-origin");
        let allowed = allowed.map(|origin| origin.to_str().unwrap().to_owned());
        let status = answer.status();
        let body = to_bytes(answer.into_body(), 1 << 20).await.unwrap();
        (status, allowed, String::from_utf8(body.to_vec()).unwrap())
    }

    #[test]
    fn a_login_leads_only_to_the_consoles_own_pages() {
        assert_eq!(own_page("/sync/default/demo?q=a%20b"), "/sync/default/demo?q=a%20b");
        for other in ["", "https://a.example", "//a.example", "/\\a.example", "/\t/a.example", "/\u{e4}"] {
            assert_eq!(own_page(other), "/", "{other}");
        }
    }

    #[tokio::test]
    async fn listed_origins_can_use_the_api() {
        for (origin, allowed) in
            [("https://app.example", Some("https://app.example".to_owned())), ("https://evil.example", None)]
        {
            let preflight = Request::options("/api").header("access-control-request-method", "GET");
            assert_eq!(ask(true, preflight.header("origin", origin)).await.1, allowed, "{origin}");
            assert_eq!(ask(true, Request::get("/api").header("origin", origin)).await.1, allowed, "{origin}");
        }
    }

    #[tokio::test]
    async fn outdated_state_is_shown_and_read_only_mode_refuses_changes() {
        let (status, _, page) = ask(false, Request::get("/")).await;
        assert!(status == StatusCode::OK && page.contains("the API server does not answer"), "{page}");
        let (status, _, body) = ask(false, Request::post("/api/sync/default/demo/lock/acquire")).await;
        assert!(status == StatusCode::FORBIDDEN && body.contains("console.write"), "{body}");
    }
}
