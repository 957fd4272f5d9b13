//! A proxy in front of the bucket. It gives seeded faults, applies rules of Amazon S3, and holds transfers, so that a test
//! can act in the middle of one.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, header, request::Parts};
use axum::response::{IntoResponse, Response};
use axum::serve::ListenerExt;
use futures::{StreamExt, stream};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequest;
use quartet_backup::Bucket;
use quartet_test_support::{sized, until};
use tokio::net::TcpListener;
use tokio::sync::watch;

/// What the head of a request or an answer counts for [`FaultyBucket::hold_after`].
const HEAD_BYTES: usize = 500;
const STEP_BYTES: usize = 16 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// 503 for this and all other requests, for [`Rules::outage`].
    Outage,
    /// 503.
    Unavailable,
    /// 429.
    TooManyRequests,
    /// 400.
    RequestTimeout,
    /// The right answer, after [`Rules::delay`].
    Late,
    /// The request takes effect, and gets 500 after [`Rules::delay`].
    LateError,
    /// The request takes effect, and the connection ends in the middle of the answer.
    CutBody,
    /// This status with a web page, as from a gateway that has lost its route.
    Page(u16),
}

impl Fault {
    /// Those that S3 itself gives.
    pub(crate) const ALL: [Self; 6] = [
        Self::Outage,
        Self::TooManyRequests,
        Self::RequestTimeout,
        Self::Late,
        Self::LateError,
        Self::CutBody,
    ];
}

/// A request is described as `METHOD /PATH?QUERY`.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "each rule is switched on by itself")]
pub(crate) struct Rules {
    /// Faults last as long as real ones.
    is_slow: bool,
    /// Each of the next requests takes one.
    pub(crate) planned: VecDeque<Option<Fault>>,
    /// For all requests that contain the text.
    pub(crate) always: Option<(String, Fault)>,
    pub(crate) refuses_deletes: bool,
    /// Like the bucket locks of GCS and R2: an object is neither replaced nor deleted.
    pub(crate) bucket_lock: bool,
    /// A PUT needs a checksum header.
    pub(crate) object_lock: bool,
    pub(crate) expired_tokens: BTreeSet<String>,
    /// All so far.
    pub(crate) requests: Vec<String>,
    away_until: Option<Instant>,
}

#[derive(Clone)]
pub(crate) struct FaultyBucket {
    /// The bucket, through this proxy.
    pub(crate) s3: Bucket,
    upstream: String,
    http: reqwest::Client,
    rules: Arc<Mutex<Rules>>,
    /// Bytes that may still pass, in both directions together.
    left: watch::Sender<u64>,
}

