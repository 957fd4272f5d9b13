//! HTTP endpoints for probes, metrics and status.

use std::time::{Duration, Instant};

use axum::Json;
use axum::Router;
use axum::extract::State as Extract;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use quartet_serve::{Refusal, metrics, routes};
use serde::Serialize;
use tokio::sync::watch;

use super::judge;
use super::state::{Routing, Server, State};

/// The proxy is not ready if HAProxy has not responded for this time.
const READY_WITHIN: Duration = Duration::from_secs(3);
/// After this time HAProxy counts as hanging, and the liveness probe fails.
const ALIVE_WITHIN: Duration = Duration::from_secs(30);

pub(super) fn router(state: watch::Receiver<State>) -> Router {
    let started = Instant::now();
    let routes = Router::new()
        .route("/healthz", get(async move |Extract(state): Shared| alive(&state.borrow(), started)))
        .route("/readyz", get(async |Extract(state): Shared| ready(&state.borrow())))
        .route("/metrics", get(async |Extract(state): Shared| metrics::answer(&[&registry(&state.borrow())])))
        .route("/status", get(async |Extract(state): Shared| status(&state.borrow())))
        .with_state(state);
    routes::only(routes)
}

type Shared = Extract<watch::Receiver<State>>;

fn seen_within(state: &State, within: Duration) -> bool {
    state.seen.as_ref().is_some_and(|(at, _)| at.elapsed() <= within)
}

fn alive(state: &State, started: Instant) -> Result<&'static str, Refusal> {
    if seen_within(state, ALIVE_WITHIN) || started.elapsed() <= ALIVE_WITHIN {
        return Ok("ok\n");
    }
    Err(Refusal::unavailable("hung", "HAProxy does not respond"))
}

fn ready(state: &State) -> Result<&'static str, Refusal> {
    let why = if state.stopping {
        "the proxy is shutting down"
    } else if !state.listens {
        "the members have not been checked yet"
    } else if !seen_within(state, READY_WITHIN) {
        "HAProxy does not respond"
    } else if !state.seen.as_ref().is_some_and(|(_, seen)| judge::serves(seen)) {
        "no member accepts connections"
    } else {
        return Ok("ready\n");
    };
    Err(Refusal::unavailable("not_ready", why))
}

fn servers(state: &State) -> &[Server] {
    state.seen.as_ref().map_or(&[], |(_, statistics)| &statistics.servers)
}

fn status(state: &State) -> Response {
    Json(Status::of(state)).into_response()
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Status<'a> {
    listens: bool,
    stopping: bool,
    writer: Option<&'a str>,
    servers: &'a [Server],
    #[serde(skip_serializing_if = "Option::is_none")]
    refused: Option<&'a str>,
    reloads: u64,
    old_workers: usize,
}

impl<'a> Status<'a> {
    fn of(state: &'a State) -> Self {
        let servers = servers(state);
        Self {
            listens: state.listens,
            stopping: state.stopping,
            writer: judge::writer(servers).map(|server| server.name.as_str()),
            servers,
            refused: state.refused.as_deref(),
            reloads: state.reloads,
            old_workers: state.old_workers,
        }
    }
}

/// Metrics that HAProxy's own exporter, on the port of the statistics page, does not have.
fn registry(state: &State) -> Registry {
    let mut registry = Registry::default();
    let of_servers = |value: fn(&Server) -> u64| {
        let gauges = Family::<[(&'static str, String); 2], Gauge>::default();
        for server in servers(state) {
            let labels = [("backend", server.backend.clone()), ("member", server.name.clone())];
            gauges.get_or_create(&labels).set(i64::try_from(value(server)).unwrap_or(i64::MAX));
        }
        gauges
    };
    registry.register(
        "galera_proxy_member_up",
        "1 if the member receives connections",
        of_servers(|server| u64::from(server.routing == Routing::Up)),
    );
    registry.register(
        "galera_proxy_member_connections",
        "Connections to the member",
        of_servers(|server| server.sessions),
    );
    let sessions = state.seen.as_ref().map_or(0, |(_, statistics)| statistics.sessions_total);
    registry.register(
        "galera_proxy_connections",
        "Connections of clients since HAProxy's last reload",
        ConstCounter::new(sessions),
    );
    registry.register("galera_proxy_reloads", "Reloads of HAProxy", ConstCounter::new(state.reloads));
    registry.register(
        "galera_proxy_settings_refused",
        "1 if the current settings were rejected and the previous ones are still in effect",
        ConstGauge::new(i64::from(state.refused.is_some())),
    );
    registry
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::http::Request;
    use serde_json::{Value, json};
    use tower::ServiceExt;

    use super::super::config::POOL;
    use super::super::state::Statistics;
    use super::*;

    fn server(name: &str, routing: Routing) -> Server {
        let (backend, name) = (POOL.to_owned(), name.to_owned());
        Server { backend, name, routing, checked: true, refuses: false, sessions: 7 }
    }

    /// The proxy is serving. One of its two members is down.
    fn serving() -> State {
        let servers = vec![server("shop-0", Routing::Up), server("shop-1", Routing::Down)];
        let seen = Some((
            Instant::now(),
            Statistics { servers, sessions: 7, sessions_total: 9, ..Statistics::default() },
        ));
        State { listens: true, seen, reloads: 2, ..State::default() }
    }

    async fn ask(state: &State, path: &str) -> (u16, String) {
        let (_sender, state) = watch::channel(state.clone());
        let response = router(state).oneshot(Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
        let status = response.status().as_u16();
        let body = axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn readiness_depends_on_an_available_member_and_has_a_reason() {
        assert_eq!(ask(&serving(), "/readyz").await, (200, "ready\n".to_owned()));
        let no_member = State { seen: Some((Instant::now(), Statistics::default())), ..serving() };
        for (state, why) in [
            (State { stopping: true, ..serving() }, "the proxy is shutting down"),
            (State { listens: false, ..serving() }, "the members have not been checked yet"),
            (State { seen: None, ..serving() }, "HAProxy does not respond"),
            (no_member, "no member accepts connections"),
        ] {
            let (status, body) = ask(&state, "/readyz").await;
            let body: Value = serde_json::from_str(&body).unwrap();
            let error = json!({"code": "not_ready", "message": why, "retryable": true});
            assert_eq!((status, &body["error"]), (503, &error));
            assert_eq!(ask(&state, "/healthz").await.0, 200, "it has just started");
        }
    }

    #[tokio::test]
    async fn metrics_describe_members_and_haproxy() {
        let text = ask(&serving(), "/metrics").await.1;
        assert_eq!(quartet_test_support::metrics::differences(&["Proxies"], &text), [""; 0]);
        for line in [
            "galera_proxy_member_up{backend=\"members\",member=\"shop-0\"} 1",
            "galera_proxy_member_up{backend=\"members\",member=\"shop-1\"} 0",
            "galera_proxy_member_connections{backend=\"members\",member=\"shop-1\"} 7",
            "galera_proxy_connections_total 9",
            "galera_proxy_reloads_total 2",
            "galera_proxy_settings_refused 0",
            "# EOF",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
        }
    }
}
