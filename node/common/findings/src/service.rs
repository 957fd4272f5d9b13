//! How the findings reach the operator and Prometheus.

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use quartet_client::findings::{DamageRepaired, PATH, REPAIRED_PATH};
use quartet_serve::{Refusal, body};

use crate::{FindingKind, Findings, FindingsReport};

impl Findings {
    /// The routes for the operator's port. The caller puts them behind its check of the operator's token.
    pub fn routes<S>(&self) -> Router<S> {
        Router::new().route(PATH, get(report)).route(REPAIRED_PATH, post(repaired)).with_state(self.clone())
    }

    /// Adds `member_finding` with the values of this moment, so call it for each scrape.
    pub fn register(&self, registry: &mut Registry) {
        let report = self.report();
        let raised = Family::<[(&'static str, &'static str); 1], Gauge>::default();
        for &kind in FindingKind::ALL {
            raised.get_or_create(&[("reason", kind.as_str())]).set(i64::from(report.find(kind).is_some()));
        }
        registry.register(
            "member_finding",
            "1 while this member reports a fault of this kind about itself",
            raised,
        );
    }
}

async fn report(State(findings): State<Findings>) -> Json<FindingsReport> {
    Json(findings.report())
}

async fn repaired(
    State(findings): State<Findings>,
    body: body::Body,
) -> Result<Json<FindingsReport>, Refusal> {
    let command: DamageRepaired = body::read(body)?;
    let cleared = findings.clone();
    let stored = tokio::task::spawn_blocking(move || cleared.damage_repaired(&command.value)).await;

    match stored.unwrap_or_else(|cancelled| Err(cancelled.into())) {
        Ok(()) => Ok(Json(findings.report())),
        Err(error) => {
            Err(Refusal::unavailable("not_stored", format!("cannot store the record of damage: {error}")))
        }
    }
}