impl FaultyBucket {
    /// Starts without faults.
    pub(crate) async fn before(s3: &Bucket) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Self {
            s3: Bucket { endpoint: format!("http://{}", listener.local_addr().unwrap()), ..s3.clone() },
            upstream: s3.endpoint.clone(),
            http: quartet_client::http().build().unwrap(),
            rules: Arc::default(),
            left: watch::Sender::new(u64::MAX),
        };
        let routes = axum::Router::new().fallback(answer).with_state(proxy.clone());
        tokio::spawn(axum::serve(listener.tap_io(|it| drop(it.set_nodelay(true))), routes).into_future());
        proxy
    }

    pub(crate) fn rules(&self) -> MutexGuard<'_, Rules> {
        self.rules.lock().unwrap()
    }

    /// Gives each fault once, at random places among the next `requests`. In the long tier, they are slow one time in four.
    pub(crate) fn scatter(&self, faults: &[Fault], requests: usize, random: &mut fastrand::Rng) {
        let mut planned: Vec<_> = faults.iter().copied().map(Some).collect();
        planned.resize(requests.max(faults.len()), None);
        random.shuffle(&mut planned);
        self.rules().is_slow = sized(false, random.u8(..4) == 0);
        self.rules().planned.extend(planned);
    }

    /// Waits until the planned faults are over, as long as requests keep coming.
    pub(crate) async fn has_recovered(&self) {
        let is_over = |rules: &Rules| rules.planned.iter().all(Option::is_none) && !rules.is_away();
        while !is_over(&self.rules()) {
            let before = self.count(&[]);
            until("another request", async || (self.count(&[]) > before).then_some(())).await;
        }
        self.rules().planned.clear();
    }

    /// The number of requests so far that contain all these texts.
    pub(crate) fn count(&self, texts: &[&str]) -> usize {
        self.rules().requests.iter().filter(|it| texts.iter().all(|text| it.contains(text))).count()
    }

    /// Waits for so many whole rounds of the search for holes, each of which begins with a listing of the backups.
    /// Returns the average number of `GET` requests in one, rounded up.
    pub(crate) async fn reads_per_search(&self, rounds: usize) -> usize {
        let earlier = self.count(&[]);
        let begins_round = |line: &str| {
            line.contains("delimiter") && !line.contains("pgbackrest") && !line.contains("binlog")
        };
        until("the archive is searched", async || {
            let rules = self.rules();
            let reads = rules.requests[earlier..].iter().filter(|line| line.starts_with("GET"));
            let starts: Vec<_> = reads.enumerate().filter(|(_, line)| begins_round(line)).collect();
            Some((starts.get(rounds)?.0 - starts[0].0).div_ceil(rounds))
        })
        .await
    }

    /// In both directions, since the start or the last [`Self::release`].
    pub(crate) fn passed_bytes(&self) -> u64 {
        u64::MAX - *self.left.borrow()
    }

    pub(crate) fn hold_after(&self, bytes: u64) {
        self.left.send_replace(bytes);
    }

    pub(crate) async fn holds(&self) {
        until("a transfer is held", async || (*self.left.borrow() == 0).then_some(())).await;
    }

    /// The number of transfers that wait for [`Self::release`].
    pub(crate) fn held(&self) -> usize {
        self.left.receiver_count()
    }

    pub(crate) fn release(&self) {
        self.hold_after(u64::MAX);
    }

    /// A StorageCluster has no session tokens, so a request with one is signed again without it.
    fn forwarded(&self, mut head: Parts, body: &Bytes) -> Parts {
        head.uri = format!("{}{}", self.upstream, head.uri).parse().unwrap();
        if head.headers.remove("x-amz-security-token").is_none() {
            return head;
        }
        head.headers.remove(header::AUTHORIZATION);
        let Bucket { access_key_id: key_id, secret_access_key: secret_key, region, .. } = self.s3.clone();
        let key = AwsCredential { key_id, secret_key, token: None };
        let mut request = HttpRequest::from_parts(head, body.clone().into());
        AwsAuthorizer::new(&key, "s3", &region).try_authorize(&mut request, None).unwrap();
        request.into_parts().0
    }

    async fn pass(&self, body_bytes: usize) {
        let bytes = HEAD_BYTES + body_bytes;
        for passed in (0..bytes).step_by(STEP_BYTES) {
            self.left.send_modify(|left| *left = left.saturating_sub(STEP_BYTES.min(bytes - passed) as u64));
            drop(self.left.subscribe().wait_for(|left| *left > 0).await);
        }
    }
}

impl Rules {
    fn outage(&self) -> Duration {
        Duration::from_millis(if self.is_slow { 60_000 } else { 400 })
    }

    fn delay(&self) -> Duration {
        Duration::from_millis(if self.is_slow { 20_000 } else { 150 })
    }

    fn is_away(&self) -> bool {
        self.away_until.is_some_and(|end| Instant::now() < end)
    }

    fn fault(&mut self, request: &Parts) -> Option<Fault> {
        let line = format!("{} {}", request.method, request.uri);
        let always = self.always.as_ref().filter(|(text, _)| line.contains(text)).map(|(_, fault)| *fault);
        self.requests.push(line);
        if self.is_away() {
            return Some(Fault::Unavailable);
        }
        let fault = always.or_else(|| self.planned.pop_front().flatten());
        if fault == Some(Fault::Outage) {
            self.away_until = Some(Instant::now() + self.outage());
        }
        fault
    }

