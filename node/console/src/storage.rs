//! The page of a StorageCluster: members, files, buckets and the replication queue.

pub(crate) mod buckets;
mod objects;
mod s3;

use std::sync::Arc;

use axum::Json;
use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use maud::{Html, html};
use quartet_client::storage::{
    FileEntry, FileList, LostFiles, NodeState, NodeStatus, QueueItem, QueueStatus, Recovered,
    ReplicationQueue, StoredFile, node_ordinal,
};
use quartet_client::{ClientError, StorageClient};
use quartet_input::text::in_url;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::api::{Api, Failure, Shared, detail};
use crate::backups::WithBackups;
use crate::fleet::Resource;
use crate::live::{Search, View};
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
    lost_files: LostFiles,
    /// None if the console has no key.
    s3: Option<buckets::Listing>,
}

pub(crate) fn routes() -> Router<Arc<Api>> {
    Router::new()
        .route("/api/storage/{namespace}/{name}", get(seen))
        .route("/api/storage/{namespace}/{name}/files", post(upload))
        .route("/api/storage/{namespace}/{name}/files/{key}", get(download).delete(delete))
        .route(
            "/api/storage/{namespace}/{name}/buckets/{bucket}/objects",
            post(objects::upload).get(objects::download).delete(objects::delete),
        )
        .route("/api/storage/{namespace}/{name}/nodes/{node}/recover", post(recover))
}

async fn seen(
    State(api): Shared,
    resource: Resource,
    Query(search): Query<Search>,
) -> Result<Json<WithBackups<PageData>>, Failure> {
    let client = client(&api, &resource).await?;
    let http = api.http_of(detail!(resource, StorageCluster))?;
    let of_files = of_files(&search);
    let s3 = async { Ok(buckets::load(&http, resource.s3.as_ref(), &search).await) };
    let (nodes, replication_queue, files, lost_files, s3) = tokio::try_join!(
        client.nodes(),
        client.replication_queue(None),
        list_files(&client, &of_files),
        client.lost_files(),
        s3
    )?;
    let page = PageData { nodes: nodes.nodes, replication_queue, files, lost_files, s3 };
    Ok(Json(WithBackups { page, backups: resource.backups }))
}

/// Every member knows all files.
async fn client(api: &Api, resource: &Resource) -> Result<StorageClient, Failure> {
    let (http, member) = api.ready_member(detail!(resource, StorageCluster)).await?;
    Ok(StorageClient::with_http(http, &member.url)?)
}

async fn list_files(client: &StorageClient, search: &Search) -> Result<FileList, ClientError> {
    client.list(search.q.trim(), search.after.as_deref(), FILES).await
}

/// While a bucket is open, the search is for its objects.
fn of_files(search: &Search) -> Search {
    if search.bucket.is_some() { Search::default() } else { search.clone() }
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
    let stored = client(&api, &resource).await?.put(&filename, content).await?;
    Ok((StatusCode::CREATED, Json(stored)))
}

type File = Path<(String, String, Uuid)>;

async fn download(
    State(api): Shared,
    resource: Resource,
    Path((_, _, key)): File,
) -> Result<Response, Failure> {
    Ok(saved(client(&api, &resource).await?.get(key).await?))
}

/// Files and objects can contain anything, so browsers must not show them as pages of this site.
fn saved(found: reqwest::Response) -> Response {
    let kept: HeaderMap = [CONTENT_LENGTH, CONTENT_DISPOSITION]
        .into_iter()
        .filter_map(|name: HeaderName| found.headers().get(&name).map(|value| (name, value.clone())))
        .collect();
    let own = [
        (CONTENT_TYPE, "application/octet-stream"),
        (CONTENT_SECURITY_POLICY, "sandbox; default-src 'none'"),
    ];
    (kept, own, Body::from_stream(found.bytes_stream())).into_response()
}

