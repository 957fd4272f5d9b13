//! Shared by all handlers: the resources, an HTTP client and errors.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::Json;
use axum::extract::{FromRequestParts, Path, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quartet_client::{ClientError, Credentials, ErrorBody};
use quartet_serve::Refusal;
use tokio::sync::watch;

use crate::fleet::{Detail, Fleet, Kind, Member, Members, Resource};
use crate::galera::Samples;
use crate::sections::Sections;
use crate::sync::QueueSamples;

pub(crate) struct Api {
    pub(crate) fleet: watch::Receiver<Fleet>,
    /// An HTTP client without credentials.
    pub(crate) http: reqwest::Client,
    /// The clients of the other clusters, by their URL.
    secured: Mutex<HashMap<String, (Credentials, reqwest::Client)>>,
    pub(crate) write: bool,
    /// True if users can log out.
    pub(crate) has_login: bool,
    pub(crate) sections: Sections,
    pub(crate) samples: Samples,
    pub(crate) queue_samples: QueueSamples,
}

/// Timeout of members and servers. Slower ones are shown as unavailable.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(1500);

/// After this time without an answer, the next member is asked too.
const NEXT_MEMBER_AFTER: Duration = Duration::from_millis(150);

const CLIENTS_MAX: usize = 64;

impl Api {
    pub(crate) fn new(fleet: watch::Receiver<Fleet>, write: bool, has_login: bool) -> Self {
        let http = quartet_client::http().connect_timeout(TIMEOUT).build();
        Self {
            fleet,
            http: http.unwrap_or_default(),
            secured: Mutex::default(),
            write,
            has_login,
            sections: Sections::default(),
            samples: Samples::default(),
            queue_samples: QueueSamples::default(),
        }
    }

    /// A client with the CA and the token for these members.
    pub(crate) fn http_of(
        &self,
        Members { clients, credentials, .. }: &Members,
    ) -> Result<reqwest::Client, ClientError> {
        if *credentials == Credentials::default() {
            return Ok(self.http.clone());
        }
        let mut secured = self.secured.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, client)) = secured.get(clients).filter(|(known, _)| known == credentials) {
            return Ok(client.clone());
        }
        if secured.len() >= CLIENTS_MAX {
            secured.clear();
        }
        let client = credentials.client(clients)?;
        secured.insert(clients.clone(), (credentials.clone(), client.clone()));
        Ok(client)
    }

    /// The first member that is ready, and a client for it.
    pub(crate) async fn ready_member(&self, cluster: &Members) -> Result<(reqwest::Client, Member), Failure> {
        let http = self.http_of(cluster)?;
        let mut answers = FuturesUnordered::new();
        for (position, member) in (0..).zip(&cluster.members) {
            let request = http.get(format!("{}/readyz", member.url)).timeout(TIMEOUT);
            answers.push(async move {
                tokio::time::sleep(NEXT_MEMBER_AFTER * position).await;
                (member, request.send().await.is_ok_and(|answer| answer.status().is_success()))
            });
        }

        while let Some((member, is_ready)) = answers.next().await {
            if is_ready {
                return Ok((http, member.clone()));
            }
        }
        Err(Failure::Unavailable("No member is ready to serve.".into()))
    }

    pub(crate) fn find(&self, kind: Kind, namespace: &str, name: &str) -> Result<Resource, Failure> {
        let is = |resource: &&Resource| {
            resource.detail.kind() == kind && resource.namespace == namespace && resource.name == name
        };
        let found = self.fleet.borrow().resources.iter().find(is).cloned();
        found.ok_or_else(|| Failure::NotFound(format!("{} {namespace}/{name} not found.", kind.name())))
    }
}

impl Kind {
    /// Parses the kind in a URL.
    pub(crate) fn of(path: &str) -> Result<Self, Failure> {
        let kind = Self::ALL.into_iter().find(|known| known.path() == path);
        kind.ok_or_else(|| Failure::NotFound("Page not found.".into()))
    }
}

pub(crate) type Shared = State<Arc<Api>>;

/// The resource in a URL such as `/api/sync/NAMESPACE/NAME/lock`.
impl FromRequestParts<Arc<Api>> for Resource {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, api: &Arc<Api>) -> Result<Self, Failure> {
        let kind = parts.uri.path().split('/').nth(2).unwrap_or_default().to_owned();
        let names = Path::<HashMap<String, String>>::from_request_parts(parts, api).await;
        let Path(names) = names.map_err(|error| Failure::Invalid(error.body_text()))?;
        let of = |name: &str| names.get(name).map_or("", String::as_str);
        api.find(Kind::of(&kind)?, of("namespace"), of("name"))
    }
}

/// Borrows the details of a resource of a known kind.
macro_rules! detail {
    ($resource:expr, $kind:ident) => {
        match &$resource.detail {
            $crate::fleet::Detail::$kind(detail) => detail,
            other => return Err($crate::api::wrong_kind(other)),
        }
    };
}
pub(crate) use detail;

pub(crate) fn wrong_kind(detail: &Detail) -> Failure {
    Failure::NotFound(format!("This is a {}.", detail.kind().name()))
}

#[derive(Debug)]
pub(crate) enum Failure {
    NotFound(String),
    Invalid(String),
    Conflict(String),
    /// A member or server does not respond, or reports an error.
    Unavailable(String),
    ReadOnly,
    Denied(StatusCode, &'static str),
    /// An error from a member, passed on unchanged.
    Refused(StatusCode, Box<ErrorBody>),
    /// The request is invalid.
    Unreadable(Refusal),
}

impl Failure {
    /// The message for users.
    pub(crate) fn text(&self) -> &str {
        match self {
            Self::NotFound(text) | Self::Invalid(text) | Self::Conflict(text) | Self::Unavailable(text) => {
                text
            }
            Self::Refused(_, body) => &body.error.message,
            Self::ReadOnly | Self::Denied(..) | Self::Unreadable(_) => "Not allowed.",
        }
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self::Unreadable(refusal)
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Refused { status, body } => {
                Self::Refused(StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY), body)
            }
            other => Self::Unavailable(chain(&other)),
        }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let (status, code, message, retryable) = match self {
            Self::Refused(status, body) => return (status, Json(body)).into_response(),
            Self::Unreadable(refusal) => return refusal.into_response(),
            Self::NotFound(message) => (StatusCode::NOT_FOUND, "not_found", message, false),
            Self::Invalid(message) => (StatusCode::BAD_REQUEST, "bad_request", message, false),
            Self::Conflict(message) => (StatusCode::CONFLICT, "conflict", message, true),
            Self::Unavailable(message) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable", message, true),
            Self::Denied(status, why) => (status, "denied", why.to_owned(), false),
            Self::ReadOnly => {
                let message =
                    "This console is read-only. To allow changes, set console.write in the chart's values.";
                (StatusCode::FORBIDDEN, "read_only", message.to_owned(), false)
            }
        };
        (status, Json(ErrorBody::new(code, message, retryable))).into_response()
    }
}

/// An error with its causes, on one line.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        let inner_text = inner.to_string();
        if !text.contains(&inner_text) {
            text = format!("{text}: {inner_text}");
        }
        cause = inner.source();
    }
    text
}
