//! Uploads, downloads and deletes objects.

use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::Response;
use futures::StreamExt;
use serde::Deserialize;

use super::buckets::{connect, find};
use super::s3;
use crate::api::{Failure, Shared};
use crate::fleet::Resource;

/// Browsers and curl send these types if they do not know the right one.
const UNKNOWN_TYPES: [&str; 2] = ["application/octet-stream", "application/x-www-form-urlencoded"];

#[derive(Deserialize)]
pub(super) struct Upload {
    filename: String,
    #[serde(default)]
    replace: bool,
}

pub(super) async fn upload(
    State(api): Shared,
    resource: Resource,
    Path((_, _, bucket)): Path<(String, String, String)>,
    Query(Upload { filename: key, replace }): Query<Upload>,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, Failure> {
    // Most clients could not read such an object, because a URL cannot have dots as a segment.
    if key.split('/').any(|part| matches!(part, "" | "." | "..")) {
        return Err(Failure::Invalid("filename: no part of it may be empty, . or ..".into()));
    }
    let length = headers.get(CONTENT_LENGTH);
    let length = length.ok_or_else(|| Failure::Invalid("The header content-length is missing.".into()))?;
    let (http, login) = connect(&api, resource)?;
    let buckets = s3::buckets(&http, &login).await?;
    let (bucket, mut body) = (find(&buckets, &bucket)?, body.into_data_stream());

    let mut kept = HeaderMap::from_iter([(CONTENT_LENGTH, length.clone())]);
    let mut content_type = headers
        .get(CONTENT_TYPE)
        .filter(|sent| !UNKNOWN_TYPES.iter().any(|unknown| sent == unknown))
        .cloned();
    if replace && content_type.is_none() {
        content_type = match s3::object(&http, &login, Method::HEAD, bucket, &key).await {
            Ok(replaced) => replaced.headers().get(CONTENT_TYPE).cloned(),
            Err(Failure::NotFound(_)) => None,
            Err(failure) => return Err(failure),
        };
    }
    if let Some(content_type) = content_type {
        kept.insert(CONTENT_TYPE, content_type);
    }

    if !replace
        && s3::objects(&http, &login, bucket, &key, "", "").await?.objects.iter().any(|it| it.key == key)
    {
        // Browsers read the answer only when they have sent everything.
        while let Some(Ok(_)) = body.next().await {}
    } else if s3::put(&http, &login, bucket, &key, (kept, reqwest::Body::wrap_stream(body)), replace).await? {
        return Ok(StatusCode::CREATED);
    }
    Err(Failure::Conflict(format!("{key} already exists in the bucket {}.", bucket.name)))
}

#[derive(Deserialize)]
pub(super) struct Chosen {
    key: String,
}

pub(super) async fn download(
    State(api): Shared,
    resource: Resource,
    Path((_, _, bucket)): Path<(String, String, String)>,
    Query(Chosen { key }): Query<Chosen>,
) -> Result<Response, Failure> {
    let (http, login) = connect(&api, resource)?;
    let buckets = s3::buckets(&http, &login).await?;
    s3::object(&http, &login, Method::GET, find(&buckets, &bucket)?, &key).await.map(super::saved)
}

pub(super) async fn delete(
    State(api): Shared,
    resource: Resource,
    Path((_, _, bucket)): Path<(String, String, String)>,
    Query(Chosen { key }): Query<Chosen>,
) -> Result<StatusCode, Failure> {
    let (http, login) = connect(&api, resource)?;
    let buckets = s3::buckets(&http, &login).await?;
    s3::object(&http, &login, Method::DELETE, find(&buckets, &bucket)?, &key).await?;
    Ok(StatusCode::NO_CONTENT)
}
