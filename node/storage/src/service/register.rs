//! For clients that write the copies themselves: `PUT /blocks/KEY` on each member, then `POST /files/register`.
//! Compatible with the clients of the system that StorageCluster replaces.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use futures::future::join_all;
use quartet_client::storage::{RegisterFile, StoredFile, node_name};
use quartet_serve::Refusal;
use quartet_serve::body;
use serde::Serialize;
use uuid::Uuid;

use super::files::{registered, stored};
use super::request;
use crate::clock;
use crate::exchange::{Checksum, checksum_of, receive};
use crate::names::{copy_on, failed};
use crate::naming::message::{Register, command};
use crate::naming::{File, KnownNode};
use crate::refusals::no_such_node;
use crate::storage::Storage;

#[derive(Serialize)]
pub(super) struct StoredBlock {
    file_key: Uuid,
    node: String,
    size_bytes: u64,
    checksum_sha256: String,
}

/// Stores a block on this member only. It is deleted after an hour if no file was registered for it.
pub(super) async fn store_block(
    State(storage): State<Arc<Storage>>,
    key: Result<Path<String>, PathRejection>,
    body: Body,
) -> Result<(StatusCode, Json<StoredBlock>), Refusal> {
    let key = key.ok().and_then(|Path(key)| Uuid::try_parse(&key).ok());
    let key = key.ok_or_else(|| Refusal::bad_request("the key must be a UUID"))?;
    let key = request::new_key(key)?;
    let _memory = storage.memory.upload(None, &storage.view.counts).await?;
    receive(&storage, key, body).await?;
    let Checksum { size_bytes, sha256, .. } = checksum_of(&storage, key).await?;
    let node = node_name(storage.view.node);
    Ok((StatusCode::CREATED, Json(StoredBlock { file_key: key, node, size_bytes, checksum_sha256: sha256 })))
}

/// Checks the copy on each listed member, and registers only copies that exist.
pub(super) async fn register(
    State(storage): State<Arc<Storage>>,
    body: body::Body,
) -> Result<(StatusCode, Json<StoredFile>), Refusal> {
    let asked: RegisterFile = body::read(body)?;
    request::new_key(asked.file_key)?;
    let name = request::filename(&asked.original_filename)?;
    let sha256 = sha256(&asked.checksum_sha256)?;
    storage.memory.admit_file(&storage.view.counts)?;
    let nodes = storage.view.nodes();
    let node = |name: &String| {
        let ordinal = request::node(name)?;
        nodes.iter().find(|node| node.ordinal == ordinal).ok_or_else(|| no_such_node(name))
    };
    let locations = asked.locations.iter().map(node).collect::<Result<Vec<_>, _>>()?;
    let absent = asked.failed_nodes.iter().map(node).collect::<Result<Vec<_>, _>>()?;
    let mut missing: Vec<_> =
        absent.iter().map(|node| failed(node.ordinal, asked.file_key, "reported by the client")).collect();
    let (mut held, mut digest, mut errors) = (Vec::new(), None, Vec::new());
    let checked = locations.iter().map(|node| async { (*node, check(&storage, node, &asked).await) });
    for (node, checked) in join_all(checked).await {
        match checked {
            Ok(found) if digest.is_none_or(|digest| digest == found) => {
                digest = Some(found);
                held.push(copy_on(node));
            }
            Ok(_) => errors.push(format!("{}: the copy differs", node_name(node.ordinal))),
            Err(why) => {
                errors.push(format!("{}: {why}", node_name(node.ordinal)));
                missing.push(failed(node.ordinal, asked.file_key, &why));
            }
        }
    }
    let Some(digest) = digest else {
        let message = format!("locations: no member has this file ({})", errors.join("; "));
        return Err(Refusal::conflict("not_stored", message, false));
    };
    let file = File {
        key: asked.file_key,
        name: name.into(),
        size_bytes: asked.size_bytes,
        sha256,
        digest,
        created_ms: clock::known_ms(&storage),
        copies: storage.copies(),
        ..File::default()
    };
    let register = command::Kind::Register(Register { file: Some(file.message()), held, missing });
    let file = registered(storage.names.commit(register).await?)?;
    // Report the first location as the member that received the upload.
    let taken_by = file.held.iter().next().unwrap_or(storage.view.node);
    Ok((StatusCode::CREATED, Json(stored(&file, taken_by))))
}

/// The digest of the copy on `node`, if the copy matches the request.
async fn check(storage: &Storage, node: &KnownNode, asked: &RegisterFile) -> Result<u128, String> {
    let found = if node.ordinal == storage.view.node {
        checksum_of(storage, asked.file_key).await.map_err(|error| error.to_string())?
    } else {
        storage.peers.checksum(node, asked.file_key).await.map_err(|error| error.to_string())?
    };
    if found.size_bytes != asked.size_bytes {
        return Err(format!("the copy has {} bytes", found.size_bytes));
    }
    if !found.sha256.eq_ignore_ascii_case(asked.checksum_sha256.trim()) {
        return Err(format!("the checksum of the copy is {}", found.sha256));
    }
    u128::from_str_radix(&found.digest, 16).map_err(|_| "invalid digest in the response".into())
}

fn sha256(text: &str) -> Result<[u8; 32], Refusal> {
    hex::FromHex::from_hex(text.trim())
        .map_err(|_| Refusal::bad_request("checksum_sha256: must be 64 hexadecimal digits"))
}
