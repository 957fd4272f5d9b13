//! The JSON protocol of Amazon SQS, for declared queues ([`quartet_queue::declared`]).
//!
//! A request that depends on the settings of its queue reads them first. No state here.

mod access;
mod batch;
mod content;
mod error;
mod queues;
mod receive;
mod redrive;
mod send;
mod settings;

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Router};
use quartet_queue::declared::{self, Declaration};
use quartet_queue::{answer as reply, query};
use quartet_security::{Peer, Security};
use quartet_serve::access::client_address;
use quartet_serve::body;
use serde_json::Value;

use super::queues::now_ms;
use super::replicated::TIMEOUT;
use super::transit::Share;
use super::transit::http::Turn;
use super::{Service, ServiceState};
use crate::partition;
use access::Authorization;
use error::{Code, SqsError};

const ACCOUNT: &str = "000000000000";
/// Some SDKs send their requests to the URL of the queue.
pub(super) const QUEUE_PATH: &str = "/000000000000/{queue}";
/// JSON can make the text of a message three times as long.
const REQUEST_BYTES_MAX: usize = 4 << 20;
/// What a read-only token allows.
const READS: [&str; 5] =
    ["GetQueueUrl", "GetQueueAttributes", "ListQueues", "ListQueueTags", "ListDeadLetterSourceQueues"];

pub(super) fn routes(security: &Security) -> Router<Arc<Service>> {
    let route = post(serve);
    Router::new().route("/", route.clone()).route(QUEUE_PATH, route).layer(Extension(security.clone()))
}

/// One request.
struct Call<'a> {
    service: &'a Service,
    /// Scheme and host, as the client reached this member.
    base: String,
    /// The region of the signature, for ARNs.
    region: &'a str,
}

async fn serve(
    State(service): ServiceState,
    Extension(security): Extension<Security>,
    mut turn: Turn,
    request: Request,
) -> Response {
    let answer = answer(&service, &security, &mut turn.share, request).await;
    let mut response = answer.and_then(|answer| Ok(turn.answer(&answer)?)).into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/x-amz-json-1.0"));
    if let Ok(id) = HeaderValue::from_str(&uuid::Uuid::new_v4().to_string()) {
        headers.insert("x-amzn-requestid", id);
    }
    response
}

async fn answer(
    service: &Service,
    security: &Security,
    share: &mut Share,
    request: Request,
) -> Result<Value, SqsError> {
    let peer = request.extensions().get().copied().unwrap_or(Peer::Plain);
    let address = client_address(&request);
    let (uri, headers) = (request.uri().clone(), request.headers().clone());
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let authorization = text("authorization").and_then(Authorization::parse);
    let record = |error: &SqsError| access::record_refusal(security, address, authorization.as_ref(), error);
    // Before the body, so that strangers use no memory.
    let signer = access::signer(security, peer, authorization.as_ref(), &headers).inspect_err(record)?;
    let body = share.receive(request.into_body(), REQUEST_BYTES_MAX).await?;
    let action =
        text("x-amz-target").and_then(|target| target.strip_prefix("AmazonSQS.")).unwrap_or_default();
    if let Some(signer) = signer {
        signer.verify(&uri, &headers, &body).inspect_err(record)?;
        if signer.token.read_only && !READS.contains(&action) {
            return Err(Code::AccessDenied
                .because(format!("this token is read-only: it allows {}", READS.join(", "))));
        }
    }
    let scheme = if peer == Peer::Plain { "http" } else { "https" };
    let base = format!("{scheme}://{}", text("host").unwrap_or("localhost"));
    let region = authorization.map_or("us-east-1", |authorization| authorization.region);
    Call { service, base, region }.run(action, &body, share).await
}

