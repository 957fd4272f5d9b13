//! Errors: `{"error": {"code", "message", "retryable"}}`, and the errors of the clients.

use serde::{Deserialize, Serialize};

use crate::lock::Holder;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorBody {
    pub error: ErrorDetail,
    /// With code `held`: the current holders.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holders: Option<Vec<Holder>>,
    /// With code `deadlock`: the owners of the cycle. Each one waits for the next, and the last for the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cycle: Option<Vec<String>>,
    /// With code `stale_receipt`: the messages that were not changed. All others were.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale: Option<Vec<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorDetail {
    pub code: String,
    pub message: String,
    /// True if the same request can succeed later. A request that failed with 503 was not applied; one with 504 may have been.
    pub retryable: bool,
}

impl ErrorBody {
    pub fn new(code: &str, message: impl Into<String>, retryable: bool) -> Self {
        let error = ErrorDetail { code: code.into(), message: message.into(), retryable };
        Self { error, holders: None, cycle: None, stale: None }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("{url:?} is not an address like 127.0.0.1:8101 or http://demo:8100")]
    Address { url: String },
    #[error("{0}")]
    Credentials(&'static str),
    #[error("cannot create the HTTP client")]
    Client(#[source] reqwest::Error),
    /// There was no connection, so the request was not applied.
    #[error("cannot reach {url}")]
    Unreachable {
        url: String,
        #[source]
        source: reqwest::Error,
    },
    /// The request may have been applied.
    #[error("no answer from {url}")]
    NoAnswer {
        url: String,
        #[source]
        source: reqwest::Error,
    },
    #[error("{status} {}: {}", body.error.code, body.error.message)]
    Refused { status: u16, body: Box<ErrorBody> },
    #[error("unexpected answer from {url}: {status}. Is this the right address and port?")]
    Unreadable {
        url: String,
        status: u16,
        #[source]
        source: serde_json::Error,
    },
}

impl ClientError {
    /// The error code, such as `held`.
    pub fn code(&self) -> Option<&str> {
        match self {
            Self::Refused { body, .. } => Some(&body.error.code),
            _ => None,
        }
    }

    /// The HTTP status, if there was an answer.
    pub fn status(&self) -> Option<u16> {
        match self {
            Self::Refused { status, .. } | Self::Unreadable { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// True if the same request can succeed later.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Refused { body, .. } => body.error.retryable,
            Self::Unreachable { .. } | Self::NoAnswer { .. } => true,
            Self::Unreadable { status, .. } => *status >= 500,
            Self::Address { .. } | Self::Credentials(_) | Self::Client(_) => false,
        }
    }

    /// True if the request was certainly not applied.
    pub fn is_certainly_not_applied(&self) -> bool {
        match self {
            Self::Refused { status, .. } => *status != 504,
            Self::Address { .. } | Self::Credentials(_) | Self::Client(_) | Self::Unreachable { .. } => true,
            Self::NoAnswer { .. } | Self::Unreadable { .. } => false,
        }
    }
}