    fn refusal(&self, Parts { method, uri, headers, .. }: &Parts) -> Option<Response> {
        let token = headers.get("x-amz-security-token").map(|it| it.to_str().unwrap());
        let deletes = method == Method::DELETE || uri.query().is_some_and(|it| it.starts_with("delete"));
        let has_checksum =
            headers.keys().any(|it| it == "content-md5" || it.as_str().starts_with("x-amz-checksum-"));
        let put = format!("PUT {uri}");
        let replaces =
            || method == Method::PUT && self.requests.iter().filter(|line| **line == put).count() > 1;

        if token.is_some_and(|token| self.expired_tokens.contains(token)) {
            Some(error(400, "ExpiredToken"))
        } else if self.bucket_lock && (deletes || replaces()) {
            Some(error(403, "RetentionPolicyNotMet"))
        } else if self.refuses_deletes && deletes {
            Some(error(403, "AccessDenied"))
        } else {
            (self.object_lock && method == Method::PUT && !has_checksum).then(|| error(400, "InvalidRequest"))
        }
    }
}

async fn answer(State(proxy): State<FaultyBucket>, request: Request) -> Result<Response, StatusCode> {
    let (request, body) = request.into_parts();
    let body = to_bytes(body, usize::MAX).await.map_err(|_| StatusCode::BAD_REQUEST)?;
    proxy.pass(body.len()).await;
    let (fault, refusal, delay) = {
        let mut rules = proxy.rules();
        (rules.fault(&request), rules.refusal(&request), rules.delay())
    };
    match (fault, refusal) {
        (Some(Fault::Outage | Fault::Unavailable), _) => return Ok(error(503, "ServiceUnavailable")),
        (Some(Fault::TooManyRequests), _) => return Ok(error(429, "TooManyRequests")),
        (Some(Fault::RequestTimeout), _) => return Ok(error(400, "RequestTimeout")),
        (Some(Fault::Page(status)), _) => {
            return Ok((StatusCode::from_u16(status).unwrap(), "<html><p>Welcome</p></html>").into_response());
        }
        (_, Some(refusal)) => return Ok(refusal),
        _ => {}
    }
    let request = proxy.forwarded(request, &body);
    let sent = proxy.http.request(request.method, request.uri.to_string());
    let answer =
        sent.headers(request.headers).body(body).send().await.map_err(|_| StatusCode::BAD_GATEWAY)?;
    let (status, mut headers) = (answer.status(), answer.headers().clone());
    headers.remove(header::TRANSFER_ENCODING);
    let body = answer.bytes().await.map_err(|_| StatusCode::BAD_GATEWAY)?;
    proxy.pass(body.len()).await;
    if matches!(fault, Some(Fault::Late | Fault::LateError)) {
        tokio::time::sleep(delay).await;
    }
    Ok(match fault {
        Some(Fault::LateError) => error(500, "InternalError"),
        Some(Fault::CutBody) => {
            headers.entry(header::CONTENT_LENGTH).or_insert(body.len().into());
            let halves = [Ok(body.slice(..body.len() / 2)), Err(std::io::Error::other("cut"))];
            // The server sends what it has while the stream waits.
            let halves = stream::iter(halves).then(|half| async {
                tokio::task::yield_now().await;
                half
            });
            (status, headers, Body::from_stream(halves)).into_response()
        }
        _ => (status, headers, Body::from(body)).into_response(),
    })
}

fn error(status: u16, code: &str) -> Response {
    let body = format!("<Error><Code>{code}</Code><Message>from the test</Message></Error>");
    (StatusCode::from_u16(status).unwrap(), [(header::CONTENT_TYPE, "application/xml")], body).into_response()
}