impl Call<'_> {
    async fn run(&self, action: &str, body: &[u8], share: &mut Share) -> Result<Value, SqsError> {
        use body::parse;
        if matches!(action, "ListQueues" | "ListDeadLetterSourceQueues") {
            share.hold_list(self.service, quartet_client::queue::LIST_MAX).await?;
        }
        match action {
            "CreateQueue" => self.create_queue(parse(body)?).await,
            "GetQueueUrl" => self.get_queue_url(parse(body)?).await,
            "ListQueues" => self.list_queues(parse(body)?).await,
            "ListDeadLetterSourceQueues" => self.list_sources(parse(body)?).await,
            "DeleteQueue" => self.delete_queue(parse(body)?).await,
            "PurgeQueue" => self.purge_queue(parse(body)?).await,
            "GetQueueAttributes" => self.get_attributes(parse(body)?).await,
            "SetQueueAttributes" => self.set_attributes(parse(body)?).await,
            "ListQueueTags" => self.list_tags(parse(body)?).await,
            "TagQueue" | "UntagQueue" => self.change_tags(parse(body)?).await,
            "SendMessage" => self.send_one(&parse(body)?, parse(body)?).await,
            "SendMessageBatch" => self.send_batch(parse(body)?).await,
            "ReceiveMessage" => self.receive(parse(body)?, share).await,
            "DeleteMessage" => self.delete_one(&parse(body)?, parse(body)?).await,
            "DeleteMessageBatch" => self.delete_batch(parse(body)?).await,
            "ChangeMessageVisibility" => self.change_one(&parse(body)?, parse(body)?).await,
            "ChangeMessageVisibilityBatch" => self.change_batch(parse(body)?).await,
            _ => Err(Code::UnsupportedOperation.because(format!("the action {action:?} is not supported"))),
        }
    }

    fn url(&self, queue: &str) -> String {
        format!("{}/{ACCOUNT}/{queue}", self.base)
    }

    fn arn(&self, queue: &str) -> String {
        format!("arn:aws:sqs:{}:{ACCOUNT}:{queue}", self.region)
    }
}

/// A request that names only a queue.
#[derive(serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
struct OfQueue {
    queue_url: String,
}

/// The name in a queue's URL. Its host and account do not matter.
fn name_in(url: &str) -> Result<&str, SqsError> {
    let name = url.trim_end_matches('/').rsplit('/').next().filter(|name| is_name(name));
    name.ok_or_else(SqsError::no_queue)
}

fn is_name(name: &str) -> bool {
    name.len() <= 80 && is_word(name.strip_suffix(".fifo").unwrap_or(name))
}

fn is_word(text: &str) -> bool {
    (1..=80).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

fn is_fifo(name: &str) -> bool {
    name.strip_suffix(".fifo").is_some()
}

impl Service {
    async fn declaration(&self, queue: &str) -> Result<Declaration, SqsError> {
        match self.query_queue(queue, query::Kind::Declaration(queue.into())).await? {
            reply::Kind::Declaration(declaration) => Ok(declaration),
            other => Err(other.into()),
        }
    }

    async fn query_queue(&self, queue: &str, query: query::Kind) -> Result<reply::Kind, SqsError> {
        Ok(self.replicated.query_queues(self.replicated.group_of_queue(queue)?, query).await?)
    }

    async fn on_declared(&self, queue: &str, command: declared::Kind) -> Result<reply::Kind, SqsError> {
        let is_publish = matches!(command, declared::Kind::Send(_));
        let (group, command) =
            (self.replicated.group_of_queue(queue)?, partition::command::Kind::Declared(command.into()));
        let answer = self.replicated.when_supported(group, command, None, TIMEOUT).await;
        if is_publish {
            self.record_publish(group, &answer);
        }
        Ok(answer?)
    }

    async fn on_queue(
        &self,
        queue: &str,
        command: quartet_queue::command::Kind,
    ) -> Result<reply::Kind, SqsError> {
        Ok(self.replicated.queue(self.replicated.group_of_queue(queue)?, command, None, TIMEOUT).await?)
    }
}
