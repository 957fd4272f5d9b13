//! Lists buckets and objects through S3. The console has a key that can only read, and no token for the operator's port.

use std::fmt::Write;
use std::time::Duration;

use hmac::{Hmac, Mac};
use jiff::Timestamp;
use percent_encoding::percent_decode_str;
use quartet_client::storage::s3::REGION;
use quartet_input::text::in_url;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::api::{Failure, chain};
use crate::fleet::S3Login;

/// Objects of a page.
const OBJECTS: &str = "100";
const TIMEOUT: Duration = Duration::from_secs(5);
/// SHA-256 of an empty body.
const EMPTY: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
const SIGNED: &str = "host;x-amz-content-sha256;x-amz-date";

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Bucket {
    #[serde(alias = "Name")]
    pub(super) name: String,
    #[serde(alias = "CreationDate")]
    pub(super) created_at: Timestamp,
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
    is_truncated: bool,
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

/// One page, and `after` of the next one.
pub(super) async fn objects(
    http: &reqwest::Client,
    login: &S3Login,
    bucket: &Bucket,
    prefix: &str,
    after: &str,
) -> Result<(Vec<Object>, Option<String>), Failure> {
    // Sorted by name, as the signature needs it. Keys are encoded, because XML cannot contain all characters.
    let query = [
        ("encoding-type", "url"),
        ("list-type", "2"),
        ("max-keys", OBJECTS),
        ("prefix", prefix),
        ("start-after", after),
    ];
    let query = query.iter().filter(|(_, value)| !value.is_empty());
    let query: Vec<_> = query.map(|(name, value)| format!("{name}={}", in_url(value))).collect();
    let Page { mut contents, is_truncated } =
        get(http, login, &format!("/{}", in_url(&bucket.name)), &query.join("&")).await?;
    for object in &mut contents {
        object.key = percent_decode_str(&object.key.replace('+', " ")).decode_utf8_lossy().into_owned();
        object.etag.retain(|c| c != '"');
    }
    let next = contents.last().filter(|_| is_truncated).map(|last| last.key.clone());
    Ok((contents, next))
}

async fn get<T: DeserializeOwned>(
    http: &reqwest::Client,
    login: &S3Login,
    path: &str,
    query: &str,
) -> Result<T, Failure> {
    let failed = |error: &dyn std::error::Error| {
        Failure::Unavailable(format!("Cannot read from S3: {}", chain(error)))
    };
    let time = Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();
    let url = format!("http://{}{path}?{query}", login.address);
    let request = http
        .get(url.trim_end_matches('?'))
        .header("host", &login.address)
        .header("x-amz-content-sha256", EMPTY)
        .header("x-amz-date", &time)
        .header("authorization", authorization(login, path, query, &time));
    let answer = request.timeout(TIMEOUT).send().await.map_err(|error| failed(&error))?;
    let (status, text) = (answer.status(), answer.text().await.map_err(|error| failed(&error))?);
    if !status.is_success() {
        let Error { code, message } = quick_xml::de::from_str(&text).unwrap_or_default();
        return Err(Failure::Unavailable(format!("S3 answered {} {code}: {message}", status.as_u16())));
    }
    quick_xml::de::from_str(&text).map_err(|error| failed(&error))
}

/// AWS Signature Version 4 of a GET request. `time`: `20130524T000000Z`.
fn authorization(login: &S3Login, path: &str, query: &str, time: &str) -> String {
    let headers = format!("host:{}\nx-amz-content-sha256:{EMPTY}\nx-amz-date:{time}\n", login.address);
    let request = Sha256::digest(format!("GET\n{path}\n{query}\n{headers}\n{SIGNED}\n{EMPTY}"));
    let scope = format!("{}/{REGION}/s3/aws4_request", &time[..8]);
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{request:x}");
    let key = format!("AWS4{}", login.secret_access_key).into_bytes();
    // HMAC accepts keys of any length.
    let sign = |key: Vec<u8>, part: &str| {
        Hmac::<Sha256>::new_from_slice(&key)
            .map(|mac| mac.chain_update(part).finalize().into_bytes().to_vec())
            .unwrap_or_default()
    };
    let mut header = format!(
        "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={SIGNED}, Signature=",
        login.access_key_id
    );
    for byte in scope.split('/').chain([text.as_str()]).fold(key, sign) {
        // Writing to a String cannot fail.
        let _ = write!(header, "{byte:02x}");
    }
    header
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example "Get Bucket (List Objects)" in Amazon's description of the signature.
    #[test]
    fn the_signature_is_that_of_amazons_example() {
        let login = S3Login {
            address: "examplebucket.s3.amazonaws.com".into(),
            access_key_id: "example".into(),
            secret_access_key: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".into(),
        };
        assert_eq!(
            authorization(&login, "/", "max-keys=2&prefix=J", "20130524T000000Z"),
            "AWS4-HMAC-SHA256 Credential=example/20130524/us-east-1/s3/aws4_request, \
             SignedHeaders=host;x-amz-content-sha256;x-amz-date, \
             Signature=34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7"
        );
    }
}
