//! Keeps the client of a long copy waiting, as Amazon does: the status 200, white space, and then the result or an error.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, header};
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use s3s::HttpResponse;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::answer::escape_controls;

const SILENCE_MAX: Duration = Duration::from_secs(5);
const SPACE_INTERVAL: Duration = Duration::from_secs(2);
/// XML allows white space only behind it.
const DECLARATION: &[u8] = br#"<?xml version="1.0" encoding="UTF-8"?>"#;

/// `copy_accepted`: notified when the request has passed all checks of a copy. Until then, any answer keeps its status.
pub(super) async fn keep_alive(
    mut answer: BoxFuture<'static, HttpResponse>,
    copy_accepted: &Notify,
) -> HttpResponse {
    let is_slow = async {
        copy_accepted.notified().await;
        sleep(SILENCE_MAX).await;
    };
    tokio::select! {
        biased;
        response = &mut answer => return response,
        () = is_slow => {}
    }

    let rest = stream::unfold(Some(answer), |answer| async {
        let mut answer = answer?;
        Some(match timeout(SPACE_INTERVAL, &mut answer).await {
            Ok(response) => (root_element(response), None),
            Err(_) => (Bytes::from_static(b" "), Some(answer)),
        })
    });
    let pieces = stream::iter([Bytes::from_static(DECLARATION)]).chain(rest).map(Ok::<_, Infallible>);
    let mut response = HttpResponse::new(s3s::Body::http_body_unsync(Body::from_stream(pieces)));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    response
}

fn root_element(mut response: HttpResponse) -> Bytes {
    escape_controls(&mut response);
    match response.body().bytes().as_deref().and_then(|xml| xml.strip_prefix(DECLARATION)) {
        Some(element) => Bytes::copy_from_slice(element),
        None => Bytes::from_static(b"<Error><Code>InternalError</Code></Error>"),
    }
}