async fn delete(
    State(api): Shared,
    resource: Resource,
    Path((_, _, key)): File,
) -> Result<StatusCode, Failure> {
    if client(&api, &resource).await?.delete(key).await? {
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
    Ok(Json(client(&api, &resource).await?.recover(&node).await?))
}

pub(crate) fn frame(resource: &Resource, search: &Search) -> Frame {
    let (path, place) = match &search.bucket {
        Some(bucket) => (
            format!("/buckets/{}/objects", in_url(bucket)),
            format!("{bucket}/{}", search.folder.as_deref().unwrap_or_default()),
        ),
        None => ("/files".to_owned(), "/files".to_owned()),
    };
    let forms = html! {
        form.drop #upload data-upload={ "/api" (resource.path()) (path) } data-folder=[search.bucket.as_ref().and(search.folder.as_ref())] {
            label {
                b { "Drop files here" } " or click to choose. They are stored in " (place) "."
                input type="file" multiple;
            }
            ul.uploads aria-live="polite" {}
        }
    };
    Frame { forms, ..Frame::new("Search by prefix") }
}

pub(crate) async fn content(view: &View) -> Result<Html, Failure> {
    let (nodes, lost, queue, buckets, files) = tokio::join!(
        view.section("nodes", "Members", nodes_section(view.clone())),
        view.section("lost-files", "Lost files", lost_section(view.clone())),
        view.section("replication", "Replication queue", queue_section(view.clone())),
        view.section("buckets", "Buckets", buckets::section(view.clone())),
        view.searched_section("files", "Files", files_section(view.clone()))
    );
    Ok(html! { (nodes) (lost) (queue) (view.backups()) (buckets) (files) })
}

async fn nodes_section(View { api, resource, .. }: View) -> Result<Html, Failure> {
    let seen = client(&api, &resource).await?.nodes().await?;
    Ok(nodes(&seen.nodes, &resource.name, &format!("/api{}", resource.path()), api.write))
}

async fn lost_section(View { api, resource, .. }: View) -> Result<Html, Failure> {
    Ok(lost(&client(&api, &resource).await?.lost_files().await?))
}

async fn queue_section(View { api, resource, .. }: View) -> Result<Html, Failure> {
    Ok(queue(&client(&api, &resource).await?.replication_queue(None).await?))
}

async fn files_section(View { api, resource, search, .. }: View) -> Result<Html, Failure> {
    let list = list_files(&client(&api, &resource).await?, &search).await?;
    Ok(files(&list, &resource.path(), &search, api.write))
}

fn nodes(nodes: &[NodeStatus], cluster: &str, base: &str, write: bool) -> Html {
    let row = |node: &NodeStatus| {
        let up = node.status == NodeState::Up;
        let total = node.total_bytes.max(1);
        let used = node.total_bytes.saturating_sub(node.free_bytes);
        let cells = html! {
            td { b { (node.id) } @if let Some(ordinal) = node_ordinal(&node.id) { " " span.quiet { "pod " (cluster) "-" (ordinal) } } }
            td { (state(up, if up { "up" } else { "down" })) @if node.leaving { " " span.tag { "leaving" } } }
            td { @match &node.zone { Some(zone) => { (zone) } None => { span.quiet { "none" } } } }
            td { @match page::age(node.last_heartbeat) { Some(age) => { (age) " ago" } None => { span.quiet { "never" } } } }
            td { meter value=(used) max=(total) high=(total / 10 * 9) optimum="0" {} " " (bytes(node.free_bytes)) " free" }
            td.number { (number(node.copies)) }
            td.number { (number(node.pending)) }
            @if write {
                td {
                    button.plain data-method="POST" data-call={ (base) "/nodes/" (node.id) "/recover" }
                        data-result={ "Copies on " (node.id) ": {success} created, {failed} failed." }
                        title="Create this member's missing copies now" { "Recover copies" }
                }
            }
        };
        TableRow::new(&node.id, cells)
    };
    let rows: Vec<_> = nodes.iter().map(row).collect();
    let heads = ["Member", "State", "Zone", "Heartbeat", "Disk", "Copies", "Missing copies", ""];
    let heads = if write { &heads[..] } else { &heads[..7] };
    html! { section #nodes { h2 { "Members" } (table(heads, &rows, "There are no members.")) output {} } }
}

fn files(list: &FileList, page: &str, search: &Search, write: bool) -> Html {
    let row = |file: &FileEntry| {
        let url = format!("/api{page}/files/{}", file.file_key);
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
            (table(heads, &rows, &page::nothing("files", search.q.trim())))
            p.pages {
                @if search.after.is_some() { a href={ (page) "?q=" (in_url(&search.q)) } { "First page" } }
                @if let Some(next) = &list.next { a href=(link(next)) { "Next page" } }
            }
        }
    }
}

