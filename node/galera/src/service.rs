//! HTTP endpoints on port 8200 for probes, proxies, other members and metrics. They have no authentication, so
//! responses contain no secrets, and a request changes the routing only for its sender.

use std::hash::{DefaultHasher, Hasher};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{ConnectInfo, FromRef, Query, State};
use axum::http::header::{ETAG, IF_NONE_MATCH};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use quartet_client::galera::{MemberReport, PeerReport};
use quartet_findings::Findings;
use quartet_security::Security;
use quartet_serve::{Refusal, metrics, routes};
use serde::Deserialize;
use tokio::sync::watch;

use crate::member::{Published, Route};
use crate::metrics::registry;
use crate::peers::HOLD;
use crate::proxies::{CONNECTIONS_HEADER, Proxies};
use crate::statistics::Samples;

type Latest = watch::Receiver<Arc<Published>>;
type Shared = State<Latest>;

#[derive(Clone)]
struct Known {
    published: Latest,
    proxies: Proxies,
    security: Security,
}

impl FromRef<Known> for Latest {
    fn from_ref(known: &Known) -> Self {
        known.published.clone()
    }
}

/// An older status is ignored: the manager hangs, or its host is overloaded.
const FRESH: Duration = Duration::from_secs(2);
/// After this time without an update the manager counts as hanging, and the liveness probe fails.
const ALIVE: Duration = Duration::from_secs(30);

pub fn router(published: Latest, proxies: Proxies, security: Security) -> Router {
    let routes = Router::new()
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        .route("/proxy", get(proxy))
        .route("/proxy/leaves", post(proxy_leaves))
        .route("/proxy/fails", post(proxy_fails))
        .route("/peer", get(peer))
        .route("/status", get(status))
        .route("/metrics", get(metrics_text))
        .with_state(Known { published, proxies, security });
    routes::only(routes)
}

fn now(published: &Latest) -> Arc<Published> {
    Arc::clone(&published.borrow())
}

/// Fails if the manager or its server hangs, but not because of the cluster's state, which a restart would not improve.
async fn healthz(State(published): Shared) -> Result<&'static str, Refusal> {
    let published = now(&published);
    let since = published.at.elapsed();
    if since > ALIVE {
        let message = format!("the manager has not responded for {} s", since.as_secs());
        return Err(Refusal::unavailable("hung", message));
    }
    match &published.hung {
        Some(why) => Err(Refusal::unavailable("hung", why.clone())),
        None => Ok("ok\n"),
    }
}

fn fresh(published: &Published, route: Route) -> Route {
    if published.at.elapsed() > FRESH { Route::No } else { route }
}

async fn readyz(State(published): Shared) -> Result<&'static str, Refusal> {
    let published = now(&published);
    match fresh(&published, published.route) {
        Route::Serve | Route::Yield => Ok("ready\n"),
        Route::Drain | Route::Disconnect => {
            Err(Refusal::unavailable("draining", "clients are being moved to other members"))
        }
        Route::No => {
            Err(Refusal::unavailable("not_ready", format!("the member is {:?}", published.member.state)))
        }
    }
}

/// The member that the proxy wants to check. The address may have belonged to another one.
#[derive(Debug, Deserialize)]
struct Expected {
    cluster: Option<String>,
    member: Option<String>,
    /// The check is for the port of the single writer.
    #[serde(default)]
    writer: bool,
    /// The name of the proxy.
    proxy: Option<String>,
}

/// HAProxy's health check. 200: the member accepts clients. 404: no new ones. 503: none.
async fn proxy(State(known): State<Known>, Query(expected): Query<Expected>, headers: HeaderMap) -> Response {
    let published = now(&known.published);
    let other = |expected: Option<String>, own: &str| expected.is_some_and(|expected| expected != own);
    if other(expected.cluster, &published.peer.cluster_name) || other(expected.member, &published.member_name)
    {
        return (StatusCode::SERVICE_UNAVAILABLE, "another member\n").into_response();
    }
    let route = fresh(&published, if expected.writer { published.writer } else { published.route });
    if let Some(proxy) = expected.proxy.filter(|_| !expected.writer) {
        known.proxies.record_check(Instant::now(), proxy, route == Route::Serve);
    }
    if let Some(connections) = headers.get(CONNECTIONS_HEADER).and_then(|value| value.to_str().ok()) {
        known.proxies.record_connections(Instant::now(), connections);
    }
    match route {
        Route::Serve => "serve\n".into_response(),
        Route::Yield | Route::Drain | Route::Disconnect => (StatusCode::NOT_FOUND, "drain\n").into_response(),
        Route::No => (StatusCode::SERVICE_UNAVAILABLE, "no\n").into_response(),
    }
}

