//! Requests to S3. The console has a key, and no token for the operator's port.

use std::time::Duration;

use jiff::Timestamp;
use percent_encoding::percent_decode_str;
use quartet_client::storage::s3::S3Key;
use quartet_input::text::in_url;
use reqwest::header::{HeaderMap, IF_NONE_MATCH};
use reqwest::{Method, RequestBuilder, Response, StatusCode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::api::{Failure, chain};
use crate::fleet::S3Login;

/// Objects of a page.
const OBJECTS: &str = "100";
const TIMEOUT: Duration = Duration::from_secs(5);
/// SHA-256 of an empty body.
const EMPTY: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Bucket {
    #[serde(alias = "Name")]
    pub(super) name: String,
    #[serde(alias = "CreationDate")]
    pub(super) created_at: Timestamp,
    /// Not in the answer of S3: it takes a request of its own.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) usage: Option<Usage>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Object {
    #[serde(alias = "Key")]
    pub(super) key: String,
    #[serde(alias = "Size")]
    pub(super) size_bytes: u64,
    #[serde(alias = "ETag")]
    pub(super) etag: String,
    #[serde(alias = "LastModified")]
    pub(super) modified_at: Timestamp,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AllBuckets {
    #[serde(default)]
    buckets: Buckets,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Buckets {
    bucket: Vec<Bucket>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Page {
    contents: Vec<Object>,
    common_prefixes: Vec<CommonPrefix>,
    is_truncated: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CommonPrefix {
    prefix: String,
}

/// One page of a listing.
#[derive(Debug, Default, Serialize)]
pub(super) struct Entries {
    pub(super) folders: Vec<String>,
    pub(super) objects: Vec<Object>,
    /// `after` of the next page.
    pub(super) next: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Usage {
    pub(super) objects: u64,
    pub(super) size_bytes: u64,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Error {
    code: String,
    message: String,
}

pub(super) async fn buckets(http: &reqwest::Client, login: &S3Login) -> Result<Vec<Bucket>, Failure> {
    Ok(get::<AllBuckets>(http, login, "/", "").await?.buckets.bucket)
}

/// None if it is unknown. Earlier versions do not report it.
pub(super) async fn usage(http: &reqwest::Client, login: &S3Login, bucket: &Bucket) -> Option<Usage> {
    let request = signed(http, login, Method::HEAD, &format!("/{}", in_url(&bucket.name)), EMPTY);
    let answer = request.timeout(TIMEOUT).send().await.ok()?;
    let number = |name| answer.headers().get(name)?.to_str().ok()?.parse().ok();
    Some(Usage { objects: number("x-quartet-objects")?, size_bytes: number("x-quartet-bytes")? })
}

pub(super) async fn objects(
    http: &reqwest::Client,
    login: &S3Login,
    bucket: &Bucket,
    prefix: &str,
    delimiter: &str,
    after: &str,
) -> Result<Entries, Failure> {
    // Sorted by name, as the signature needs it. Keys are encoded, because XML cannot contain all characters.
    let query = [
        ("delimiter", delimiter),
        ("encoding-type", "url"),
        ("list-type", "2"),
        ("max-keys", OBJECTS),
        ("prefix", prefix),
        ("start-after", after),
    ];
    let query = query.iter().filter(|(_, value)| !value.is_empty());
    let query: Vec<_> = query.map(|(name, value)| format!("{name}={}", in_url(value))).collect();
    let Page { mut contents, common_prefixes, is_truncated } =
        get(http, login, &format!("/{}", in_url(&bucket.name)), &query.join("&")).await?;
    let decoded = |key: &str| percent_decode_str(&key.replace('+', " ")).decode_utf8_lossy().into_owned();
    for object in &mut contents {
        object.key = decoded(&object.key);
        object.etag.retain(|c| c != '"');
    }
    let folders: Vec<_> = common_prefixes.iter().map(|it| decoded(&it.prefix)).collect();
    let next = contents.last().map(|last| &last.key).max(folders.last()).filter(|_| is_truncated).cloned();
    Ok(Entries { folders, objects: contents, next })
}

/// A request without a body.
pub(super) async fn object(
    http: &reqwest::Client,
    login: &S3Login,
    method: Method,
    bucket: &Bucket,
    key: &str,
) -> Result<Response, Failure> {
    // The request would be for the bucket.
    if key.is_empty() {
        return Err(Failure::Invalid("key: must not be empty".into()));
    }
    let answer =
        tokio::time::timeout(4 * TIMEOUT, signed(http, login, method, &path(bucket, key), EMPTY).send())
            .await;
    let answer = answer.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
    if answer.status() == StatusCode::NOT_FOUND {
        return Err(Failure::NotFound("The object was deleted.".into()));
    }
    succeeded(answer).await
}

fn path(bucket: &Bucket, key: &str) -> String {
    format!("/{}/{}", in_url(&bucket.name), in_url(key).replace("%2F", "/"))
}

/// False if the object exists and may not be replaced.
pub(super) async fn put(
    http: &reqwest::Client,
    login: &S3Login,
    bucket: &Bucket,
    key: &str,
    (headers, body): (HeaderMap, reqwest::Body),
    replace: bool,
) -> Result<bool, Failure> {
    let target = path(bucket, key);
    let request = signed(http, login, Method::PUT, &target, "UNSIGNED-PAYLOAD").headers(headers);
    let request = if replace { request } else { request.header(IF_NONE_MATCH, "*") };
    let answer = request.body(body).send().await.map_err(|error| failed(&error))?;
    if answer.status() == StatusCode::PRECONDITION_FAILED {
        return Ok(false);
    }
    succeeded(answer).await.map(|_| true)
}

async fn get<T: DeserializeOwned>(
    http: &reqwest::Client,
    login: &S3Login,
    path: &str,
    query: &str,
) -> Result<T, Failure> {
    let target = if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") };
    let request = signed(http, login, Method::GET, &target, EMPTY).timeout(TIMEOUT);
    let answer = request.send().await.map_err(|error| failed(&error))?;
    let text = succeeded(answer).await?.text().await.map_err(|error| failed(&error))?;
    quick_xml::de::from_str(&text).map_err(|error| failed(&error))
}

fn signed(
    http: &reqwest::Client,
    login: &S3Login,
    method: Method,
    target: &str,
    payload: &str,
) -> RequestBuilder {
    let (access_key_id, secret_access_key) = (login.access_key_id.clone(), login.secret_access_key.clone());
    let key = S3Key { access_key_id, secret_access_key, buckets: None, read_only: false };
    let headers = key.sign(method.as_str(), &login.address, target, payload, Timestamp::now());
    let scheme = if login.is_https { "https" } else { "http" };
    // A URL would resolve `..` in a key, and so name another object. Members decode the path before they read it.
    let target = target.trim_start_matches('/').replace('/', "%2F");
    let request = http.request(method, format!("{scheme}://{}/{target}", login.address));
    headers.into_iter().fold(request, |request, (name, value)| request.header(name, value))
}

async fn succeeded(answer: Response) -> Result<Response, Failure> {
    let status = answer.status();
    if !status.is_success() {
        let text = answer.text().await.map_err(|error| failed(&error))?;
        let Error { code, message } = quick_xml::de::from_str(&text).unwrap_or_default();
        return Err(Failure::Unavailable(format!("S3 answered {} {code}: {message}", status.as_u16())));
    }
    Ok(answer)
}

fn failed(error: &dyn std::error::Error) -> Failure {
    Failure::Unavailable(format!("The request to S3 failed: {}", chain(error)))
}
