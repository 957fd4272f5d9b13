//! Passes pgBackRest's requests to a [`Folder`], which signs and repeats them. Objects are read in pieces, so that an error
//! does not repeat a whole file.

use std::ops::Range;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::header::{CONTENT_LENGTH, CONTENT_RANGE, ETAG, LAST_MODIFIED, RANGE};
use axum::http::{self, HeaderMap, HeaderValue, Method, Request, StatusCode, request::Parts};
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, stream};
use quartet_backup::{Error, Folder, RequestError};
use tokio::sync::watch;

const PIECE_BYTES: u32 = 4 << 20;
const PIECES_AT_ONCE: usize = 2;

/// Cheap to clone.
#[derive(Clone)]
pub(super) struct Upstream {
    bucket: Folder,
    /// The error of the first request that was given up. Notifies after each answer.
    failure: watch::Sender<Option<Error>>,
}

impl Upstream {
    pub(super) fn new(bucket: Folder) -> Self {
        Self { bucket, failure: watch::Sender::new(None) }
    }

    pub(super) fn failure(&self) -> Option<Error> {
        self.failure.borrow().clone()
    }

    /// Returns when a request is given up, or when none has been answered for `idle_max`.
    pub(super) async fn fails(&self, idle_max: Duration) -> Error {
        let mut answers = self.failure.subscribe();
        loop {
            if let Some(failure) = self.failure() {
                return failure;
            }
            if tokio::time::timeout(idle_max, answers.changed()).await.is_err() {
                return Error::new(format!("no progress for {} s", idle_max.as_secs()));
            }
        }
    }

    pub(super) async fn pass_on(&self, request: &Parts, body: Bytes) -> Result<Response, Error> {
        let is_read = [Method::GET, Method::HEAD].contains(&request.method) && request.uri.query().is_none();
        let answer = if is_read { self.read(request).await } else { self.forward(request, body).await };
        self.record(request.uri.path(), answer)
    }

    fn record<T>(&self, path: &str, result: Result<T, Error>) -> Result<T, Error> {
        let error = result.as_ref().err().map(|error| Error::new(format!("s3:/{path}: {error}")));
        self.failure.send_modify(|first| *first = first.take().or(error));
        result
    }

    async fn forward(&self, Parts { method, uri, .. }: &Parts, body: Bytes) -> Result<Response, Error> {
        match self.bucket.relay(Request::builder().method(method).uri(uri), body).await {
            Ok(answer) => Ok((answer.status(), passed(&answer), answer.into_body()).into_response()),
            // An earlier attempt may have completed the upload, and lost its answer.
            Err(error) if method == Method::POST && error.s3_code() == Some("NoSuchUpload") => {
                let object = self.piece(uri.path(), 0..1).await?;
                let tag = object
                    .headers()
                    .get(ETAG)
                    .filter(|_| object.status().is_success())
                    .ok_or(error.into_error())?;
                let (root, tag) = ("CompleteMultipartUploadResult", String::from_utf8_lossy(tag.as_bytes()));
                Ok(format!("<{root}><ETag>{tag}</ETag></{root}>").into_response())
            }
            Err(error) => Err(error.into_error()),
        }
    }

    /// HEAD becomes GET, because only a body tells a missing object from other errors.
    async fn read(&self, Parts { method, uri, headers, .. }: &Parts) -> Result<Response, Error> {
        let wanted = headers.get(RANGE).map_or(Some(0..u64::MAX), range);
        let wanted = wanted.ok_or_else(|| Error::new("pgBackRest asks for an unknown kind of range"))?;
        let (path, length) = (uri.path().to_owned(), if method == Method::HEAD { 1 } else { PIECE_BYTES });
        let first = self
            .piece(&path, wanted.start..wanted.end.min(wanted.start.saturating_add(length.into())))
            .await?;
        if !first.status().is_success() {
            return Ok(first.status().into_response());
        }
        let (next, size) = extent(&first, wanted.start)?;
        let (end, mut headers) = (wanted.end.min(size), passed(&first));
        headers.insert(CONTENT_LENGTH, end.saturating_sub(wanted.start).into());
        let (upstream, tag) = (self.clone(), headers.get(ETAG).cloned());
        let piece = move |start: u64| {
            let (upstream, path, tag) = (upstream.clone(), path.clone(), tag.clone());
            async move {
                let end = end.min(start + u64::from(PIECE_BYTES));
                let piece = upstream.piece(&path, start..end).await.and_then(|piece| {
                    let is_same =
                        piece.headers().get(ETAG) == tag.as_ref() && extent(&piece, start)? == (end, size);
                    is_same
                        .then(|| piece.into_body())
                        .ok_or_else(|| Error::new("it has changed while it was read"))
                });
                upstream.record(&path, piece)
            }
        };
        let rest =
            stream::iter((next..end).step_by(PIECE_BYTES as usize)).map(piece).buffered(PIECES_AT_ONCE);
        Ok((headers, Body::from_stream(stream::iter([Ok(first.into_body())]).chain(rest))).into_response())
    }

    async fn piece(
        &self,
        path: &str,
        Range { start, end }: Range<u64>,
    ) -> Result<http::Response<Bytes>, Error> {
        let request = Request::get(path).header(RANGE, format!("bytes={start}-{}", end - 1));
        match self.bucket.relay(request, Bytes::new()).await {
            // The object is empty.
            Err(error) if start == 0 && error.s3_code() == Some("InvalidRange") => {
                self.bucket.send(Request::get(path), Bytes::new()).await
            }
            answer => answer.map_err(RequestError::into_error),
        }
    }
}

fn passed(answer: &http::Response<Bytes>) -> HeaderMap {
    let header = |name| answer.headers().get(&name).map(|value| (name, value.clone()));
    [ETAG, LAST_MODIFIED].into_iter().filter_map(header).collect()
}

/// `bytes=FIRST-LAST` or `bytes=FIRST-`.
fn range(header: &HeaderValue) -> Option<Range<u64>> {
    let (first, last) = header.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
    let end = if last.is_empty() { u64::MAX } else { last.parse::<u64>().ok()?.checked_add(1)? };
    Some(first.parse().ok()?..end).filter(|range| !range.is_empty())
}

/// The end of a piece that must begin at `start`, and the size of its object.
fn extent(piece: &http::Response<Bytes>, start: u64) -> Result<(u64, u64), Error> {
    let end = start + piece.body().len() as u64;
    let size = |header: &HeaderValue| {
        header.to_str().ok()?.strip_prefix(&format!("bytes {start}-{}/", end.checked_sub(1)?))?.parse().ok()
    };
    let whole = (start == 0 && piece.status() == StatusCode::OK).then_some(end);
    let size = piece.headers().get(CONTENT_RANGE).map_or(whole, size);
    Ok((end, size.ok_or_else(|| Error::new("the bucket has sent another range"))?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_command_fails_without_progress_or_with_its_first_error() {
        let upstream = Upstream::new(Folder::in_memory());
        assert!(upstream.fails(Duration::from_millis(1)).await.to_string().contains("no progress"));
        for result in [Err(Error::new("first")), Ok(()), Err(Error::new("second"))] {
            assert_eq!(upstream.record("/a/b", result.clone()), result);
        }
        assert_eq!(upstream.fails(Duration::from_hours(1)).await, Error::new("s3://a/b: first"));
    }
}