#[derive(Debug, Deserialize)]
struct Leaving {
    /// New clients may still connect to the proxy.
    #[serde(default)]
    reached: bool,
}

/// The proxy that sends this is shutting down. When it gets no new clients any more, its idle connections are closed,
/// as long as it repeats this request every second.
async fn proxy_leaves(
    State(known): State<Known>,
    ConnectInfo(from): ConnectInfo<SocketAddr>,
    Query(leaving): Query<Leaving>,
) -> StatusCode {
    // MariaDB also reports IPv4 addresses in this form.
    known.proxies.record_shutdown(Instant::now(), from.ip().to_canonical(), leaving.reached);
    StatusCode::NO_CONTENT
}

/// The proxy that sends this could not connect a client to the server. That is no news if the server has just failed.
async fn proxy_fails(State(published): Shared, Extension(findings): Extension<Findings>) -> StatusCode {
    let published = now(&published);
    if fresh(&published, published.route) == Route::Serve {
        findings.request_failed("connections from the proxies to its port 3306", "a TCP error");
    }
    StatusCode::NO_CONTENT
}

/// With the tag of the current report in `If-None-Match`, the answer waits for a change, up to [`HOLD`].
async fn peer(State(mut latest): Shared, headers: HeaderMap) -> Result<Response, Refusal> {
    let before = now(&latest);
    let mut tag = tag_of(&before.peer);
    if headers.get(IF_NONE_MATCH).is_some_and(|known| *known == tag) {
        let _ = tokio::time::timeout(HOLD, latest.wait_for(|published| published.peer != before.peer)).await;
    }

    let published = now(&latest);
    if published.at.elapsed() > FRESH {
        return Err(Refusal::unavailable("stale", "the status of the member is outdated"));
    }
    if published.peer != before.peer {
        tag = tag_of(&published.peer);
    }
    Ok(([(ETAG, tag)], Json(&published.peer)).into_response())
}

fn tag_of(report: &PeerReport) -> String {
    let mut hasher = DefaultHasher::new();
    hasher.write(format!("{report:?}").as_bytes());
    format!("\"{:x}\"", hasher.finish())
}

/// The member's status for people. SQL statements and names of tables are left out. Only the operator gets them.
async fn status(State(published): Shared) -> Json<MemberReport> {
    Json(MemberReport {
        schema: None,
        tables_not_replicated: vec![],
        config_refused: None,
        ..now(&published).member.clone()
    })
}

