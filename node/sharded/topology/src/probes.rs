//! HTTP probes and metrics of a router that is not a member of the topology.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::{Router, routing::get};
use prometheus_client::registry::Registry;
use quartet_serve::{
    access::OperatorPort,
    metrics, routes,
    server::{Bounded, ListenError, OPERATORS_CONNECTIONS_MAX, Server},
    token,
};

use crate::MoreMetrics;

/// Ready as soon as it listens. Only routers that are members check the topology.
pub async fn serve_probes(address: SocketAddr) -> Result<Server, ListenError> {
    serve_probes_with(address, Arc::new(|_| {})).await
}

/// Like [`serve_probes`], with metrics.
pub async fn serve_probes_with(address: SocketAddr, register: MoreMetrics) -> Result<Server, ListenError> {
    let answer = async move || {
        let mut registry = Registry::default();
        register(&mut registry);
        metrics::register_logins(&mut registry);
        metrics::answer(&[&registry])
    };
    let listener = Bounded::bind(address, OPERATORS_CONNECTIONS_MAX).await?;
    let probes = Router::new()
        .route("/metrics", get(answer))
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(|| async { "ready\n" }));
    Ok(Server::start(listener, routes::only(probes)))
}

/// Serves these routes to the operator, who must send the token.
pub fn serve_admin(port: OperatorPort, routes: Router) -> Server {
    let routes = token::required(routes, port.token_file.clone());
    port.serve(routes)
}

#[cfg(test)]
mod tests {
    use quartet_test_support::{free_port, loopback};

    use super::*;

    #[tokio::test]
    async fn only_probes_and_metrics_are_served() {
        let free = loopback(free_port());
        let server = serve_probes(free).await.unwrap();
        for (path, status) in [("healthz", 200), ("readyz", 200), ("metrics", 200), ("topology", 404)] {
            let answer = quartet_client::http()
                .build()
                .unwrap()
                .get(format!("http://{free}/{path}"))
                .send()
                .await
                .unwrap();
            assert_eq!(answer.status().as_u16(), status, "{path}");
        }
        server.stop(std::time::Duration::ZERO).await;
    }
}
