//! S3, on a port of its own. The crate `s3s` parses requests and checks signatures.
//!
//! A request passes `host` and `gate` (before `s3s`), `access` (after the signature), and then its operation. Whatever these do
//! not list is `NotImplemented`. A `form` has its signature in its body, and does not pass `s3s`.

mod access;
mod acl;
mod answer;
mod buckets;
mod chunks;
mod cors;
mod errors;
mod expiry;
mod form;
mod gate;
mod get;
mod headers;
mod host;
mod lenient;
mod lifecycle;
mod list;
mod login;
mod multipart;
mod operations;
mod outline;
mod policy;
mod public;
mod put;
mod slow_copy;
mod sums;
mod tags;
mod upkeep;

use std::sync::{Arc, OnceLock};

pub use access::check_s3_settings;
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
pub(crate) use expiry::keep_expiring;
use host::Host;
pub use host::check_s3_domains;
use login::SignatureCheck;
use quartet_client::storage::s3::{S3Hosts, S3Public, S3Settings};
use quartet_serve::access::{Audience, client_address, guard};
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::service::S3ServiceBuilder;
use s3s::{HttpResponse, S3Error, S3Result, s3_error};
use tokio::sync::{Notify, watch};
pub(crate) use upkeep::{CreatedBuckets, Upkeep};

use crate::backup;
use crate::naming::key_of;
use crate::naming::message::{ObjectChange, ObjectCommand, ObjectRead, Objects, answer::Kind, command};
use crate::run::S3;
use crate::storage::Storage;

pub(crate) const ROUTES: [&str; 2] = ["/", "/{*path}"];
/// Enough for 10,000 parts, or for 1,000 long keys.
const XML_BYTES_MAX: usize = 4 << 20;

/// Under which names the buckets are reached, and by whom without a key.
pub(crate) struct Exposure {
    pub(crate) hosts: watch::Receiver<S3Hosts>,
    pub(crate) public: watch::Receiver<S3Public>,
}

#[derive(Clone)]
struct Api {
    storage: Arc<Storage>,
    settings: Arc<watch::Receiver<S3Settings>>,
    exposure: Arc<Exposure>,
    /// This copy serves a request without a signature.
    is_anonymous: bool,
    /// Shared by the copies that serve one request.
    signature: Arc<SignatureCheck>,
    /// Also belongs to one request. See [`slow_copy::keep_alive`].
    copy_accepted: Arc<Notify>,
}

/// Extension of a request: its operation, once that and its bucket are known.
#[derive(Clone, Default)]
struct Operation(Arc<OnceLock<String>>);

pub(crate) fn router(storage: Arc<Storage>, S3 { settings, .. }: S3, exposure: Exposure) -> Router {
    let security = storage.settings.member.security.clone();
    let api = Api {
        storage,
        settings: Arc::new(settings),
        exposure: Arc::new(exposure),
        is_anonymous: false,
        signature: Arc::default(),
        copy_accepted: Arc::default(),
    };
    let routes = ROUTES.into_iter().fold(Router::new(), |router, path| router.route(path, any(serve)));
    guard(routes.with_state(Arc::new(api)), &security, Audience::S3)
        .layer(axum::middleware::map_response(answer::identified))
}

async fn serve(State(api): State<Arc<Api>>, mut request: Request) -> Response {
    let operation = Operation::default();
    request.extensions_mut().insert(operation.clone());
    let is_head = request.method() == Method::HEAD;
    let waits_to_send = request.headers().contains_key(header::EXPECT);
    let is_empty = request.headers().get(header::CONTENT_LENGTH).is_some_and(|length| length == "0");
    let has_body = !axum::body::HttpBody::is_end_stream(request.body());
    let host = api.host(&request);
    let hint = host.as_ref().ok().and_then(Host::hint);
    let answer = match host {
        Ok(host) => api.respond(host, request).await,
        Err(error) => Err(error),
    };
    let mut response = answer.unwrap_or_else(error_response);
    errors::explain_malformed_xml(&mut response);
    if let Some(hint) = hint.filter(|_| operation.0.get().is_none()) {
        errors::explain(&mut response, hint);
    }
    if operation.0.get().is_none_or(|operation| operation != "GetObject") {
        answer::escape_controls(&mut response);
    }
    // Neither gets "100 Continue". A refused client does not send its body, and its next request would be read as that.
    // The AWS CLI also takes this status for that of its next upload on the connection.
    // A body that was not read ends the connection too, and a client that is not told would send its next request there.
    let is_refused = !response.status().is_success();
    if (waits_to_send && (is_empty || is_refused)) || (has_body && is_refused) {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    if is_head
        && response.status() == StatusCode::OK
        && response.headers().contains_key(header::CONTENT_RANGE)
    {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    }
    api.storage
        .metrics
        .s3_answered(operation.0.get().map_or("other", String::as_str), response.status().as_u16());
    response.map(Body::new)
}

fn error_response(error: S3Error) -> HttpResponse {
    error
        .to_http_response()
        .unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response().map(|_| s3s::Body::empty()))
}

