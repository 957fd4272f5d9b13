//! Sends one request to the bucket until it has a whole answer from S3.
//!
//! `object_store` builds requests and parses answers. Its own retries keep the first signature, and it takes any 404 for a
//! missing object and any XML for an empty listing.

mod waits;

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderValue, Method, Response, StatusCode, Uri, request::Builder};
use base64::prelude::{BASE64_STANDARD, Engine};
use futures::TryStreamExt;
use md5::Digest as _;
use object_store::aws::{AwsAuthorizer, AwsCredential, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientOptions, StaticCredentialProvider};
use quartet_client::backup::TRYING_AGAIN;
use quartet_client::backup::options::RequestStyle;
use reqwest::Certificate;
use tokio::time::Instant;
use waits::Wait;
pub(crate) use waits::Waits;

use crate::environment::Environment;
use crate::style::Styler;
use crate::{Backups, Bucket, Error, RequestError};

/// Also limits the upload of one object, because the answer follows it.
const READ_TIMEOUT: Duration = Duration::from_mins(2);
const RETRY_TIME: Duration = Duration::from_mins(5);
/// Long enough for the bucket's own failover. A request that fails for longer is reported.
const SHORT_RETRY_TIME: Duration = Duration::from_secs(15);
const ATTEMPTS_MIN: u32 = 3;
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
const ANSWER_BYTES_MAX: usize = 256 << 20;
/// Errors that pass, whatever their status.
const TRANSIENT: [&str; 10] = [
    "BadDigest",
    "ExpiredToken",
    "IncompleteBody",
    "InternalError",
    "OperationAborted",
    "RequestTimeout",
    "ServiceUnavailable",
    "SlowDown",
    "TokenRefreshRequired",
    "XAmzContentSHA256Mismatch",
];
/// If the key has worked before, its replacement may be on the way.
const REVOKED: [&str; 4] = ["InvalidAccessKeyId", "InvalidToken", "InvalidTokenId", "SignatureDoesNotMatch"];

/// A member's settings, and which of their buckets is meant.
pub(crate) type Followed = (Backups, fn(&Backups) -> Option<(Bucket, RequestStyle)>);

/// An extension of a request whose sender has already hashed the body.
#[derive(Clone, Copy)]
pub(crate) struct BodySha256(pub(crate) [u8; 32]);

#[derive(Clone)]
pub(crate) struct Connection {
    followed: Option<Followed>,
    environment: Arc<Environment>,
    access: Arc<Mutex<Access>>,
    waits_out_outages: Arc<AtomicBool>,
    pub(crate) answers: tokio::sync::watch::Sender<u32>,
}

#[derive(Clone)]
struct Access {
    s3: Bucket,
    styler: Styler,
    credentials: AwsCredentialProvider,
    http: HttpClient,
    has_worked: bool,
}

struct Failure {
    why: String,
    is_transient: bool,
    s3_code: Option<String>,
}

impl Failure {
    fn transient(why: String) -> Self {
        Self { why, is_transient: true, s3_code: None }
    }

    fn permanent(why: String) -> Self {
        Self { why, is_transient: false, s3_code: None }
    }
}

/// The certificates of the public CAs, in DER. Trusted if [`Bucket::ca`] is None.
pub fn public_cas() -> impl Iterator<Item = &'static [u8]> {
    webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter().map(AsRef::as_ref)
}

pub(crate) fn is_same_place(one: &Bucket, other: &Bucket) -> bool {
    (&one.endpoint, &one.bucket, &one.prefix) == (&other.endpoint, &other.bucket, &other.prefix)
}

impl Connection {
    pub(crate) fn new(
        s3: &Bucket,
        style: RequestStyle,
        followed: Option<Followed>,
        environment: Arc<Environment>,
    ) -> Result<Self, Error> {
        let access = Arc::new(Mutex::new(Access::new(s3.clone(), style, &environment)?));
        let answers = tokio::sync::watch::Sender::new(0);
        Ok(Self { followed, environment, access, waits_out_outages: Arc::default(), answers })
    }

    /// See [`crate::Folder::wait_out_outages`].
    pub(crate) fn wait_out_outages(&self) {
        self.waits_out_outages.store(true, Ordering::Relaxed);
    }

