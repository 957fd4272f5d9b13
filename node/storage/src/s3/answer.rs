//! What all answers have in common.

use std::fmt::Write;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::body::to_bytes;
use axum::http::{Extensions, HeaderMap, HeaderValue, header};
use axum::response::Response;
use quartet_security::Peer;
use s3s::HttpResponse;
use uuid::Uuid;

/// Gives each answer an ID. The body of an error repeats it.
pub(super) async fn identified(response: Response) -> Response {
    // A random number for each request would cost a system call.
    static NEXT: LazyLock<AtomicU64> = LazyLock::new(|| Uuid::new_v4().as_u64_pair().1.into());
    let id = format!("{:016X}", NEXT.fetch_add(1, Ordering::Relaxed));
    let (mut head, mut body) = response.into_parts();
    if head.status.is_client_error() || head.status.is_server_error() {
        let xml = to_bytes(body, usize::MAX).await.unwrap_or_default();
        let xml = String::from_utf8_lossy(&xml);
        let region = if xml.contains("<Code>AuthorizationHeaderMalformed<") {
            "<Region>us-east-1</Region>"
        } else {
            ""
        };
        let end = format!("{region}<RequestId>{id}</RequestId></Error>");
        body = xml.replacen("</Error>", &end, 1).into();
        head.headers.remove(header::CONTENT_LENGTH);
    }
    if let Ok(id) = HeaderValue::try_from(id) {
        head.headers.insert("x-amz-request-id", id);
    }
    Response::from_parts(head, body)
}

/// Parsers of XML turn other line breaks into `\n` unless they are written as numbers. `s3s` does not indent, so each
/// of these characters is part of a text.
pub(super) fn escape_controls(response: &mut HttpResponse) {
    let is_escaped = |it: char| it.is_control() || it == '\u{2028}';
    let Some(xml) = response.body().bytes().filter(|body| body.starts_with(b"<")) else { return };
    let Some(xml) = str::from_utf8(&xml).ok().filter(|xml| xml.contains(is_escaped)) else { return };
    let mut escaped = String::with_capacity(xml.len());
    for it in xml.chars() {
        let _ =
            if is_escaped(it) { write!(escaped, "&#x{:X};", u32::from(it)) } else { escaped.write_char(it) };
    }
    *response.body_mut() = escaped.into();
}

/// The URL of a path, as the client of this request reaches it.
pub(super) fn url(headers: &HeaderMap, extensions: &Extensions, path: &str) -> String {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let is_https = match text("x-forwarded-proto") {
        Some(of_proxy) => of_proxy.to_ascii_lowercase().starts_with("https"),
        None => extensions.get().is_some_and(|peer: &Peer| *peer != Peer::Plain),
    };
    format!("http{}://{}{path}", if is_https { "s" } else { "" }, text("host").unwrap_or_default())
}
