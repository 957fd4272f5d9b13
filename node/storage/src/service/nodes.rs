//! Members, for people and dashboards.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use quartet_client::storage::{NodeList, NodeRole, Recovered, node_name};
use quartet_member::Role;
use quartet_serve::Refusal;
use serde_json::{Value, json};

use super::request;
use crate::exchange::PeerError;
use crate::naming::message::NodeSummary;
use crate::refusals::no_such_node;
use crate::storage::Storage;

pub(super) async fn list(State(storage): State<Arc<Storage>>) -> Result<Json<NodeList>, Refusal> {
    Ok(Json(NodeList { nodes: storage.node_statuses().await? }))
}

pub(super) async fn check(State(storage): State<Arc<Storage>>) -> Result<Json<NodeList>, Refusal> {
    storage.peers.check_all().await;
    list(State(storage)).await
}

/// If the member cannot be reached, all its missing copies count as failed.
pub(super) async fn recover(
    State(storage): State<Arc<Storage>>,
    Path(name): Path<String>,
) -> Result<Json<Recovered>, Refusal> {
    let ordinal = request::node(&name)?;
    if ordinal == storage.view.node {
        return Ok(Json(storage.repair.now(&storage).await?));
    }
    let nodes = storage.view.nodes();
    let node = nodes.iter().find(|node| node.ordinal == ordinal).ok_or_else(|| no_such_node(&name))?;
    match storage.peers.recover(node).await {
        Ok(recovered) => Ok(Json(recovered)),
        Err(PeerError::Refused { message, .. }) => Err(Refusal::unavailable("unavailable", message)),
        Err(PeerError::Unavailable(_)) => {
            let nodes = storage.names.summary().await?.nodes.into_iter();
            let of_node =
                |known: &NodeSummary| known.node.as_ref().map(|node| node.ordinal) == Some(ordinal.into());
            let failed = nodes.filter(of_node).map(|node| node.pending).sum();
            Ok(Json(Recovered { success: 0, failed }))
        }
    }
}

pub(super) async fn health(State(storage): State<Arc<Storage>>) -> Result<Json<Value>, Refusal> {
    storage.ready(&storage.shell).await.map_err(|why| Refusal::unavailable("not_ready", why))?;
    let node = storage.view.node;
    let pending = storage.view.counts.pending();
    Ok(Json(
        json!({ "status": "ok", "node": node_name(node), "role": NodeRole::of(node), "pending": pending }),
    ))
}