impl Api {
    async fn respond(&self, host: Host, request: Request) -> S3Result<HttpResponse> {
        backup::refusal(&self.storage, request.method()).map_err(errors::refused)?;
        let cors = cors::Asked::of(&request, &host);
        if request.method() == Method::OPTIONS {
            return Ok(self.preflight(cors).await?.map(|_| s3s::Body::empty()));
        }

        let address = client_address(&request);
        let signature = Arc::<SignatureCheck>::default();
        let copy_accepted = Arc::<Notify>::default();
        let api = Self {
            signature: Arc::clone(&signature),
            copy_accepted: Arc::clone(&copy_accepted),
            ..self.clone()
        };
        let answer = async move { api.answer(host, request).await.unwrap_or_else(error_response) };
        let mut response = slow_copy::keep_alive(Box::pin(answer), &copy_accepted).await;
        if response.status() == StatusCode::FORBIDDEN {
            signature.record_forbidden(address);
        }

        response.headers_mut().extend(self.cors_headers(cors).await.unwrap_or_default());
        Ok(response)
    }

    async fn answer(self, host: Host, mut request: Request) -> S3Result<HttpResponse> {
        if form::is_form(&request) {
            return Box::pin(self.post(host, request)).await;
        }
        request.extensions_mut().insert(host.clone());
        let has_odd_headers = lenient::prepare(&mut request);
        let (request, is_signed) = gate::admit(request)?;
        let api = Self { is_anonymous: !is_signed, ..self };
        let mut service = api.service(host);
        if has_odd_headers {
            service.set_route(api);
        }
        let answer = service.build().call(request).await;
        answer.map_err(|error| s3_error!(InternalError, "{error:?}"))
    }

    /// One for each request, so that all its steps see the same bucket while the domains change.
    fn service(&self, host: Host) -> S3ServiceBuilder {
        let mut config = S3Config::default();
        config.xml_max_body_size = XML_BYTES_MAX;
        // boto3 and the AWS CLI 1 presign with it.
        config.enable_sig_v2 = true;
        // Only the free space limits an upload, also one that passes our custom route for its odd headers.
        config.put_object_max_size = None;
        config.custom_route_max_body_size = None;
        // Our checks must see the length that was sent, and the operation that the other parameters name.
        config.normalize_content_length = false;
        config.operation_id_routing = false;
        let mut service = S3ServiceBuilder::new(self.clone());
        service.set_config(Arc::new(StaticConfigProvider::new(Arc::new(config))));
        service.set_auth(self.clone());
        service.set_access(self.clone());
        service.set_host(host);
        service
    }

    async fn read(&self, read: ObjectRead) -> S3Result<Objects> {
        if self.is_anonymous {
            return self.read_public(read).await;
        }
        Ok(self.storage.names.objects(read).await?)
    }

    async fn execute(&self, command: ObjectCommand) -> S3Result<Kind> {
        Ok(self.storage.names.commit(command.into()).await?)
    }
}

impl From<ObjectChange> for ObjectCommand {
    fn from(change: ObjectChange) -> Self {
        Self { change: Some(change), ..Self::default() }
    }
}

impl From<ObjectCommand> for command::Kind {
    fn from(command: ObjectCommand) -> Self {
        Self::Object(Box::new(command))
    }
}

/// The name of an object in the naming service.
fn name(bucket: &str, key: &str) -> S3Result<String> {
    if key.contains('\0') {
        return Err(s3_error!(InvalidArgument, "a key must not contain NUL"));
    }
    Ok(format!("{bucket}/{key}"))
}

fn signed(number: u64) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}
