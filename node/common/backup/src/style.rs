//! Gives a request the host name and the headers that its bucket demands. All requests are built in path style.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use axum::http::{HeaderMap, HeaderValue, Method, Request, Uri};
use quartet_client::backup::options::RequestStyle;
use reqwest::{ClientBuilder, Url};

use crate::{Bucket, Error};

const ENCRYPTION: &str = "x-amz-server-side-encryption";
const KMS_KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";

#[derive(Clone)]
pub(crate) struct Styler {
    pub(crate) style: RequestStyle,
    bucket: String,
    /// The endpoint with the bucket in its host name. None in path style.
    virtual_host: Option<Url>,
    encryption: HeaderMap,
}

impl Styler {
    pub(crate) fn new(s3: &Bucket, style: RequestStyle) -> Result<Self, Error> {
        let mut encryption = HeaderMap::new();
        for (name, value) in [(ENCRYPTION, &style.encryption), (KMS_KEY, &style.kms_key_id)] {
            let Some(value) = value else { continue };
            let invalid =
                || Error::new(format!("the header {name} may contain only visible ASCII characters"));
            let value = HeaderValue::from_str(value).ok().filter(|_| value.is_ascii()).ok_or_else(invalid)?;
            encryption.insert(name, value);
        }

        let unnamed = || {
            Error::new(format!(
                "cannot use {s3:?} with addressing: virtualHost. The endpoint needs a host name, and the bucket must \
                 be valid in one"
            ))
        };
        let virtual_host = style.virtual_host.then(|| virtual_host(s3).ok_or_else(unnamed)).transpose()?;
        Ok(Self { style, bucket: s3.bucket.clone(), virtual_host, encryption })
    }

    /// Names below `localhost` mean loopback (RFC 6761), but the C library asks DNS for them.
    pub(crate) fn resolving(&self, http: ClientBuilder) -> ClientBuilder {
        let loopback: [SocketAddr; 2] = [(Ipv4Addr::LOCALHOST, 0).into(), (Ipv6Addr::LOCALHOST, 0).into()];
        match self.virtual_host.as_ref().and_then(Url::domain) {
            Some(host) if host.ends_with(".localhost") => http.resolve_to_addrs(host, &loopback),
            _ => http,
        }
    }

    /// Must be called before the request is signed.
    pub(crate) fn apply<B>(&self, request: &mut Request<B>) -> Result<(), String> {
        if creates_object(request) {
            request.headers_mut().extend(self.encryption.clone());
        }
        if let Some(host) = &self.virtual_host {
            let moved = self.at(host, request.uri());
            *request.uri_mut() =
                moved.ok_or_else(|| format!("the request is not for the bucket {}", self.bucket))?;
        }
        Ok(())
    }

    fn at(&self, host: &Url, uri: &Uri) -> Option<Uri> {
        let path = uri.path().strip_prefix('/')?;
        let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
        let query = uri.query().map_or_default(|query| format!("?{query}"));
        format!("{host}{key}{query}").parse().ok().filter(|_| bucket == self.bucket)
    }
}

/// None if that would be another name, as with capital letters.
fn virtual_host(s3: &Bucket) -> Option<Url> {
    let mut url = Url::parse(&s3.endpoint).ok().filter(|url| url.path() == "/")?;
    let host = format!("{}.{}", s3.bucket, url.domain()?);
    url.set_host(Some(&host)).ok()?;
    (url.domain() == Some(host.as_str())).then_some(url)
}

/// A whole upload, or the start of one in parts. S3 refuses the encryption headers on reads and on the parts.
fn creates_object<B>(request: &Request<B>) -> bool {
    let query = request.uri().query().unwrap_or_default();
    let has = |wanted: &str| query.split('&').any(|pair| pair.split('=').next() == Some(wanted));
    match *request.method() {
        Method::PUT => !has("uploadId"),
        Method::POST => has("uploads"),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn styler(endpoint: &str, bucket: &str) -> Result<Styler, Error> {
        let s3 = Bucket { endpoint: endpoint.into(), bucket: bucket.into(), ..Bucket::default() };
        Styler::new(&s3, RequestStyle { virtual_host: true, ..RequestStyle::default() })
    }

    #[test]
    fn the_bucket_moves_into_the_host_name_and_the_key_stays_as_it_is() {
        let styler = styler("https://s3.example.com:9000", "a.b").unwrap();
        for (path, expected) in [
            ("/a.b", Some("/")),
            ("/a.b?list-type=2&prefix=a.b%2F", Some("/?list-type=2&prefix=a.b%2F")),
            ("/a.b/a.b/x%20y?uploads=", Some("/a.b/x%20y?uploads=")),
            ("/a.bc/x", None),
        ] {
            let mut request = Request::get(format!("https://s3.example.com:9000{path}")).body(()).unwrap();
            let moved = styler.apply(&mut request).ok().map(|()| request.uri().to_string());
            assert_eq!(moved, expected.map(|path| format!("https://a.b.s3.example.com:9000{path}")));
        }
    }

    #[test]
    fn what_cannot_be_a_host_name_is_refused() {
        for (endpoint, bucket) in [
            ("http://127.0.0.1:9000", "backups"),
            ("http://[::1]", "backups"),
            ("https://s3.example.com", "Backups"),
            ("https://s3.example.com", "other.example/"),
        ] {
            assert!(styler(endpoint, bucket).is_err(), "{endpoint} {bucket}");
        }
    }
}
