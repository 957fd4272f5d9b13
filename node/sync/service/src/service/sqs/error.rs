//! Errors as SQS sends them.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use quartet_queue::answer;
use quartet_serve::Refusal;
use serde_json::json;

use crate::service::replicated::NotExecuted;

#[derive(Clone, Debug)]
pub(super) struct SqsError {
    pub(super) code: Code,
    pub(super) message: String,
}

/// Each has the name that the protocol gives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Code {
    AccessDenied,
    BatchEntryIdsNotDistinct,
    BatchRequestTooLong,
    EmptyBatchRequest,
    IncompleteSignature,
    InternalFailure,
    InvalidAttributeName,
    InvalidAttributeValue,
    InvalidBatchEntryId,
    InvalidClientTokenId,
    InvalidMessageContents,
    InvalidParameterValue,
    InvalidSecurity,
    MessageNotInflight,
    MissingAuthenticationToken,
    MissingParameter,
    QueueDoesNotExist,
    QueueNameExists,
    ReceiptHandleIsInvalid,
    RequestExpired,
    RequestThrottled,
    ServiceUnavailable,
    SignatureDoesNotMatch,
    TooManyEntriesInBatchRequest,
    UnsupportedOperation,
}

impl Code {
    pub(super) fn because(self, message: impl Into<String>) -> SqsError {
        SqsError { code: self, message: message.into() }
    }

    /// Its name in the older Query protocol, which SDKs still show to programs.
    pub(super) fn old_name(self) -> String {
        match self {
            Self::QueueDoesNotExist => "AWS.SimpleQueueService.NonExistentQueue".into(),
            Self::QueueNameExists => "QueueAlreadyExists".into(),
            Self::BatchEntryIdsNotDistinct
            | Self::BatchRequestTooLong
            | Self::EmptyBatchRequest
            | Self::InvalidBatchEntryId
            | Self::MessageNotInflight
            | Self::TooManyEntriesInBatchRequest
            | Self::UnsupportedOperation => format!("AWS.SimpleQueueService.{self:?}"),
            _ => format!("{self:?}"),
        }
    }

    fn status(self) -> StatusCode {
        match self {
            Self::AccessDenied
            | Self::InvalidClientTokenId
            | Self::InvalidSecurity
            | Self::MissingAuthenticationToken
            | Self::RequestThrottled
            | Self::SignatureDoesNotMatch => StatusCode::FORBIDDEN,
            Self::ReceiptHandleIsInvalid => StatusCode::NOT_FOUND,
            Self::InternalFailure => StatusCode::INTERNAL_SERVER_ERROR,
            Self::ServiceUnavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        }
    }
}

impl SqsError {
    pub(super) fn no_queue() -> Self {
        Code::QueueDoesNotExist.because("the queue does not exist")
    }

    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Code::InvalidParameterValue.because(message)
    }
}

impl From<Refusal> for SqsError {
    fn from(refusal: Refusal) -> Self {
        let code = match refusal.status() {
            StatusCode::TOO_MANY_REQUESTS => Code::RequestThrottled,
            StatusCode::SERVICE_UNAVAILABLE => Code::ServiceUnavailable,
            status if status.is_server_error() => Code::InternalFailure,
            _ if refusal.detail().message.contains("missing field `") => Code::MissingParameter,
            _ => Code::InvalidParameterValue,
        };
        code.because(&refusal.detail().message)
    }
}

impl From<NotExecuted> for SqsError {
    fn from(why: NotExecuted) -> Self {
        Refusal::from(why).into()
    }
}

/// An answer other than the expected one.
impl From<answer::Kind> for SqsError {
    fn from(answer: answer::Kind) -> Self {
        match answer {
            answer::Kind::NotDeclared(()) => Self::no_queue(),
            answer::Kind::Full(why) => Code::RequestThrottled.because(why),
            // Requests are validated before, so the leader does not know the query.
            answer::Kind::Invalid(_) => NotExecuted::NotYet.into(),
            _ => Code::InternalFailure.because("unexpected type of answer"),
        }
    }
}

impl IntoResponse for SqsError {
    fn into_response(self) -> Response {
        let Self { code, message } = self;
        let fault = if code.status().is_server_error() { "Receiver" } else { "Sender" };
        let headers = [("x-amzn-query-error", format!("{};{fault}", code.old_name()))];
        let body = json!({"__type": format!("com.amazonaws.sqs#{code:?}"), "message": message});
        (code.status(), headers, Json(body)).into_response()
    }
}
