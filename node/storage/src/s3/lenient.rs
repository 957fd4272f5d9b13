//! Headers that S3 accepts and `s3s` refuses, such as `Expires: 0` or a file name that is not ASCII.
//!
//! The signature covers them, so they cannot be left out at once. Such a request passes `s3s` twice: first only for its
//! signature, then without the signature and these headers. The operation gets them back.

use async_trait::async_trait;
use axum::extract::Request;
use axum::http::{Extensions, HeaderMap, HeaderValue, Method, Uri, header};
use percent_encoding::percent_decode_str;
use s3s::auth::Credentials;
use s3s::route::S3Route;
use s3s::{Body, HttpRequest, S3Request, S3Response, S3Result, TrailingHeaders, dto, s3_error};

use super::gate::SIGNATURES;
use super::{Api, Host, headers};

/// Extension of a request: these headers, as they were sent.
#[derive(Clone)]
struct OddHeaders(HeaderMap);

/// Extension of a request in its second pass: the result of the first.
#[derive(Clone)]
pub(super) struct Verified {
    pub(super) credentials: Option<Credentials>,
    trailers: Option<TrailingHeaders>,
}

/// Only headers that the operations read by themselves, or that HTTP ignores if they are invalid.
fn is_odd(name: &str, value: &HeaderValue, is_repeated: impl Fn() -> bool) -> bool {
    let is_plain = |holds: fn(&str) -> bool| value.to_str().is_ok_and(holds) && !is_repeated();
    match name.strip_prefix(headers::SOURCE).filter(|rest| rest.starts_with("if-")).unwrap_or(name) {
        "expires" | "if-modified-since" | "if-unmodified-since" => {
            headers::date(value).is_none() || is_repeated()
        }
        "if-match" | "if-none-match" => !is_plain(|text| !text.contains(',')),
        // A signature of version 2 would cover neither value.
        "content-type" if is_repeated() => false,
        "range" => !is_plain(|text| dto::Range::parse(text).is_ok()),
        // `s3s` decodes RFC 2047.
        _ => headers::is_stored(name) && !is_plain(|text| !text.contains("=?")),
    }
}

/// `pair`: `NAME=VALUE` of a query, as it was sent. Such a parameter asks for an odd header in the answer.
fn is_odd_parameter(pair: &str) -> bool {
    let pair = percent_decode_str(pair).decode_utf8_lossy();
    pair.starts_with("response-expires") || (pair.starts_with("response-") && !pair.is_ascii())
}

/// Returns whether the request needs two passes.
pub(super) fn prepare(request: &mut Request) -> bool {
    let all = request.headers();
    let odd = all
        .iter()
        .filter(|(name, value)| is_odd(name.as_str(), value, || all.get_all(*name).iter().count() > 1));
    let odd: HeaderMap = odd.map(|(name, value)| (name.clone(), value.clone())).collect();
    if odd.is_empty() && !request.uri().query().unwrap_or_default().split('&').any(is_odd_parameter) {
        return false;
    }
    for (name, value) in request.headers_mut().iter_mut() {
        // The SDKs for JavaScript and Java sign UTF-8, and send Latin-1.
        if odd.contains_key(name)
            && str::from_utf8(value.as_bytes()).is_err()
            && let Ok(signed) =
                value.as_bytes().iter().copied().map(char::from).collect::<String>().into_bytes().try_into()
        {
            *value = signed;
        }
    }
    request.extensions_mut().insert(OddHeaders(odd));
    true
}

/// The request as if it had passed only once.
pub(super) fn restored<T>(mut request: S3Request<T>) -> S3Request<T> {
    if let Some(Verified { credentials, trailers }) = request.extensions.remove() {
        (request.credentials, request.trailing_headers) = (credentials, trailers);
    }
    if let Some(OddHeaders(odd)) = request.extensions.remove() {
        request.headers.extend(odd);
    }
    request
}

#[async_trait]
impl S3Route for Api {
    fn is_match(&self, _: &Method, _: &Uri, _: &HeaderMap, _: &mut Extensions) -> bool {
        true
    }

    /// The second pass checks it.
    async fn check_access(&self, _: &mut S3Request<Body>) -> S3Result {
        Ok(())
    }

    async fn call(&self, first: S3Request<Body>) -> S3Result<S3Response<Body>> {
        let (mut head, body) = HttpRequest::new(first.input).into_parts();
        (head.method, head.headers, head.extensions) = (first.method, first.headers, first.extensions);
        head.extensions.insert(Verified { credentials: first.credentials, trailers: first.trailing_headers });
        head.headers.remove(header::AUTHORIZATION);
        for name in head.extensions.get::<OddHeaders>().into_iter().flat_map(|odd| odd.0.keys()) {
            head.headers.remove(name);
        }
        let pairs = first.uri.query().unwrap_or_default().split('&').filter(|pair| {
            let name = percent_decode_str(pair.split('=').next().unwrap_or_default()).decode_utf8_lossy();
            !is_odd_parameter(pair) && !SIGNATURES.contains(&&*name)
        });
        let target = format!("{}?{}", first.uri.path(), pairs.collect::<Vec<_>>().join("&"));
        head.uri = target.parse().map_err(|_| s3_error!(InvalidURI))?;
        let host = head.extensions.get::<Host>().cloned().ok_or_else(|| s3_error!(InternalError))?;
        let answer = self.service(host).build().call(HttpRequest::from_parts(head, body)).await;
        let (head, body) = answer.map_err(|error| s3_error!(InternalError, "{error:?}"))?.into_parts();
        let mut response = S3Response::with_headers(body, head.headers);
        response.status = Some(head.status);
        Ok(response)
    }
}
