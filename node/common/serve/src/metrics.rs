//! Metrics for Prometheus.

use std::fmt;

use axum::http::header;
use axum::response::{IntoResponse, Response};
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use quartet_input::text::in_url;
use quartet_security::{Security, logins};

use crate::Refusal;

const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Returns all registries as one text.
pub fn answer(registries: &[&Registry]) -> Result<Response, Refusal> {
    let text =
        text(registries).map_err(|_| Refusal::unavailable("metrics", "the metrics cannot be written"))?;
    Ok(([(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response())
}

fn text(registries: &[&Registry]) -> Result<String, fmt::Error> {
    let mut text = String::new();
    for registry in registries {
        encode_registry(&mut text, registry)?;
    }
    encode_eof(&mut text)?;
    Ok(text)
}

/// Each protocol has a series from the start, so that its first refusal is an increase.
pub fn register_logins(registry: &mut Registry) {
    let refused = Family::<[(&'static str, &'static str); 1], Counter>::default();
    for (protocol, count) in logins::refusal_counts() {
        refused.get_or_create(&[("protocol", protocol)]).inc_by(count);
    }
    registry.register("logins_refused", "Logins of clients that were refused", refused);
}

/// Adds nothing without TLS.
pub fn register_tls(registry: &mut Registry, security: &Security) {
    let state = security.now();
    let Some(at) = state.expires() else { return };
    let help = "When the first certificate of this member expires";
    registry.register("tls_certificate_expiry_timestamp_seconds", help, ConstGauge::new(at.as_second()));
    let labels = [("mode", state.mode.as_str().to_owned()), ("revision", in_url(&state.revision))];
    registry.register("tls", "The mode and the revision of the files in effect", Info::new(labels));
}
