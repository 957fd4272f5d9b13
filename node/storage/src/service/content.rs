//! Returns a file's content or one range of it. Each chunk is checked before it is sent.

use std::ops::Range;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::header::{self, HeaderName};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quartet_serve::Refusal;

use super::request;
use crate::download::{Download, Unreadable};
use crate::names::timestamp;
use crate::naming::File;
use crate::refusals::no_such_file;
use crate::storage::Storage;

/// What is escaped in a file name in a header: all but `attr-char` of RFC 8187.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'!')
    .remove(b'#')
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b'-')
    .remove(b'.')
    .remove(b'^')
    .remove(b'_')
    .remove(b'`')
    .remove(b'|')
    .remove(b'~');

/// What the header `Range` asks for (RFC 9110, section 14).
#[derive(Debug, PartialEq, Eq)]
enum Wanted {
    /// Also for a header that cannot be read, and for several parts.
    Whole,
    /// Not empty, and within the file.
    Part(Range<u64>),
    Unsatisfiable,
}

pub(super) async fn head(
    State(storage): State<Arc<Storage>>,
    key: Result<Path<String>, PathRejection>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let file = find(&storage, key).await?;
    if client_has_file(&headers, &file) {
        return Ok(not_modified(&file));
    }
    let length = file.size_bytes.to_string();
    Ok((file_headers(&file), [(header::CONTENT_LENGTH, length)], Body::empty()).into_response())
}

pub(super) async fn read(
    State(storage): State<Arc<Storage>>,
    key: Result<Path<String>, PathRejection>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let file = find(&storage, key).await?;
    if client_has_file(&headers, &file) {
        return Ok(not_modified(&file));
    }
    let wanted = wanted(&headers, &file);
    if wanted == Wanted::Unsatisfiable {
        let message = format!("range: the file has {} bytes", file.size_bytes);
        let refusal =
            Refusal::new(StatusCode::RANGE_NOT_SATISFIABLE, "range_not_satisfiable", message, false);
        let content_range = format!("bytes */{}", file.size_bytes);
        return Ok(([(header::CONTENT_RANGE, content_range)], refusal).into_response());
    }
    let (from, until) =
        if let Wanted::Part(part) = &wanted { (part.start, part.end) } else { (0, file.size_bytes) };
    let body = match Download::open(&storage, [(file.key, from..until)].into(), Some(&file)).await {
        Ok(download) => download.into_body(),
        Err(Unreadable::Deleted) => return Err(no_such_file()),
        Err(Unreadable::Refused(refusal)) => return Err(refusal),
    };
    let length = (until - from).to_string();
    let answer = (file_headers(&file), [(header::CONTENT_LENGTH, length)], body);
    if wanted == Wanted::Whole {
        return Ok(answer.into_response());
    }
    let content_range = format!("bytes {from}-{}/{}", until - 1, file.size_bytes);
    Ok((StatusCode::PARTIAL_CONTENT, [(header::CONTENT_RANGE, content_range)], answer).into_response())
}

async fn find(storage: &Storage, key: Result<Path<String>, PathRejection>) -> Result<File, Refusal> {
    storage.names.file(request::key(key)?).await?.ok_or_else(no_such_file)
}

fn etag(file: &File) -> String {
    format!("\"{}\"", file.checksum())
}

fn modified(file: &File) -> String {
    timestamp(file.created_ms).strftime("%a, %d %b %Y %H:%M:%S GMT").to_string()
}

/// Whatever its type, a browser saves the file and runs nothing of it.
fn file_headers(file: &File) -> [(HeaderName, String); 8] {
    let content_type = Some(file.content_type.as_str()).filter(|it| !it.is_empty());
    let disposition = format!("attachment; filename*=UTF-8''{}", escape_filename(&file.name));
    [
        (header::ETAG, etag(file)),
        (header::ACCEPT_RANGES, "bytes".to_owned()),
        (header::CONTENT_TYPE, content_type.unwrap_or("application/octet-stream").to_owned()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
        (header::CONTENT_SECURITY_POLICY, "sandbox; default-src 'none'".to_owned()),
        (HeaderName::from_static("cross-origin-resource-policy"), resource_policy(file).to_owned()),
        (header::LAST_MODIFIED, modified(file)),
        (header::CONTENT_DISPOSITION, disposition),
    ]
}

/// Pages of other sites may show pictures, but not include scripts or styles.
fn resource_policy(file: &File) -> &'static str {
    let kind = file.content_type.to_ascii_lowercase();
    if ["script", "css", "wasm"].iter().any(|code| kind.contains(code)) {
        "same-origin"
    } else {
        "cross-origin"
    }
}