async fn metrics_text(
    State(known): State<Known>,
    samples: Option<Extension<watch::Receiver<Samples>>>,
    findings: Option<Extension<Findings>>,
) -> Result<Response, Refusal> {
    let mut registry = registry(&now(&known.published));
    if let Some(Extension(samples)) = samples {
        samples.borrow().register(&mut registry);
    }
    if let Some(Extension(findings)) = findings {
        findings.register(&mut registry);
    }
    metrics::register_tls(&mut registry, &known.security);
    metrics::answer(&[&registry])
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::extract::connect_info::MockConnectInfo;
    use axum::http::Request;
    use quartet_client::galera::{SchemaFault, SchemaReport};
    use tower::ServiceExt;

    use super::*;

    /// The response of a member with this status.
    async fn ask(published: &Published, path: &str) -> (u16, String) {
        let (_sender, latest) = watch::channel(Arc::new(published.clone()));
        let request = Request::get(path).body(Body::empty()).unwrap();
        let response =
            router(latest, Proxies::default(), Security::default()).oneshot(request).await.unwrap();
        let status = response.status().as_u16();
        let body = axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn a_known_report_is_held_back_until_it_changes() {
        // This stays fresh on a slow machine.
        let first = Published { at: Instant::now() + Duration::from_hours(1), ..Published::example() };
        let (sender, latest) = watch::channel(Arc::new(first));
        let tag_after = async |known: Option<_>| {
            let headers: HeaderMap = known.map(|tag| (IF_NONE_MATCH, tag)).into_iter().collect();
            peer(State(latest.clone()), headers).await.unwrap().headers()[ETAG].clone()
        };
        let start = tokio::time::Instant::now();

        let tag = tag_after(None).await;
        assert_eq!((tag_after(Some(tag.clone())).await, start.elapsed()), (tag.clone(), HOLD));

        let change =
            async { sender.send_modify(|published| Arc::make_mut(published).peer.hands_over = true) };
        let (changed, ()) = tokio::join!(tag_after(Some(tag.clone())), change);
        assert_ne!(changed, tag);
        assert_eq!((tag_after(Some(tag)).await, start.elapsed()), (changed, HOLD));
    }

    fn routed(route: Route) -> Published {
        Published { route, ..Published::example() }
    }

    /// The same status, published earlier.
    fn aged(published: Published, by: Duration) -> Published {
        Published { at: published.at.checked_sub(by).unwrap(), ..published }
    }

    #[tokio::test]
    async fn health_checks_and_probes_depend_on_the_route() {
        for (route, proxy, ready) in [
            (Route::Serve, 200, 200),
            (Route::Yield, 404, 200),
            (Route::Drain, 404, 503),
            (Route::Disconnect, 404, 503),
            (Route::No, 503, 503),
        ] {
            let published = routed(route);
            assert_eq!(ask(&published, "/proxy").await.0, proxy, "{route:?}");
            assert_eq!(ask(&published, "/readyz").await.0, ready, "{route:?}");
            assert_eq!(ask(&published, "/healthz").await.0, 200, "{route:?}");
        }
    }

    #[tokio::test]
    async fn the_single_writer_has_its_own_health_check() {
        let published = Published { writer: Route::Drain, ..routed(Route::Serve) };
        assert_eq!(ask(&published, "/proxy?cluster=shop-1&member=shop-2").await.0, 200);
        assert_eq!(ask(&published, "/proxy?cluster=shop-1&member=shop-2&writer=true").await.0, 404);
        assert_eq!(ask(&published, "/proxy?cluster=shop-9&member=shop-2&writer=true").await.0, 503);
    }

    #[tokio::test]
    async fn a_health_check_for_another_member_fails() {
        let published = routed(Route::Serve);
        assert_eq!(ask(&published, "/proxy?cluster=shop-1&member=shop-2").await.0, 200);
        assert_eq!(ask(&published, "/proxy?cluster=shop-9&member=shop-2").await.0, 503);
        assert_eq!(ask(&published, "/proxy?cluster=shop-1&member=shop-0").await.0, 503);
    }

    #[tokio::test]
    async fn an_outdated_status_is_ignored() {
        let stale = aged(routed(Route::Serve), FRESH + Duration::from_secs(1));
        for path in ["/proxy", "/readyz", "/peer"] {
            assert_eq!(ask(&stale, path).await.0, 503, "{path}");
        }
        assert_eq!(ask(&stale, "/healthz").await.0, 200, "it may recover");
        let hung = aged(routed(Route::Serve), ALIVE + Duration::from_secs(1));
        assert_eq!(ask(&hung, "/healthz").await.0, 503);
        let server =
            Published { hung: Some("the server has not answered for 70 s".into()), ..Published::example() };
        assert_eq!(ask(&server, "/healthz").await.0, 503);
    }

    #[tokio::test]
    async fn a_proxy_can_announce_only_its_own_shutdown() {
        let (_sender, latest) = watch::channel(Arc::new(Published::example()));
        let proxies = Proxies::default();
        let from = SocketAddr::from(([0, 0, 0, 0, 0, 0xffff, 0x0a00, 1], 4242));
        let router = router(latest, proxies.clone(), Security::default()).layer(MockConnectInfo(from));
        let request = Request::post("/proxy/leaves").body(Body::empty()).unwrap();
        assert_eq!(router.oneshot(request).await.unwrap().status(), StatusCode::NO_CONTENT);
        assert_eq!(proxies.leaving(Instant::now()), [std::net::IpAddr::from([10, 0, 0, 1])]);
    }

    #[tokio::test]
    async fn public_endpoints_do_not_show_statements_or_tables() {
        let mut published = routed(Route::Serve);
        let fault = SchemaFault { field: "f".into(), statement: "INSERT private".into(), error: "e".into() };
        published.member.schema = Some(SchemaReport { settings: "h".into(), faults: vec![fault] });
        published.member.tables_not_replicated = vec!["private.table".into()];
        let peer: PeerReport = serde_json::from_str(&ask(&published, "/peer").await.1).unwrap();
        assert_eq!((peer.cluster_name.as_str(), peer.ordinal), ("shop-1", 2));
        assert!(!ask(&published, "/status").await.1.contains("private"));
    }

    #[tokio::test]
    async fn metrics_describe_the_member_and_its_server() {
        let mut published = routed(Route::Serve);
        let rows = [("wsrep_cluster_size", "3"), ("wsrep_replicated_bytes", "42")];
        published.status = Some(crate::server::status::Status::new(
            rows.map(|(name, value)| (name.to_owned(), value.to_owned())),
        ));
        let text = ask(&published, "/metrics").await.1;
        for line in [
            "galera_member_routable 1\n",
            "galera_member_state{state=\"Examining\"} 1\n",
            "galera_cluster_size 3.0\n",
            "galera_replicated_bytes_total 42\n",
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
    }
}
