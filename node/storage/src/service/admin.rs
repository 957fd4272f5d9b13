//! Routes on the operator's port. `quartet_client::storage::admin` has the types and the contract.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use quartet_client::storage::admin::{Arrange, Growth, MEMBERS_MAX, Refill, StorageReport, Warnings};
use quartet_serve::Refusal;
use quartet_serve::body::{self, Body};

use crate::blocks::{BlockError, blocking};
use crate::join::Identity;
use crate::names::{GROUP, NamingError};
use crate::naming::File;
use crate::naming::message::{self, command, query};
use crate::storage::Storage;
use crate::usage;

/// Shorter than the operator waits for a report.
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);
const LOST_NAMES_MAX: u32 = 10;

pub(crate) fn routes(storage: Arc<Storage>) -> Router {
    Router::new()
        .route("/v1/storage/arrange", post(arrange))
        .route("/v1/storage/growth", get(growth))
        .route("/v1/storage/refill", get(refill))
        .route("/v1/storage/warnings", get(warnings))
        .with_state(storage)
}

pub(crate) async fn report(storage: &Storage) -> Option<StorageReport> {
    if !storage.shell.leads(GROUP) {
        return None;
    }
    tokio::time::timeout(REPORT_TIMEOUT, read_report(storage)).await.ok()?.ok()
}

async fn read_report(storage: &Storage) -> Result<StorageReport, NamingError> {
    let summary = storage.names.summary().await?;
    let lost = if summary.lost > 0 { storage.names.lost(LOST_NAMES_MAX).await? } else { Vec::new() };
    let layout = summary.layout.unwrap_or_default();
    let ordinal = |node: u32| u16::try_from(node).unwrap_or(u16::MAX);
    let holders = summary.nodes.iter().filter_map(|it| Some((ordinal(it.node.as_ref()?.ordinal), it.copies)));
    Ok(StorageReport {
        upgraded: layout.is_upgraded(),
        layout: layout.version,
        members: layout.members.map(ordinal),
        holders: holders.collect(),
        files: summary.files,
        under_replicated: summary.under_replicated,
        lost: summary.lost,
        lost_names: lost.iter().map(File::title).collect(),
        queued: summary.nodes.iter().map(|node| node.pending).sum(),
        rebalancing: layout.unbalanced_after.is_some(),
        zones: layout.zones.into_iter().map(|(node, zone)| (ordinal(node), zone)).collect(),
        mysql: storage.settings.mysql_url_file.as_ref().map(|_| storage.mysql.report().unwrap_or_default()),
    })
}

async fn refill(State(storage): State<Arc<Storage>>) -> Result<Json<Refill>, Refusal> {
    let own = *storage.identity.borrow();
    let Some(Identity { incarnation, .. }) = own else { return Ok(Json(Refill::default())) };

    let copy = message::Copy { node: storage.view.node.into(), incarnation: incarnation.into() };
    let queued = storage.names.count(query::Kind::Refill(copy)).await?;

    let missing = queued.filter(|_| storage.is_registered()).map(|queued| {
        // The query does not count what was queued before the volume was lost. The first pass makes these copies too.
        let has_untried = storage.repair.passed_at().is_none()
            && storage.view.counts.own_pending.load(Ordering::Relaxed) > 0;
        // A batch of large files takes long, so its finished copies show the progress. Only confirmed ones end the refill.
        queued.saturating_sub(storage.repair.unconfirmed_copies()).max(u64::from(queued > 0 || has_untried))
    });
    Ok(Json(Refill { incarnation, missing }))
}

async fn growth(State(storage): State<Arc<Storage>>) -> Result<Json<Growth>, Refusal> {
    Ok(Json(Growth { reached_copies: storage.names.count(query::Kind::ReachedCopies(())).await? }))
}

async fn warnings(State(storage): State<Arc<Storage>>) -> Result<Json<Warnings>, Refusal> {
    let unreadable = |source| BlockError::Io { operation: "get free space for", source };
    Ok(Json(blocking(move || usage::warnings(&storage).map_err(unreadable)).await?))
}

async fn arrange(State(storage): State<Arc<Storage>>, body: Body) -> Result<StatusCode, Refusal> {
    let Arrange { cluster, expected_layout, members, zones } = body::read(body)?;
    if !(1..=MEMBERS_MAX).contains(&members) {
        return Err(Refusal::bad_request(format!("members: must be 1 to {MEMBERS_MAX}")));
    }
    if storage.identity.borrow().is_none_or(|own| own.cluster != cluster) {
        return Err(Refusal::conflict("refused", "this member belongs to another cluster", false));
    }
    if !storage.view.layout().is_upgraded() {
        return Err(Refusal::conflict("refused", "the cluster is still starting, or being upgraded", true));
    }
    tracing::info!(members, ?zones, "changing the layout");
    let arrange = message::Arrange {
        expected: Some(expected_layout),
        members: Some(members.into()),
        zones: zones.into_iter().map(|(node, zone)| (node.into(), zone)).collect(),
        ..message::Arrange::default()
    };
    storage.names.execute(command::Kind::Arrange(arrange)).await?;
    Ok(StatusCode::NO_CONTENT)
}