fn escape_filename(name: &str) -> String {
    utf8_percent_encode(name, ESCAPED).to_string()
}

/// Whether the client already has the file (`If-None-Match`).
fn client_has_file(headers: &HeaderMap, file: &File) -> bool {
    let known = headers.get_all(header::IF_NONE_MATCH).iter().filter_map(|tags| tags.to_str().ok());
    known.flat_map(|tags| tags.split(',')).map(str::trim).any(|tag| is_tag_of(tag, file) || tag == "*")
}

fn is_tag_of(tag: &str, file: &File) -> bool {
    tag.trim_start_matches("W/") == etag(file)
}

fn not_modified(file: &File) -> Response {
    (StatusCode::NOT_MODIFIED, [(header::ETAG, etag(file))]).into_response()
}

/// A client that has a part of another file gets the whole one (`If-Range`).
fn wanted(headers: &HeaderMap, file: &File) -> Wanted {
    let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let is_same =
        text(header::IF_RANGE).is_none_or(|known| is_tag_of(known, file) || known == modified(file));
    if !is_same {
        return Wanted::Whole;
    }
    let Some(Ok(range)) = text(header::RANGE).map(s3s::dto::Range::parse) else { return Wanted::Whole };

    match range.check(file.size_bytes) {
        // The end of an empty file is satisfiable, but `Content-Range` cannot express it.
        Ok(part) if part.is_empty() => Wanted::Whole,
        Ok(part) => Wanted::Part(part),
        Err(_) => Wanted::Unsatisfiable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file() -> File {
        File { size_bytes: 10, sha256: [0xab; 32], ..File::default() }
    }

    fn headers(lines: &[(HeaderName, &str)]) -> HeaderMap {
        lines.iter().map(|(name, value)| (name.clone(), HeaderValue::from_str(value).unwrap())).collect()
    }

    #[test]
    fn a_range_ends_with_the_file_and_other_headers_are_ignored() {
        for (range, size_bytes, expected) in [
            ("bytes=-99", 10, Wanted::Part(0..10)),
            ("bytes=0-", 0, Wanted::Unsatisfiable),
            ("bytes=-99", 0, Wanted::Whole),
            ("bytes=0-1,3-4", 10, Wanted::Whole),
            ("lines=1-2", 10, Wanted::Whole),
        ] {
            assert_eq!(wanted(&headers(&[(header::RANGE, range)]), &File { size_bytes, ..file() }), expected);
        }
    }

    #[test]
    fn a_range_is_served_only_to_a_client_that_has_a_part_of_the_same_file() {
        let asked = |known: &str| {
            wanted(&headers(&[(header::RANGE, "bytes=2-4"), (header::IF_RANGE, known)]), &file())
        };
        for same in [&etag(&file()), "Thu, 01 Jan 1970 00:00:00 GMT"] {
            assert_eq!(asked(same), Wanted::Part(2..5), "{same}");
        }
        assert_eq!(asked("\"x\""), Wanted::Whole);
    }

    #[test]
    fn a_client_that_has_the_file_does_not_get_it_again() {
        let known = |tags: &str| client_has_file(&headers(&[(header::IF_NONE_MATCH, tags)]), &file());
        let tag = etag(&file());
        assert!(known(&tag) && known(&format!("\"x\", W/{tag}")) && known("*"));
        assert!(!known("\"x\"") && !client_has_file(&HeaderMap::new(), &file()));
    }

    #[test]
    fn file_names_are_escaped_for_headers() {
        assert_eq!(escape_filename("a b\"é.txt"), "a%20b%22%C3%A9.txt");
    }
}
