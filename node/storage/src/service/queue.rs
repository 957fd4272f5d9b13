//! The replication queue. Each member knows which of its copies are in progress; that is not replicated.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use quartet_client::storage::{QueueItem, QueueStatus, ReplicationQueue, node_name};
use quartet_serve::{Asked, Refusal};
use serde::Deserialize;
use uuid::Uuid;

use super::request;
use crate::names::{failed, queue_item, unexpected_answer};
use crate::naming::message::{RowStatus, Rows, answer, query};
use crate::storage::Storage;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct QueueQuery {
    status: Option<String>,
    limit: Option<u32>,
}

/// `PENDING` and `FAILED` include the copies in progress, so that a program that waits for both to be empty sees all.
pub(super) async fn list(
    State(storage): State<Arc<Storage>>,
    Asked(QueueQuery { status, limit }): Asked<QueueQuery>,
) -> Result<Json<ReplicationQueue>, Refusal> {
    let (status, limit) = (wanted(status.as_deref().unwrap_or_default())?, request::limit(limit)?);
    let mut transfers = Vec::new();
    if matches!(status, None | Some(QueueStatus::InProgress)) {
        transfers = storage.peers.transfers().await;
        transfers.extend(storage.repair.transfers().into_iter().map(|it| (storage.view.node, it)));
    }
    let rows = Rows {
        status: status.map(|status| match status {
            QueueStatus::Pending | QueueStatus::InProgress => RowStatus::Pending.into(),
            QueueStatus::Failed => RowStatus::Failed.into(),
            QueueStatus::Completed => RowStatus::Completed.into(),
        }),
        limit: if status == Some(QueueStatus::InProgress) { 0 } else { limit },
        started: transfers.iter().map(|(node, transfer)| failed(*node, transfer.key, "")).collect(),
    };
    let answer::Kind::Rows(found) = storage.names.query(query::Kind::Rows(rows)).await? else {
        return Err(unexpected_answer().into());
    };
    let sources: BTreeMap<(String, Uuid), Option<u16>> =
        transfers.iter().map(|(node, it)| ((node_name(*node), it.key), it.source)).collect();
    let source = |item: &QueueItem| sources.get(&(item.node.clone(), item.file_key)).copied();
    let total =
        if status == Some(QueueStatus::InProgress) { found.started.len() as u64 } else { found.total };
    let started = found.started.into_iter().map(queue_item).map(|item| QueueItem {
        // Only a client that asks for `IN_PROGRESS` is known to decode it.
        status: status.unwrap_or(item.status),
        source_node: source(&item).flatten().map(node_name),
        ..item
    });
    let others = found.rows.into_iter().map(queue_item);
    let others = others.filter(|item| item.status == QueueStatus::Completed || source(item).is_none());
    Ok(Json(ReplicationQueue { items: started.chain(others).take(limit as usize).collect(), total }))
}

fn wanted(status: &str) -> Result<Option<QueueStatus>, Refusal> {
    Ok(Some(match status.trim().to_ascii_uppercase().as_str() {
        "" => return Ok(None),
        "PENDING" => QueueStatus::Pending,
        "IN_PROGRESS" => QueueStatus::InProgress,
        "FAILED" => QueueStatus::Failed,
        "COMPLETED" => QueueStatus::Completed,
        _ => return Err(Refusal::bad_request("status: must be PENDING, IN_PROGRESS, FAILED or COMPLETED")),
    }))
}
