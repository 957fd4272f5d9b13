//! Storing, listing and deleting files.

use std::sync::Arc;

use axum::Json;
use axum::extract::multipart::{Field, Multipart, MultipartError};
use axum::extract::rejection::PathRejection;
use axum::extract::{FromRequest, Path, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use futures::StreamExt;
use quartet_client::storage::{FileEntry, FileList, LostFiles, Replication, StoredFile, node_name};
use quartet_serve::{Asked, Refusal};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::request;
use crate::names::{self, NamingError, timestamp, unexpected_answer};
use crate::naming::message::{List, answer, command, query};
use crate::naming::{File, cursor};
use crate::refusals::no_such_file;
use crate::storage::Storage;
use crate::upload::{Hasher, Upload};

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
        let content_type = request.headers().get(header::CONTENT_TYPE).and_then(|it| it.to_str().ok());
        let content_type = request::content_type(content_type)?;
        let mut upload = Upload::begin(&storage, Uuid::new_v4(), size_bytes, Sha256::new()).await?;
        let mut pieces = request.into_body().into_data_stream();
        while let Some(piece) = pieces.next().await {
            upload.add(piece.map_err(|error| invalid_body(&error))?).await?;
        }
        finish(&storage, upload, File { name, content_type, ..File::default() }).await?
    };
    Ok((StatusCode::CREATED, Json(stored)))
}

async fn upload_form(
    storage: &Arc<Storage>,
    mut form: Multipart,
    filename: Option<String>,
    size_bytes: u64,
) -> Result<StoredFile, Refusal> {
    let mut upload = None;
    while let Some(mut field) = form.next_field().await.map_err(|error| invalid_form(&error))? {
        if field.name() != Some(FIELD) {
            continue;
        }
        if upload.is_some() {
            return Err(Refusal::bad_request("file: only one file per request is allowed"));
        }
        let name = upload_name(&field, filename.as_deref())?;
        let about =
            File { name, content_type: request::content_type(field.content_type())?, ..File::default() };
        let mut started = Upload::begin(storage, Uuid::new_v4(), size_bytes, Sha256::new()).await?;
        while let Some(piece) = field.chunk().await.map_err(|error| invalid_form(&error))? {
            started.add(piece).await?;
        }
        upload = Some((started, about));
    }
    match upload {
        Some((upload, about)) => finish(storage, upload, about).await,
        None => Err(Refusal::bad_request("file: missing in the form (curl -F file=@PATH)")),
    }
}

impl Hasher for Sha256 {
    fn add(&mut self, bytes: &[u8]) {
        self.update(bytes);
    }
}

/// `about`: the name and the content type.
async fn finish(storage: &Storage, upload: Upload<Sha256>, mut about: File) -> Result<StoredFile, Refusal> {
    let (received, sha256) = upload.end().await?;
    about.sha256 = sha256.finalize().into();
    if !storage.view.layout().is_upgraded() {
        about.content_type.clear();
    }
    let file = registered(received.commit(about, command::Kind::Register).await??)?;
    Ok(stored(&file, storage.view.node))
}

pub(super) fn registered(answer: answer::Kind) -> Result<File, NamingError> {
    if let answer::Kind::File(file) = answer { names::file(file) } else { Err(unexpected_answer()) }
}

pub(super) fn stored(file: &File, taken_by: u16) -> StoredFile {
    let others = file.held.iter().filter(|node| *node != taken_by);
    let nodes: Vec<String> = others.map(node_name).collect();
    StoredFile {
        file_key: file.key,
        original_filename: file.name.clone(),
        size_bytes: file.size_bytes,
        checksum_sha256: file.checksum(),
        replication: Replication {
            successful: u32::try_from(nodes.len()).unwrap_or(u32::MAX),
            failed: file.copies.min(file.owners.count()).saturating_sub(file.held.count()),
            nodes,
        },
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

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LostQuery {
    limit: Option<u32>,
}

pub(super) async fn lost(
    State(storage): State<Arc<Storage>>,
    Asked(LostQuery { limit }): Asked<LostQuery>,
) -> Result<Json<LostFiles>, Refusal> {
    let files = storage.names.lost(request::limit(limit)?).await?.iter().map(entry).collect();
    Ok(Json(LostFiles { files, total: storage.names.summary().await?.lost }))
}

fn entry(file: &File) -> FileEntry {
    FileEntry {
        file_key: file.key,
        size_bytes: file.size_bytes,
        checksum_sha256: file.checksum(),
        created_at: timestamp(file.created_ms),
        replicas: file.held.count(),
        nodes: file.held.iter().map(node_name).collect(),
        original_filename: file.title(),
    }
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
