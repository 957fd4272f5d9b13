//! The page of a StorageCluster: files, members and the replication queue.

use std::sync::Arc;

use axum::Json;
use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use maud::{Markup, html};
use quartet_client::StorageClient;
use quartet_client::storage::{
    FileEntry, FileList, NodeState, NodeStatus, QueueItem, Recovered, ReplicationQueue, StoredFile,
};
use quartet_input::text::in_url;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::api::{Api, Failure, Shared, detail};
use crate::fleet::Resource;
use crate::live::Search;
use crate::page::{self, Frame, TableRow, bytes, number, state, table};

/// Files of a page.
const FILES: u32 = 100;
const ITEMS: usize = 50;

/// `GET /api/storage/NAMESPACE/NAME`
#[derive(Debug, Serialize)]
struct PageData {
    nodes: Vec<NodeStatus>,
    replication_queue: ReplicationQueue,
    files: FileList,
}

pub(crate) fn routes() -> Router<Arc<Api>> {
    Router::new()
        .route("/api/storage/{namespace}/{name}", get(seen))
        .route("/api/storage/{namespace}/{name}/files", post(upload))
        .route("/api/storage/{namespace}/{name}/files/{key}", get(download).delete(delete))
        .route("/api/storage/{namespace}/{name}/nodes/{node}/recover", post(recover))
}

async fn seen(
    State(api): Shared,
    resource: Resource,
    Query(search): Query<Search>,
) -> Result<Json<PageData>, Failure> {
    Ok(Json(load(&api, resource, &search).await?))
}

/// The first member that is ready. Every member knows all files.
async fn client(api: &Api, resource: Resource) -> Result<StorageClient, Failure> {
    for member in detail!(resource, StorageCluster).members {
        let client = StorageClient::with_http(api.http.clone(), &member.url)?;
        let ready = tokio::time::timeout(crate::api::TIMEOUT, client.is_ready()).await;
        if matches!(ready, Ok(Ok(true))) {
            return Ok(client);
        }
    }
    Err(Failure::Unavailable("No member is ready to serve.".into()))
}

async fn load(api: &Api, resource: Resource, search: &Search) -> Result<PageData, Failure> {
    let client = client(api, resource).await?;
    let files = client.list(search.q.trim(), search.after.as_deref(), FILES);
    let (nodes, queue, files) = tokio::try_join!(client.nodes(), client.replication_queue(None), files)?;
    Ok(PageData { nodes: nodes.nodes, replication_queue: queue, files })
}

#[derive(Deserialize)]
struct Named {
    filename: String,
}

async fn upload(
    State(api): Shared,
    resource: Resource,
    Query(Named { filename }): Query<Named>,
    body: Body,
) -> Result<(StatusCode, Json<StoredFile>), Failure> {
    let content = reqwest::Body::wrap_stream(body.into_data_stream());
    let stored = client(&api, resource).await?.put(&filename, content).await?;
    Ok((StatusCode::CREATED, Json(stored)))
}

type File = Path<(String, String, Uuid)>;

/// Downloads a file. Files can contain anything, so browsers must not show them as pages of this site.
async fn download(
    State(api): Shared,
    resource: Resource,
    Path((_, _, key)): File,
) -> Result<Response, Failure> {
    let found = client(&api, resource).await?.get(key).await?;
    let kept: HeaderMap = [CONTENT_LENGTH, CONTENT_DISPOSITION]
        .into_iter()
        .filter_map(|name: HeaderName| found.headers().get(&name).map(|value| (name, value.clone())))
        .collect();
    let own = [
        (CONTENT_TYPE, "application/octet-stream"),
        (CONTENT_SECURITY_POLICY, "sandbox; default-src 'none'"),
    ];
    Ok((kept, own, Body::from_stream(found.bytes_stream())).into_response())
}

async fn delete(
    State(api): Shared,
    resource: Resource,
    Path((_, _, key)): File,
) -> Result<StatusCode, Failure> {
    if client(&api, resource).await?.delete(key).await? {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(Failure::NotFound("The file was deleted.".into()))
    }
}

async fn recover(
    State(api): Shared,
    resource: Resource,
    Path((_, _, node)): Path<(String, String, String)>,
) -> Result<Json<Recovered>, Failure> {
    Ok(Json(client(&api, resource).await?.recover(&node).await?))
}

