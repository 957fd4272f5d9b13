//! Storing, listing and deleting files.

use std::sync::Arc;

use axum::Json;
use axum::extract::multipart::{Field, Multipart, MultipartError};
use axum::extract::rejection::PathRejection;
use axum::extract::{FromRequest, Path, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use futures::StreamExt;
use jiff::Timestamp;
use quartet_client::storage::{FileEntry, FileList, StoredFile, node_name};
use quartet_serve::{Asked, Refusal};
use serde::Deserialize;

use super::request;
use crate::names::{self, unexpected_answer};
use crate::naming::message::{List, answer, query};
use crate::naming::{File, cursor};
use crate::refusals::no_such_file;
use crate::storage::Storage;
use crate::upload::Upload;

const FIELD: &str = "file";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UploadQuery {
    filename: Option<String>,
}

pub(super) async fn upload(
    State(storage): State<Arc<Storage>>,
    Asked(UploadQuery { filename }): Asked<UploadQuery>,
    request: Request,
) -> Result<(StatusCode, Json<StoredFile>), Refusal> {
    let size_bytes = length(request.headers());
    let _memory = storage.memory.upload(size_bytes, &storage.view.counts).await?;
    let size_bytes = size_bytes.unwrap_or(0);
    let stored = if is_multipart(request.headers()) {
        let form = Multipart::from_request(request, &()).await;
        let form = form.map_err(|rejection| Refusal::bad_request(rejection.body_text()))?;
        upload_form(&storage, form, filename, size_bytes).await?
    } else {
        let Some(name) = filename else {
            let message = "filename: missing; add ?filename=NAME, or send a form with the field \"file\" \
                           (curl -F file=@PATH)";
            return Err(Refusal::bad_request(message));
        };
        let name = request::filename(&name)?.to_owned();
        let mut upload = Upload::begin(Arc::clone(&storage), name, size_bytes).await?;
        let mut pieces = request.into_body().into_data_stream();
        while let Some(piece) = pieces.next().await {
            upload.add(piece.map_err(|error| invalid_body(&error))?).await?;
        }
        upload.finish().await?
    };
    storage.metrics.stored(stored.size_bytes);
    Ok((StatusCode::CREATED, Json(stored)))
}

async fn upload_form(
    storage: &Arc<Storage>,
    mut form: Multipart,
    filename: Option<String>,
    size_bytes: u64,
) -> Result<StoredFile, Refusal> {
    let mut upload: Option<Upload> = None;
    while let Some(mut field) = form.next_field().await.map_err(|error| invalid_form(&error))? {
        if field.name() != Some(FIELD) {
            continue;
        }
        if upload.is_some() {
            return Err(Refusal::bad_request("file: only one file per request is allowed"));
        }
        let name = upload_name(&field, filename.as_deref())?;
        let mut started = Upload::begin(Arc::clone(storage), name, size_bytes).await?;
        while let Some(piece) = field.chunk().await.map_err(|error| invalid_form(&error))? {
            started.add(piece).await?;
        }
        upload = Some(started);
    }
    match upload {
        Some(upload) => upload.finish().await,
        None => Err(Refusal::bad_request("file: missing in the form (curl -F file=@PATH)")),
    }
}

/// The query parameter takes precedence over the form.
fn upload_name(field: &Field<'_>, filename: Option<&str>) -> Result<String, Refusal> {
    match filename.or(field.file_name()) {
        Some(name) => Ok(request::filename(name)?.to_owned()),
        None => Err(Refusal::bad_request("file: the field has no file name (curl -F file=@PATH)")),
    }
}

fn is_multipart(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    kind.is_some_and(|kind| kind.trim_start().to_ascii_lowercase().starts_with("multipart/form-data"))
}

fn length(headers: &HeaderMap) -> Option<u64> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

fn invalid_form(error: &MultipartError) -> Refusal {
    Refusal::bad_request(format!("the form cannot be read: {}", error.body_text()))
}

fn invalid_body(error: &axum::Error) -> Refusal {
    Refusal::bad_request(format!("the body cannot be read: {error}"))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ListQuery {
    #[serde(default)]
    prefix: String,
    #[serde(default)]
    after: String,
    limit: Option<u32>,
}

pub(super) async fn list(
    State(storage): State<Arc<Storage>>,
    Asked(ListQuery { prefix, after, limit }): Asked<ListQuery>,
) -> Result<Json<FileList>, Refusal> {
    let limit = request::limit(limit)?;
    let list = query::Kind::List(List { prefix, after, limit });
    let answer::Kind::Files(found) = storage.names.query(list).await? else {
        return Err(unexpected_answer().into());
    };
    let files = found.files.into_iter().map(|file| names::file(file).map(|file| entry(&file)));
    let files = files.collect::<Result<Vec<FileEntry>, _>>()?;
    let end = files.last().filter(|_| found.more);
    let next = end.map(|file| cursor(&file.original_filename, file.file_key));
    Ok(Json(FileList { files, next }))
}

fn entry(file: &File) -> FileEntry {
    FileEntry {
        file_key: file.key,
        size_bytes: file.size_bytes,
        checksum_sha256: file.checksum(),
        created_at: timestamp(file.created_ms),
        replicas: file.held.count(),
        nodes: file.held.iter().map(node_name).collect(),
        original_filename: file.name.to_string(),
    }
}

pub(super) fn timestamp(unix_ms: u64) -> Timestamp {
    i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or_default()
}

pub(super) async fn delete(
    State(storage): State<Arc<Storage>>,
    key: Result<Path<String>, PathRejection>,
) -> Result<StatusCode, Refusal> {
    if storage.names.delete(request::key(key)?).await? {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(no_such_file())
    }
}