    /// See [`crate::Folder::relay`].
    pub(crate) async fn relay(&self, request: Builder, body: Bytes) -> Result<Response<Bytes>, RequestError> {
        let path = request.uri_ref().and_then(Uri::path_and_query).map_or("/", |it| it.as_str());
        let url = format!("{}{path}", self.access().s3.endpoint.trim_end_matches('/'));
        let request = request.uri(url).header("content-length", body.len()).body(body.into());
        let request = request.map_err(|error| Error::new(root_cause(&error)))?;
        let (head, body) = self.send(request).await?.into_parts();
        Ok(Response::from_parts(head, body.bytes().await.map_err(|error| Error::new(root_cause(&error)))?))
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, RequestError> {
        let (request, sha256) =
            with_checksum(request).await.map_err(|error| Error::new(error.to_string()))?;
        let (began, mut attempts) = (Instant::now(), 0);
        // Reported as long as this request holds it.
        let mut _reported = None;
        let wait = Wait::begin();
        if let Some((backups, _)) = &self.followed {
            backups.waits.add(&wait);
        }
        loop {
            let access = self.current()?;
            let Failure { why, is_transient, s3_code } =
                match access.attempt(request.clone(), &sha256, &wait).await {
                    Ok(answer) => {
                        let mut known = self.access();
                        known.has_worked |= known.s3 == access.s3;
                        self.answers.send_modify(|count| *count = count.wrapping_add(1));
                        return Ok(answer);
                    }
                    Err(failure) => failure,
                };
            attempts += 1;
            wait.record_failure();
            let settings = self.settings();
            let retry_time = match settings {
                Some(_) if self.waits_out_outages.load(Ordering::Relaxed) => Duration::MAX,
                Some(_) => RETRY_TIME,
                None => SHORT_RETRY_TIME,
            };
            let is_replaced = settings.is_some_and(|settings| !access.has(&settings));
            if !(is_transient || is_replaced) || (attempts >= ATTEMPTS_MIN && began.elapsed() > retry_time) {
                return Err(RequestError { error: Error::new(why), s3_code });
            }
            if let Some((backups, _)) = self.followed.as_ref().filter(|_| began.elapsed() > SHORT_RETRY_TIME)
            {
                _reported =
                    Some(backups.report_retry(format!("cannot use {:?}: {why}{TRYING_AGAIN}", access.s3)));
            }
            let pause = LONGEST_PAUSE.min(FIRST_PAUSE * 2_u32.saturating_pow(attempts - 1));
            tokio::time::sleep(pause.mul_f32(0.5 + fastrand::f32() / 2.0)).await;
        }
    }

    /// None if they name another place now: its key must not be sent here.
    fn settings(&self) -> Option<(Bucket, RequestStyle)> {
        let (backups, bucket) = self.followed.as_ref()?;
        bucket(backups).filter(|(s3, _)| is_same_place(s3, &self.access().s3))
    }

    fn current(&self) -> Result<Access, Error> {
        let settings = self.settings();
        let mut access = self.access();
        if let Some((s3, style)) = settings.filter(|settings| !access.has(settings)) {
            *access = Access::new(s3, style, &self.environment)?;
        }
        Ok(access.clone())
    }

    fn access(&self) -> MutexGuard<'_, Access> {
        self.access.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Access {
    fn new(s3: Bucket, style: RequestStyle, environment: &Environment) -> Result<Self, Error> {
        let words = [&s3.bucket, &s3.region, &s3.access_key_id].into_iter().chain(&s3.session_token);
        if !are_visible(words) {
            return Err(Error::new(
                "bucket, region, key ID and token may contain only visible ASCII characters",
            ));
        }
        let styler = Styler::new(&s3, style)?;
        let cas = match &s3.ca {
            Some(ca) => Certificate::from_pem_bundle(ca.as_bytes()),
            None => public_cas().map(Certificate::from_der).collect(),
        };
        let http = environment.http(&s3.endpoint)?.read_timeout(READ_TIMEOUT).timeout(RETRY_TIME);
        let http = styler.resolving(http);
        let http = cas.and_then(|cas| http.tls_certs_only(cas).build());
        let http = http.map_err(|error| Error::caused(format!("cannot use {s3:?}"), &error))?;
        let credentials = if s3.access_key_id.is_empty() && s3.secret_access_key.is_empty() {
            environment.role(&s3)?
        } else {
            let Bucket { access_key_id: key_id, secret_access_key: secret_key, session_token: token, .. } =
                s3.clone();
            Arc::new(StaticCredentialProvider::new(AwsCredential { key_id, secret_key, token }))
        };
        Ok(Self { s3, styler, credentials, http: HttpClient::new(http), has_worked: false })
    }

    fn has(&self, (s3, style): &(Bucket, RequestStyle)) -> bool {
        self.s3 == *s3 && self.styler.style == *style
    }

    async fn credential(&self) -> Result<Arc<AwsCredential>, String> {
        let credential = self.credentials.get_credential().await.map_err(|error| root_cause(&error))?;
        let is_valid = are_visible(credential.token.iter().chain([&credential.key_id]));
        is_valid.then_some(credential).ok_or_else(|| "they contain invalid characters".to_owned())
    }

    async fn attempt(
        &self,
        mut request: HttpRequest,
        sha256: &[u8],
        wait: &Wait,
    ) -> Result<HttpResponse, Failure> {
        let credential = self.credential().await.map_err(|why| {
            Failure::transient(format!("cannot get the credentials of the cloud role: {why}"))
        })?;
        self.styler.apply(&mut request).map_err(Failure::permanent)?;
        AwsAuthorizer::new(&credential, "s3", &self.s3.region)
            .try_authorize(&mut request, Some(sha256))
            .map_err(|error| Failure::permanent(root_cause(&error)))?;
        let root = match (request.method(), request.uri().query()) {
            (&Method::POST, Some("uploads=")) => Some("InitiateMultipartUploadResult"),
            (&Method::POST, Some(query)) if query.starts_with("uploadId") => {
                Some("CompleteMultipartUploadResult")
            }
            (&Method::POST, _) => Some("DeleteResult"),
            (_, Some(query)) if query.contains("list-type") => Some("ListBucketResult"),
            _ => None,
        };
        let is_put = request.method() == Method::PUT;
        let answer = self
            .http
            .execute(request)
            .await
            .map_err(|error| Failure::transient(with_advice(root_cause(&error))))?;
        let (head, body) = answer.into_parts();
        // The text of an error is no progress.
        let wait = if head.status.is_success() { wait.clone() } else { Wait::begin() };
        let chunks = body.bytes_stream().inspect_ok(move |_| wait.record_bytes());
        let body = to_bytes(Body::from_stream(chunks), ANSWER_BYTES_MAX).await;
        let body = body.map_err(|error| Failure::transient(root_cause(&error)))?;
        if root.is_some() || !head.status.is_success() {
            let text = String::from_utf8_lossy(&body);
            // Only a GET may miss its object, and a deletion one of many.
            let may_miss = !is_put && root.is_some() == head.status.is_success();
            if !(may_miss && tag(&text, "Code") == Some("NoSuchKey")) {
                self.judge(head.status, &text, root.unwrap_or_default())?;
            }
        } else if !head.headers.contains_key("etag") {
            return Err(Failure::transient("the answer has no ETag, so it is not from S3".into()));
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }

    /// `root`: the XML element of a successful answer.
    fn judge(&self, status: StatusCode, text: &str, root: &str) -> Result<(), Failure> {
        let is_busy = matches!(status.as_u16(), 408 | 429 | 500 | 502..);
        let has_end =
            text.contains(&format!("</{root}>")) || (text.contains(root) && text.trim_end().ends_with("/>"));
        let is_cut = tag(text, "IsTruncated") == Some("true") && tag(text, "NextContinuationToken").is_none();
        let s3_code = tag(text, "Code");
        let (why, is_transient) = match s3_code {
            Some(code) => (
                tag(text, "Message").map_or_else(|| code.to_owned(), |message| format!("{code}: {message}")),
                is_busy || TRANSIENT.contains(&code) || (self.has_worked && REVOKED.contains(&code)),
            ),
            None if !status.is_success() => (status.to_string(), is_busy || status == StatusCode::NOT_FOUND),
            None if has_end && !is_cut => return Ok(()),
            None => (format!("the answer is no complete {root}"), true),
        };
        Err(Failure { why, is_transient, s3_code: s3_code.map(str::to_owned) })
    }
}

/// Object Lock demands a checksum of each PUT, and every S3 knows `Content-MD5`. Also returns the SHA-256 of the body.
pub(crate) async fn with_checksum(request: HttpRequest) -> Result<(HttpRequest, Vec<u8>), axum::BoxError> {
    let (mut head, body) = request.into_parts();
    let body = to_bytes(Body::new(body), usize::MAX).await?;
    let hash = move || {
        if head.method == Method::PUT {
            let md5 = HeaderValue::try_from(BASE64_STANDARD.encode(md5::Md5::digest(&body)))?;
            head.headers.insert("content-md5", md5);
        }
        let sha256 = match head.extensions.remove::<BodySha256>() {
            Some(BodySha256(known)) => known.to_vec(),
            None => <sha2::Sha256 as sha2::Digest>::digest(&body).to_vec(),
        };
        Ok((HttpRequest::from_parts(head, body.into()), sha256))
    };
    tokio::task::spawn_blocking(hash).await?
}

/// Adds the remedy to an error about the bucket's certificate. The HTTP clients pass on only its text.
fn with_advice(error: String) -> String {
    let advice = if error.contains("CaUsedAsEndEntity") {
        "The bucket's server uses a CA's certificate as its own. Give it one that is signed by that CA, or create its \
         certificate with `openssl req -x509 -addext basicConstraints=critical,CA:FALSE -addext subjectAltName=DNS:HOST`"
    } else if error.contains("UnknownIssuer") {
        "Put the CA of the bucket's certificate into the key ca.crt of the bucket's Secret"
    } else if error.contains("not valid for name") {
        "The certificate's subjectAltName must have the host of AWS_ENDPOINT_URL. With addressing: virtualHost, that \
         name begins with the bucket"
    } else if error.contains("InvalidContentType") {
        "This port does not use TLS. Check the port of AWS_ENDPOINT_URL, or begin it with http://"
    } else {
        return error;
    };
    format!("{error}. {advice}")
}

/// object_store panics on values that are not valid in a URL or a header.
fn are_visible<'a>(words: impl Iterator<Item = &'a String>) -> bool {
    words.flat_map(|word| word.bytes()).all(|byte| byte.is_ascii_graphic())
}

fn tag<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}

pub(crate) fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error).to_string()
}

#[async_trait::async_trait]
impl HttpService for Connection {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.send(request).await.map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure.error))
    }
}

impl HttpConnector for Connection {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.access().s3.fmt(f)
    }
}