pub(crate) fn frame(resource: &Resource) -> Frame {
    let above = html! {
        form.drop #upload data-upload={ "/api" (resource.path()) "/files" } {
            label {
                b { "Drop files here" } " or click to choose"
                input type="file" multiple;
            }
            ul.uploads aria-live="polite" {}
        }
    };
    Frame { above, ..Frame::new("Search files by prefix") }
}

pub(crate) async fn content(api: &Api, resource: Resource, search: &Search) -> Result<Markup, Failure> {
    let base = format!("/api{}", resource.path());
    let page = resource.path();
    let seen = match load(api, resource, search).await {
        Ok(seen) => seen,
        Err(failure) => return Ok(page::notice(&failure)),
    };
    Ok(html! {
        (nodes(&seen.nodes, &base, api.write))
        (files(&seen.files, &base, &page, search, api.write))
        (queue(&seen.replication_queue))
    })
}

fn nodes(nodes: &[NodeStatus], base: &str, write: bool) -> Markup {
    let row = |node: &NodeStatus| {
        let up = node.status == NodeState::Up;
        let total = node.total_bytes.max(1);
        let used = node.total_bytes.saturating_sub(node.free_bytes);
        let cells = html! {
            td { b { (node.id) } " " span.quiet { (format!("{:?}", node.role).to_uppercase()) } }
            td { (state(up, if up { "up" } else { "down" })) }
            td { @match page::age(node.last_heartbeat) { Some(age) => { (age) " ago" } None => { span.quiet { "never" } } } }
            td { meter value=(used) max=(total) high=(total / 10 * 9) optimum="0" {} " " (bytes(node.free_bytes)) " free" }
            td.number { (number(node.pending)) }
            @if write {
                td {
                    button.plain data-method="POST" data-call={ (base) "/nodes/" (node.id) "/recover" }
                        data-result={ "Copies on " (node.id) ": {success} created, {failed} failed." }
                        title="Create this member's missing copies now" { "Recover" }
                }
            }
        };
        TableRow::new(&node.id, cells)
    };
    let rows: Vec<_> = nodes.iter().map(row).collect();
    let heads = ["Member", "State", "Heartbeat", "Disk", "Missing copies", ""];
    let heads = if write { &heads[..] } else { &heads[..5] };
    html! { section #nodes { h2 { "Members" } (table(heads, &rows, "There are no members.")) output {} } }
}

fn files(list: &FileList, base: &str, page: &str, search: &Search, write: bool) -> Markup {
    let row = |file: &FileEntry| {
        let url = format!("{base}/files/{}", file.file_key);
        let cells = html! {
            td { a href=(url) download=(file.original_filename) { (file.original_filename) } }
            td.number { (bytes(file.size_bytes)) }
            td { (file.nodes.join(", ")) }
            td.number { (page::age(Some(file.created_at)).unwrap_or_default()) }
            @if write {
                td {
                    button.plain data-method="DELETE" data-call=(url)
                        data-confirm={ "Delete " (file.original_filename) "?" } { "Delete" }
                }
            }
        };
        TableRow::new(file.file_key, cells)
    };
    let rows: Vec<_> = list.files.iter().map(row).collect();
    let heads = ["File", "Size", "Copies", "Age", ""];
    let heads = if write { &heads[..] } else { &heads[..4] };
    let link = |after: &str| format!("{page}?q={}&after={}", in_url(&search.q), in_url(after));
    html! {
        section #files {
            h2 { "Files" }
            (table(heads, &rows, "There are no files."))
            p.pages {
                @if search.after.is_some() { a href={ (page) "?q=" (in_url(&search.q)) } { "First page" } }
                @if let Some(next) = &list.next { a href=(link(next)) { "Next page" } }
            }
        }
    }
}

fn queue(queue: &ReplicationQueue) -> Markup {
    let row = |item: &QueueItem| {
        let cells = html! {
            td { code { (item.file_key) } }
            td { (item.node) }
            td { (format!("{:?}", item.status).to_uppercase()) }
            td.number { (item.retry_count) }
            td { (item.error_message.as_deref().unwrap_or_default()) }
        };
        TableRow::new(format!("{} {}", item.file_key, item.node), cells)
    };
    let rows: Vec<_> = queue.items.iter().take(ITEMS).map(row).collect();
    html! {
        section #replication {
            h2 { "Replication queue" }
            (table(&["File", "To", "Status", "Tries", "Last error"], &rows, "No copies are missing."))
            (page::shown(rows.len(), queue.total, "copies"))
        }
    }
}