fn lost(lost: &LostFiles) -> Html {
    let row = |file: &FileEntry| {
        let cells = html! {
            td { (file.original_filename) }
            td { code { (file.file_key) } }
            td.number { (bytes(file.size_bytes)) }
        };
        TableRow::new(file.file_key, cells)
    };
    let rows: Vec<_> = lost.files.iter().take(ITEMS).map(row).collect();
    html! {
        @if lost.total > 0 {
            section #lost-files {
                h2 { "Lost files" }
                p.notice.bad { "Files without a good copy: " (number(lost.total)) ". Restore them from a backup, or delete them." }
                (table(&["File", "Key", "Size"], &rows, ""))
            }
        }
    }
}

fn queue(queue: &ReplicationQueue) -> Html {
    let row = |item: &QueueItem| {
        let status = match item.status {
            QueueStatus::Pending | QueueStatus::Failed if item.source_node.is_some() => "IN_PROGRESS",
            QueueStatus::Pending => "PENDING",
            QueueStatus::InProgress => "IN_PROGRESS",
            QueueStatus::Failed => "FAILED",
            QueueStatus::Completed => "COMPLETED",
        };
        let cells = html! {
            td { code { (item.file_key) } }
            td { (item.source_node.as_deref().unwrap_or_default()) }
            td { (item.node) }
            td { (status) }
            td.number { (item.retry_count) }
            td { (item.error_message.as_deref().unwrap_or_default()) }
        };
        TableRow::new(format!("{} {}", item.file_key, item.node), cells)
    };
    let rows: Vec<_> = queue.items.iter().take(ITEMS).map(row).collect();
    html! {
        section #replication {
            h2 { "Replication queue" }
            (table(&["File", "From", "To", "Status", "Tries", "Last error"], &rows, "No copies are missing."))
            (page::shown(rows.len(), queue.total, "copies"))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    const TIME: &str = "2026-01-01T00:00:00Z";

    fn has_all(markup: &Html, parts: &[&str]) {
        let text = markup.clone().into_string();
        assert!(parts.iter().all(|part| text.contains(part)), "{text}");
    }

    #[test]
    fn members_show_their_zone_and_copies_their_source() {
        let node = json!({"id": "node-4", "role": "BACKUP", "status": "UP", "free_bytes": 1, "total_bytes": 2,
            "pending": 0, "copies": 1234, "zone": "east", "leaving": true});
        has_all(
            &nodes(&[from_value(node).unwrap()], "files", "", false),
            &[">pod files-3<", ">east<", ">leaving<", ">1,234<"],
        );
        let item = json!({"file_key": Uuid::nil(), "node": "node-1", "source_node": "node-4",
            "status": "PENDING", "retry_count": 0, "created_at": TIME});
        has_all(
            &queue(&from_value(json!({"items": [item], "total": 1})).unwrap()),
            &[">node-4<", ">IN_PROGRESS<"],
        );
    }

    #[test]
    fn lost_files_are_shown_only_if_there_are_any() {
        let file: Value = json!({"file_key": Uuid::nil(), "original_filename": "s3://b/<k>", "size_bytes": 1,
            "checksum_sha256": "", "created_at": TIME, "replicas": 0, "nodes": []});
        has_all(&lost(&from_value(json!({"files": [file], "total": 1})).unwrap()), &["s3://b/&lt;k&gt;"]);
        assert_eq!(lost(&LostFiles::default()).into_string(), "");
    }
}
